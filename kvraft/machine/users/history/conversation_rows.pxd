from kvraft.api cimport binary
from kvraft.machine.users.core cimport keys

cpdef bytes name_of(str peer_id, str group_id)
cpdef disappear_ms(state, str user_id, str peer_id)

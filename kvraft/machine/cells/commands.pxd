from kvraft.machine.users.core cimport outbox
from kvraft.machine.users.core.space cimport UserSpace

cdef _confirm(UserSpace space, entry)
cdef _hold_id(UserSpace space)
cpdef hold_id_at(state, clock_ms)

from kvraft.api cimport binary
from kvraft.machine.users.core cimport keys, quotas
from kvraft.machine.users.core.space cimport UserSpace

cdef dict _OF_USERS

cpdef tuple of_user(UserSpace space, bytes user_row)
cpdef tuple of_group(UserSpace space, str group_id)
cdef tuple _with_defaults(UserSpace space, tuple own)

from libc.stdint cimport int64_t

from kvraft.api cimport binary
from kvraft.machine.users.core cimport keys

cdef dict _OF_USERS

cpdef tuple of_user(bytes user_row)
cpdef int64_t max_age_ms(state, str user_id, str group_id=*) except? -1
cpdef int64_t queue_expiry(int64_t expire_ms, int64_t accept_ms, int64_t age_ms) except? -1

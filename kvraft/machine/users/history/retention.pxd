from libc.stdint cimport int64_t

from kvraft.machine.users.core cimport keys
from kvraft.machine.users.core.space cimport UserSpace
from kvraft.machine.users.history cimport retention_limits

cpdef int64_t max_age_ms(UserSpace space, str user_id, str group_id=*) except? -1
cpdef int64_t queue_expiry(int64_t expire_ms, int64_t accept_ms, int64_t age_ms) except? -1

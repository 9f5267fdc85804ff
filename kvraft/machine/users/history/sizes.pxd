from libc.stdint cimport int64_t

from kvraft.api cimport binary
from kvraft.machine.users.core cimport quotas
from kvraft.machine.users.core.space cimport UserSpace
from kvraft.machine.users.history.history_rows cimport Entry, Place, Thread

cdef int _RANK_BITS

cpdef list usage(state, bytes owner)
cpdef bytes usage_key(bytes owner)
cdef list _decode_usage(bytes row)
cpdef quota_of(state, level, Place place)
cpdef kind_to_evict(state, bytes owner, quota)
cpdef bint contacts_exceed(contact_bytes, quota) except -1
cpdef add(UserSpace space, Place place, Thread log, int64_t change)
cdef _charge(UserSpace space, Place place, Thread log, int64_t before, bint is_contact)
cpdef int64_t rank(int64_t blocks) except? -1
cpdef bytes rank_key(Place place, Thread log, int64_t blocks)

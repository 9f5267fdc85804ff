from libc.stdint cimport int64_t

from kvraft.api cimport binary
from kvraft.machine.users.core.space cimport UserSpace
from kvraft.machine.users.history.history_rows cimport Entry, Place, Thread

cdef int _RANK_BITS

cpdef list usage(state, bytes owner)
cdef list _decode_usage(bytes row)
cpdef quota_of(state, Place place)
cpdef kind_to_evict(state, bytes owner, quota)
cpdef add(UserSpace space, Place place, Thread log, int64_t change)
cdef _charge(UserSpace space, Place place, Thread log, int64_t before, bint is_contact)
cdef int64_t _rank(int64_t blocks) except? -1
cpdef bytes rank_key(Place place, Thread log, int64_t blocks)

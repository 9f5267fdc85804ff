cimport cython
from libc.stdint cimport int64_t

from kvraft.raft cimport types
from kvraft.raft.ready cimport Ready

cdef int64_t BYTES_MAX, SERVING_MS

@cython.final
cdef class FollowerBatches:
    cdef readonly int64_t due_ms
    cdef int64_t _interval_ms, _serving_until_ms, _size_bytes

    cpdef bint is_due(self, int64_t now_ms)
    cpdef note_request(self, int64_t now_ms)
    cpdef note_ready(self, Ready ready, int64_t now_ms)

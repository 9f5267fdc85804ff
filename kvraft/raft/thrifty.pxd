cimport cython
from libc.stdint cimport int64_t

@cython.final
cdef class Thrift:
    cdef readonly int64_t due_ms
    cdef readonly int64_t _broadcast_ms, _interval_ms, _number
    cdef readonly object _fastest

    cpdef choose_deferred(self, int64_t number, int64_t now_ms, int64_t size_bytes=*)
    cpdef bint defers(self, peer) except -1
    cpdef acknowledged(self, number, dict reached)

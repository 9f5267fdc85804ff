cimport cython

@cython.final
cdef class DiskLatency:
    cdef public object finished_ms, inherited_ms, others_ms, own_ms
    cdef object _followed_ms, _held_until_ms

cpdef bint is_slower(latency_ms, other_ms) except -1

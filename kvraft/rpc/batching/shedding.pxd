cimport cython
from libc.stdint cimport int64_t

@cython.final
cdef class Intake:
    cdef public Py_ssize_t in_flight, served, wasted
    cdef int64_t _period_end_ms
    cdef Py_ssize_t _limit, _refused

    cpdef Py_ssize_t admit(self, Py_ssize_t count, int64_t now_ms) except -1

cimport cython
from libc.stdint cimport int64_t

@cython.final
cdef class Intake:
    cdef public Py_ssize_t in_flight, served, wasted
    cdef int64_t _period_end_ms, _period_ms
    cdef Py_ssize_t _limit, _refused

    cpdef Py_ssize_t admit(self, Py_ssize_t count, int64_t now_ms) except -1

@cython.final
cdef class Intakes:
    cdef dict _intakes
    cdef Py_ssize_t _count_max

    @cython.locals(intake=Intake)
    cpdef Intake of(self, connection, method, int64_t timeout_ms, int64_t now_ms)

@cython.locals(at_ms=double)
cpdef int64_t deadline_ms_of(stream) except? -1
@cython.locals(low_ms=int64_t, high_ms=int64_t, end=Py_ssize_t, timeout_ms=int64_t)
cpdef Py_ssize_t end_of_cohort(list requests, Py_ssize_t start, int64_t now_ms) except -1

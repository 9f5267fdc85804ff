cimport cython

@cython.final
cdef class Admission:
    cdef public Py_ssize_t in_flight, limit, queued
    cdef Py_ssize_t _completed, _completed_before, _limit_max, _limit_min
    cdef double _booked_until_s, _window_began_s
    cdef bint _is_starting
    cdef object _expiry, _loop, _queues, _rng, _turns

    cpdef double clock(self) except? -1
    cpdef bint try_acquire(self) except -1
    cpdef release(self, bint is_completed=*)

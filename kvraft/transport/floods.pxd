cimport cython
from libc.stdint cimport int64_t

@cython.final
cdef class FloodGuard:
    cdef double _checked_s, _control_left, _resets_left
    cdef int64_t _completed, _control, _resets, _useful

    @cython.locals(control=int64_t, earned=double, resets=int64_t, useful=int64_t)
    cpdef str violation(self, session, double now_s)

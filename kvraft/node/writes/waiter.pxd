cimport cython
from libc.stdint cimport int64_t

cdef class Requester:
    cdef public object connection
    cdef public int64_t deadline_ms

    cpdef bint is_cancelled(self) except -1

@cython.final
cdef class Waiter:
    cdef public bytes command
    cdef public bint grows_state
    cdef public int64_t accepted_ms
    cdef public object on_answer
    cdef public Py_ssize_t work
    cdef public tuple traces
    cdef public object stream
    cdef public Requester requester
    cdef public Py_ssize_t number
    cdef public int64_t timeout_ms

    cpdef int64_t deadline_ms(self)
    cpdef int64_t left_ms(self, int64_t now_ms)

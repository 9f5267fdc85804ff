cimport cython
from libc.stdint cimport uint64_t

cdef class Handle:
    cdef public object cell, handle, token, user_id
    cdef public dict calls
    cdef public bint has_ended, is_misplaced, is_new, is_open

    cpdef on_response(self, call_id, bytes frame)
    cpdef on_delivery(self, uint64_t seq, bytes frame)

@cython.final
cdef class PendingCall:
    cdef public Handle connection
    cdef public object call_id, method, refusals, slot
    cdef public bytes request
    cdef public double arrived_s, deadline_s
    cdef public bint is_held, is_in_doubt, is_sent

cimport cython
from libc.stdint cimport uint64_t

from kvraft.api.protowire cimport Reader
from kvraft.gateway.multiplexing.handle cimport Handle, PendingCall
from kvraft.gateway.multiplexing.requests cimport Requests
from kvraft.proxy.admission cimport Admission

cdef uint64_t _CLOCK_MS, _DELIVERED_THROUGH_SEQ, _EVENTS, _FRAME, _HANDLE, _IS_EPHEMERAL, _RESPONDED_ID

@cython.final
cdef class CellStream:
    cdef readonly object nodes, task
    cdef readonly Admission admission
    cdef readonly dict connections
    cdef object _opening, _owner, _waiting
    cdef dict _slots
    cdef Requests _requests
    cdef bint _is_draining, _is_serving
    cdef double _clock_read_s, _silent_s
    cdef uint64_t _clock_ms

    cpdef submit(self, PendingCall call)
    @cython.locals(left_ms=double, now_s=double, sent_ms=uint64_t)
    cdef _send(self, PendingCall call)
    cpdef release(self, holder, bint is_completed=*)
    cpdef acknowledge(self, uint64_t handle, uint64_t through_seq)
    cdef _on_events(self, bytes encoded)
    @cython.locals(connection=Handle)
    cdef bint _relay(self, bytes event) except -1

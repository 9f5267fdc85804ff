cimport cython

from kvraft.gateway.multiplexing.handle cimport Handle, PendingCall
from kvraft.proxy.admission cimport Admission

@cython.final
cdef class CellStream:
    cdef readonly object nodes, task
    cdef readonly Admission admission
    cdef readonly dict connections
    cdef object _commands, _has_requests, _opening, _owner, _requests, _waiting
    cdef dict _slots
    cdef Py_ssize_t _request_bytes
    cdef bint _is_draining, _is_serving
    cdef double _silent_s

    cpdef submit(self, PendingCall call)
    @cython.locals(left_ms=double, now_s=double)
    cdef _send(self, PendingCall call)
    cpdef release(self, holder, bint is_completed=*)
    cpdef acknowledge(self, handle, through_seq)
    cdef _add_command(self, handle, Py_ssize_t size_bytes)
    @cython.locals(connection=Handle)
    cdef _on_event(self, event)

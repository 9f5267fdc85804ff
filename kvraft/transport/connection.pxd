cimport cython

from kvraft.transport.floods cimport FloodGuard
from kvraft.transport.tls cimport Tls

cdef class Connection:
    cdef readonly object inflating, limits, loop, session, uploads, windows
    cdef readonly str close_reason, peer
    cdef object _context, _socket, _timer
    cdef Tls _tls
    cdef FloodGuard _floods
    cdef double _heard_s, _opened_s
    cdef int _descriptor
    cdef long long _written_bytes
    cdef bint _is_flush_due, _is_flushing, _is_paused

    cdef _dispatch(self, streams)
    cpdef _on_received(self)
    cdef bint _delays_output(self) except -1
    cdef _on_flushed(self)
    cpdef flush_soon(self)
    cpdef flush(self, bint at_once=*)
    @cython.locals(plain=bytes, data=bytes)
    cdef bint _write(self, bint at_once=*) except -1

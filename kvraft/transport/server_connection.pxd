cimport cython

from kvraft.transport.connection cimport Connection
from kvraft.transport.unary cimport UnaryGroup

cdef class ServerConnection(Connection):
    cdef public Py_ssize_t held_bytes
    cdef object _active_s, _auth_context, _body_timer, _deadline_timer, _goaway_timer, _opened_streams, _port
    cdef object _small_bytes
    cdef dict _incomplete
    cdef double _deadline_s, _goaway_acks
    cdef bint _is_batching

    cdef _dispatch(self, streams)
    cpdef _on_received(self)
    @cython.locals(is_delayed=bint)
    cdef bint _delays_output(self) except -1
    @cython.locals(change=Py_ssize_t, held_bytes=Py_ssize_t)
    cdef _on_flushed(self)

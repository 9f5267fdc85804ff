cimport cython

cdef Py_ssize_t _LENGTH_16, _LENGTH_64, _MASKED, _WHOLE_BINARY, _WHOLE_TEXT
cdef Py_ssize_t _OFFERS_MAX, _QUEUED_BYTES_MAX, _SLICE_BYTES

@cython.final
cdef class WebSocket:
    cdef public object take_binary
    cdef object _disconnect, _fragments, _input, _key, _link, _loop, _protocol, _readable, _timer, _turn
    cdef list _messages, _writers
    cdef long long _intervals_left, _queued_bytes, _sent_bytes
    cdef bint _has_eof, _is_text

    cdef bint _can_parse(self) except -1
    @cython.locals(at=Py_ssize_t, count=Py_ssize_t, first=Py_ssize_t, length=Py_ssize_t, start=Py_ssize_t)
    cdef Py_ssize_t _parse(self, bytes data) except -1
    cdef bint _offer(self, bytes message) except -1
    @cython.locals(data=bytes, length=Py_ssize_t)
    cpdef write(self, message)

cimport cython

from kvraft.transport.connection cimport Connection

cdef Py_ssize_t PREFIX_BYTES

cdef class Messages:
    cdef readonly Connection _connection
    cdef readonly object _reader, _stream
    cdef public object _encoding
    cdef public bint was_compressed
    cdef object _consumer, _decode, _encode
    cdef list _writers
    cdef Py_ssize_t _reads, _window_bytes
    cdef bint _is_pushing, _is_uploading

    cdef _push(self, consumer)
    cdef bytes _take(self)
    cdef bint _is_readable(self) except -1
    cdef _check_size(self, str verb, size_bytes)

cimport cython

@cython.final
cdef class DirectFile:
    cdef readonly object _buffer, _descriptor, _path
    cdef bytes _last_page, _staged_page
    cdef Py_ssize_t _end, _staged_bytes, _staged_end
    cdef bint _syncs_writes

    cpdef bint begin_write(self, Py_ssize_t offset, bytes data, start) except -1
    cpdef end_write(self, Py_ssize_t written_bytes)
    @cython.locals(before=Py_ssize_t, end=Py_ssize_t, position=Py_ssize_t, size_bytes=Py_ssize_t)
    cdef _stage(self, Py_ssize_t offset, tuple pieces)
    cdef _commit(self)

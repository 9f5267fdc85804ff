cimport cython

@cython.final
cdef class Total:
    cdef public Py_ssize_t size_bytes

@cython.final
cdef class Outbox:
    cdef public bint has_failed, splits_frames
    cdef readonly Py_ssize_t size_bytes
    cdef bint _is_due
    cdef list _frames
    cdef object _loop, _on_progress, _transport, _writer
    cdef Total _total

    cpdef bint put(self, bytes frame) except -1
    cdef _release(self, Py_ssize_t size_bytes)

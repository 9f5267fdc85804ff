cimport cython

@cython.final
@cython.no_gc
cdef class Entry:
    cdef readonly object index, term, kind
    cdef readonly bytes data

@cython.locals(entry=Entry, size_bytes=Py_ssize_t)
cpdef Py_ssize_t total_bytes(entries) except -1

@cython.final
cdef class HardState:
    cdef readonly object term, voted_for, standing, promise_ms

cimport cython

@cython.final
cdef class Metered:
    cdef object _state
    cdef public Py_ssize_t work

    cpdef count_entries(self, Py_ssize_t count)
    cpdef bint is_exhausted(self) except -1

@cython.final
cdef class OwnRows:
    cdef object _state, _user_id, _prefix, _prefixes
    cdef dict _rows, _scans

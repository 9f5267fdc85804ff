cimport cython

@cython.final
cdef class UnaryGroup:
    cdef readonly list requests
    cdef object _head, _origin

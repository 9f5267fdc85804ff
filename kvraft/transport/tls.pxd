cimport cython

@cython.final
cdef class Tls:
    cdef readonly bint is_closed, is_established
    cdef readonly double established_s
    cdef object _incoming, _outgoing, _tls

    cpdef bytes decrypt(self, bytes data)
    cpdef bytes encrypt(self, bytes data)

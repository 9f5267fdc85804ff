cimport cython
from libc.stdint cimport uint64_t

cdef int _VARINT, _FIXED64, _LENGTH
cdef uint64_t _UINT64_MAX

@cython.final
cdef class Reader:
    cdef readonly bytes encoded
    cdef readonly Py_ssize_t at, end
    cdef Py_ssize_t _after

    @cython.locals(value=uint64_t)
    cpdef uint64_t integer(self, int number, uint64_t most=*)
    @cython.locals(value=uint64_t, start=Py_ssize_t, outer=Py_ssize_t)
    cpdef list integers(self, int number)
    @cython.locals(size=Py_ssize_t)
    cpdef bytes data(self, int number)
    @cython.locals(size=Py_ssize_t)
    cpdef str text(self, int number)
    @cython.locals(size=Py_ssize_t, outer=Py_ssize_t)
    cpdef Py_ssize_t enter(self, int number)
    cpdef bint leave(self, Py_ssize_t outer)
    @cython.locals(tag=uint64_t)
    cpdef bint skip_from(self, uint64_t number)
    @cython.locals(size=uint64_t)
    cdef Py_ssize_t _sized(self, int number)
    cdef uint64_t _field(self, uint64_t tag)
    @cython.locals(value=uint64_t, byte=uint64_t, shift=int)
    cdef uint64_t _varint(self, Py_ssize_t at)

@cython.final
cdef class Writer:
    cdef bytearray _buffer

    cpdef void integer(self, int number, uint64_t value)
    cpdef void data(self, int number, bytes value)
    cpdef void header(self, int number, Py_ssize_t size)
    @cython.locals(start=Py_ssize_t)
    cpdef void timestamp(self, int number, uint64_t time_ms)
    cpdef void fields(self, bytes encoded)
    cpdef Py_ssize_t begin(self, int number)
    @cython.locals(size=Py_ssize_t)
    cpdef void end(self, Py_ssize_t start)
    cpdef bytes take(self)
    cdef void _varint(self, uint64_t value)

@cython.locals(total=Py_ssize_t)
cpdef Py_ssize_t field_size(int number, Py_ssize_t size)

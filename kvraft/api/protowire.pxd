cimport cython
from libc.stdint cimport uint64_t

@cython.final
cdef class Reader:
    cdef readonly bytes encoded
    cdef readonly Py_ssize_t at, end
    cdef const unsigned char *_data
    cdef Py_ssize_t _after, _size

    cpdef uint64_t integer(self, uint64_t number, uint64_t most=*) noexcept
    cpdef list integers(self, uint64_t number)
    cpdef bint zero(self, uint64_t number) noexcept
    cpdef void skip(self, uint64_t number) noexcept
    cpdef bytes data(self, uint64_t number)
    cpdef str text(self, uint64_t number)
    cpdef Py_ssize_t enter(self, uint64_t number) noexcept
    cpdef bint leave(self, Py_ssize_t outer) except -1
    cpdef bint skip_from(self, uint64_t number) noexcept
    cdef Py_ssize_t _sized(self, uint64_t number) noexcept
    cdef bint _is_zero(self, Py_ssize_t at) noexcept
    cdef uint64_t _field(self, uint64_t tag) noexcept
    cdef uint64_t _varint(self, Py_ssize_t at) noexcept

@cython.final
cdef class Writer:
    cdef unsigned char *_data
    cdef Py_ssize_t _size, _capacity

    cpdef int integer(self, uint64_t number, uint64_t value) except -1
    cpdef int integers(self, uint64_t number, values) except -1
    cpdef int text(self, uint64_t number, str value) except -1
    cpdef int data(self, uint64_t number, bytes value) except -1
    cpdef int header(self, uint64_t number, uint64_t size) except -1
    cpdef int timestamp(self, uint64_t number, uint64_t time_ms) except -1
    cpdef int fields(self, bytes encoded) except -1
    cpdef Py_ssize_t begin(self, uint64_t number) except -1
    cpdef int end(self, Py_ssize_t start) except -1
    cpdef bytes take(self)
    cdef int _reserve(self, Py_ssize_t size) except -1
    cdef int _append(self, const char *data, Py_ssize_t size) except -1
    cdef int _pair(self, uint64_t tag, uint64_t value) except -1

cpdef Py_ssize_t field_size(int number, Py_ssize_t size) noexcept

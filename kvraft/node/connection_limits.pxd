cimport cython
from libc.stdint cimport int64_t

@cython.final
cdef class ConnectionLimit:
    cdef dict _held
    cdef int64_t _limit, _taken

    cpdef int64_t held_by(self, connection) except? -1
    cpdef bint has_room(self, connection, int64_t amount=*) except -1
    cpdef bint take(self, connection, int64_t amount=*) except -1
    cpdef add(self, connection, int64_t amount=*)
    cpdef give_back(self, connection, int64_t amount=*)

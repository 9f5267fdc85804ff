cimport cython

from kvraft.api cimport binary

cdef bytes _key(bytes user)
@cython.locals(row=bytes)
cpdef bint has(state, bytes user) except -1

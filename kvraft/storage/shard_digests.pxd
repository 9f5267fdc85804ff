cimport cython
from libc.stdint cimport uint64_t

from kvraft.api.digest cimport after_change

cdef bytes _SLOT_AT

@cython.locals(at=Py_ssize_t)
cpdef shard_of_row(bytes key)

@cython.final
cdef class ShardDigests:
    cdef uint64_t[1024] _sums
    cdef public bint is_complete

    cpdef replace(self, bytes key, bytes value, bytes previous)

cimport cython

from kvraft.machine cimport shards
from kvraft.machine.users.core.space cimport UserSpace

@cython.final
@cython.no_gc
cdef class WithForeignRows:
    cdef dict _rows
    cdef object _state
    cdef bytes _table

    cdef bint _is_own(self, bytes key) except -1
    cpdef get(self, bytes key)

cpdef attach(UserSpace space, bytes table, revision, command)

cimport cython

from kvraft.api cimport binary

cdef Py_ssize_t _BLOCK_KEYS, _OVERHEAD_BYTES
cdef object _ABSENT

@cython.final
cdef class Tombstones:
    cdef public Py_ssize_t skipped
    cdef list _runs

    @cython.locals(run=tuple)
    cdef note_row(self, bytes key)

@cython.final
cdef class _Keys:
    cdef readonly list blocks
    cdef list _lasts
    cdef list unordered

    @cython.locals(at=Py_ssize_t, key=bytes)
    cdef order(self, dict rows)
    @cython.locals(block=list)
    cdef _insert(self, bytes key)
    @cython.locals(block=list)
    cpdef list page(self, bytes start, bytes end, bint reverse)

@cython.final
cdef class Table:
    cdef public dict rows
    cdef list _by_first_byte
    cdef set _replacing
    cdef public Py_ssize_t size_bytes, snapshots

    cpdef put(self, bytes key, bytes value, bytes previous)
    @cython.locals(keys=_Keys)
    cdef _add(self, bytes key)
    @cython.locals(keys=_Keys)
    cpdef order(self)
    cpdef absorb(self, Table upper)
    @cython.locals(keys=_Keys)
    cpdef scan(self, bytes start, bytes end, bint reverse)

cimport cython
from libc.stdint cimport int64_t

from kvraft.machine.space cimport KvSpace
from kvraft.storage cimport row_access
from kvraft.storage.row_access cimport RowAccess

@cython.final
cdef class Touched:
    cdef public object cells, dropped, erased, erasing, evicted, lost_shards, revocations
    cdef public dict posted, queues, received, sessions, visibility
    cdef public list displaced, nearly_full, own_writes, receipts

@cython.final
@cython.freelist(4)
@cython.no_gc
cdef class UserSpace:
    cdef public KvSpace space
    cdef public Touched touched
    cdef public object body, foreign, level, migrated, state, work_max
    cdef public bytes shards
    cdef public int64_t clock_ms, foreign_revision, revision
    cdef public Py_ssize_t looked_at
    cdef public bint is_pending, lacks_foreign_rows, needs_result
    cdef object _bodies
    cdef RowAccess _rows
    cdef Py_ssize_t _bytes, _written

    cpdef advance_to(self, int64_t revision)
    cpdef note_own_write(self, str user_id, str device_id, key)
    @cython.locals(revision=object)
    cpdef new_body_id(self)
    cpdef bytes get(self, bytes row_key)
    cpdef put(self, bytes row_key, bytes row, bytes previous)
    cpdef delete(self, bytes row_key, bytes previous)

from kvraft.machine.space cimport KvSpace

cdef class Touched:
    cdef public object cells, dropped, erased, evicted, lost_shards, revocations
    cdef public dict posted, queues, received, sessions, visibility

cdef class UserSpace:
    cdef public KvSpace space
    cdef public Touched touched
    cdef public object clock_ms, foreign, level, migrated, revision, shards, state
    cdef public Py_ssize_t looked_at
    cdef public bint has_foreign_rows, is_preview, lacks_foreign_rows, needs_result
    cdef object _bodies
    cdef Py_ssize_t _written

    cpdef get(self, row_key)
    cpdef put(self, row_key, row, previous)
    cpdef delete(self, row_key, previous)

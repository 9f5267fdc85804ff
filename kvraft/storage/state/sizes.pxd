cimport cython

cdef bytes _BY_SPACE, _BY_OWNER_KIND, _BY_USER_TAG, _BY_INBOX_TAG, _SLOT_AT
cdef int _OWNERS, _USER, _INBOX

@cython.locals(at=Py_ssize_t)
cpdef int kind_of(bytes key) except -1
@cython.locals(at=Py_ssize_t)
cpdef shard_of_row(bytes key)

@cython.final
cdef class Tally:
    cdef public list _by_kind, _by_shard
    cdef public bytes uncounted

    cpdef add(self, bytes key, change_bytes)

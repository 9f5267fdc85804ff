cimport cython

from kvraft.storage.shard_digests cimport shard_of_row

cdef bytes _BY_SPACE, _BY_OWNER_KIND, _BY_USER_TAG, _BY_INBOX_TAG
cdef int _OWNERS, _USER, _INBOX

@cython.locals(at=Py_ssize_t)
cpdef int kind_of(bytes key) except -1

@cython.final
cdef class Tally:
    cdef public list _by_kind, _by_shard
    cdef public bytes uncounted

    cpdef add(self, bytes key, change_bytes)

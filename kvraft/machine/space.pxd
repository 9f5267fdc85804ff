cimport cython

from kvraft.machine.records cimport deadline, encode_next, has_deadline, has_expired

@cython.final
@cython.freelist(4)
@cython.no_gc
cdef class KvSpace:
    cdef public object caller, clock_ms, revision, state
    cdef public Py_ssize_t removed_bytes, work
    cdef public list changes

    cpdef deadline_after(self, ttl_ms)
    cpdef get(self, bytes key)
    cpdef put(self, bytes key, bytes value, attach_to=*, expire_ms=*)
    cdef bytes _kept(self, bytes previous)

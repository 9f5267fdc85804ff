cimport cython

from kvraft.machine.records cimport encode_next

@cython.final
@cython.freelist(4)
@cython.no_gc
cdef class KvSpace:
    cdef public object caller, revision, state
    cdef public Py_ssize_t removed_bytes, work
    cdef public list changes

    cpdef put(self, bytes key, bytes value, attach_to=*)
    cdef bytes _kept(self, bytes previous)

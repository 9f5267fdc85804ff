from kvraft.machine.records cimport encode_next

cdef class KvSpace:
    cdef public object caller, revision, state
    cdef public Py_ssize_t work
    cdef public list changes

    cpdef put(self, bytes key, bytes value, attach_to=*)

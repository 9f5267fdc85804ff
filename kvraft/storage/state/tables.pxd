cdef class Table:
    cdef public dict rows
    cdef object _keys
    cdef list _unordered
    cdef public Py_ssize_t size_bytes

    cpdef put(self, bytes key, bytes value)

cdef class ScanCost:
    cdef public Py_ssize_t tombstones

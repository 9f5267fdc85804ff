cdef class RowAccess:
    cdef object _forwarded
    cdef public bint is_applying

    cpdef bytes get(self, bytes key)
    cpdef put(self, bytes key, bytes value, bytes previous)
    cpdef delete(self, bytes key, bytes previous)

cpdef RowAccess of(state)

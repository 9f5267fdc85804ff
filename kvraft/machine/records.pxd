cdef Py_ssize_t _VERSION_AT

cpdef tuple encode_next(bytes previous, bytes value, revision, lease_id, expire_ms)
cpdef bint has_deadline(bytes row) except -1
cpdef deadline(bytes row)
cpdef bint has_expired(bytes row, clock_ms) except -1

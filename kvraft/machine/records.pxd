from libc.stdint cimport uint64_t

from kvraft.api cimport binary

cdef Py_ssize_t _CREATED_AT, _MODIFIED_AT, _VERSION_AT, _LEASE_AT, _DEADLINE_AT
cdef uint64_t _EXPIRES

cpdef bytes encode_header(created, modified, writes, lease_id, expire_ms)
cpdef tuple encode_next(bytes previous, bytes value, revision, lease_id, expire_ms)
cpdef bint has_deadline(bytes row) except -1
cpdef uint64_t deadline(bytes row) except? 1
cpdef bint has_expired(bytes row, clock_ms) except -1
cpdef Py_ssize_t value_at(bytes row) except -1
cpdef uint64_t create_revision(bytes row) except? 0
cpdef uint64_t version(bytes row) except? 0
cpdef uint64_t mod_revision(bytes row) except? 0
cpdef uint64_t attached_lease(bytes row) except? 1

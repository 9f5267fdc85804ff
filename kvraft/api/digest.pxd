from libc.stdint cimport uint64_t

cpdef uint64_t row_hash(bytes key, bytes value) except? 0
cpdef uint64_t after_change(uint64_t digest, bytes key, bytes value, bytes previous) except? 0
cpdef bytes row_checksum(bytes key, bytes value)

cpdef row_hash(key, value)
cpdef row_change(key, value, previous)
cpdef bytes row_checksum(key, value)

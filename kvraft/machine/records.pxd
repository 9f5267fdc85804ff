cpdef tuple encode_next(bytes previous, bytes value, revision, lease_id)

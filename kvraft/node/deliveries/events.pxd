# Cython takes the order of a dataclass's fields from this file.

cdef class Delivered:
    cdef public object attachment_id, seq
    cdef public bytes encoded
    cdef public object size_bytes

cdef class AckConfirmed:
    cdef public object attachment_id, ack_floor, seqs

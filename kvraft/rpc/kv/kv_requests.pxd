from libc.stdint cimport uint64_t

from kvraft.api.protowire cimport Writer
from kvraft.machine cimport fields

cpdef write_put(Writer writer, bytes key, bytes value, bint return_previous, uint64_t lease_id)
cpdef check_key(field, key)
cpdef check_value(field, value)

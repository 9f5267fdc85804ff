from kvraft.api.protowire cimport Writer
from kvraft.machine cimport fields

cpdef write_put(Writer writer, bytes key, bytes value)
cpdef bytes complete_command(bytes command, request)
cdef _check_lifetime(put)
cpdef check_key(field, key)
cpdef check_value(field, value)

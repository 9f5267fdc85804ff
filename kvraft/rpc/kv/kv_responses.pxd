from kvraft.api.protowire cimport Writer
from kvraft.machine cimport fields

cpdef write_key_value(Writer writer, bytes key, record)
cpdef key_value(bytes key, record)

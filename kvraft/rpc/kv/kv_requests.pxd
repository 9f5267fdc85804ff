from kvraft.api.protowire cimport Writer
from kvraft.machine cimport fields

cpdef check_key(field, key)
cpdef check_value(field, value)

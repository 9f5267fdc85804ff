from kvraft.machine cimport fields
from kvraft.machine.protowire cimport Writer

cpdef check_key(field, key)
cpdef check_value(field, value)

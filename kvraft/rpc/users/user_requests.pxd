from kvraft.machine cimport fields
from kvraft.machine.protowire cimport Writer, field_size

cdef _check(kind, request, is_stored)

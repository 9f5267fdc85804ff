from kvraft.api.protowire cimport Writer, field_size
from kvraft.machine cimport fields

cdef _check(kind, request, is_stored)

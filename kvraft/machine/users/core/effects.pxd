cimport cython

from kvraft.machine.plain cimport Outgoing
from kvraft.machine.users.core.space cimport UserSpace

cdef dict _HANDLERS
cdef set _ALWAYS_POSTED

@cython.final
cdef class Effect:
    cdef public object body, clock_ms, kind, prepared, revision
    cdef public Outgoing message
    cdef public bint is_delayed, is_optional

@cython.final
cdef class Route:
    cdef UserSpace _space
    cdef dict _remote
    cdef object _source
    cdef public object local

    cpdef send(self, Effect effect)

cpdef send(UserSpace space, source_id, owners, Effect effect)

cimport cython

from kvraft.machine.plain cimport Outgoing
from kvraft.machine.users.core cimport incarnations, outbox
from kvraft.machine.users.core.space cimport UserSpace

cdef dict _KINDS

@cython.final
cdef class Effect:
    cdef public object arrival_revision, body, clock_ms, erased_ids, kind, prepared, revision
    cdef public Outgoing message
    cdef public bint is_delayed, is_optional, knows_owners

@cython.final
cdef class Route:
    cdef UserSpace _space
    cdef dict _remote
    cdef object _source
    cdef public object local

    cpdef send(self, Effect effect)

@cython.locals(route=Route)
cpdef send(UserSpace space, source_id, owners, Effect effect)
cdef _post(UserSpace space, source, dict remote, Effect effect)

cimport cython
from libc.stdint cimport int64_t

from kvraft.api.protowire cimport Writer
from kvraft.machine cimport fields, plain, shards
from kvraft.machine.plain cimport Outgoing, Posted
from kvraft.machine.users.core cimport outbox, user_incarnations
from kvraft.machine.users.core.space cimport UserSpace

cdef dict _KINDS

@cython.final
@cython.freelist(4)
@cython.no_gc
cdef class Effect:
    cdef public int64_t arrival_revision, clock_ms, revision
    cdef public object body, erased_ids, prepared
    cdef public str kind
    cdef public Outgoing message
    cdef public bint has_copy, is_delayed, is_optional, knows_owners

@cython.final
cdef class _Kind:
    cdef readonly object handler, for_users, early
    cdef readonly bint always_posted

cdef _Kind _kind(str name)

@cython.final
@cython.freelist(4)
@cython.no_gc
cdef class Route:
    cdef UserSpace _space
    cdef dict _remote
    cdef object _source
    cdef public object local

    cpdef bint is_full(self) except -1
    cpdef send(self, Effect effect)

cpdef send(UserSpace space, source_id, owners, Effect effect)
@cython.locals(owner_id=str)
cdef _post(UserSpace space, source, dict remote, Effect effect)
cdef bint _holds(condition, Posted posted) except -1
cpdef bint may_be_early(Posted posted) except -1
cpdef receive(UserSpace space, Posted posted, int64_t arrival_revision)

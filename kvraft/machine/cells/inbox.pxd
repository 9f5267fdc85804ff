cimport cython
from libc.stdint cimport int64_t, uint64_t

from kvraft.api cimport binary
from kvraft.api.binary cimport Layout
from kvraft.machine.cells cimport retried_sends
from kvraft.machine.plain cimport Delivery, Posted
from kvraft.machine.users.core cimport effects, outbox
from kvraft.machine.users.core.space cimport UserSpace

cdef Layout _POSITION

@cython.final
@cython.freelist(4)
cdef class Position:
    cdef public uint64_t applied, received, early_revision, early_seq

@cython.locals(at=Position)
cpdef Position position(state, int64_t source, int64_t destination)
cdef _store(UserSpace space, int64_t source, int64_t destination, Position at)
cpdef deliver(UserSpace space, Delivery entry, bint is_paused)
cdef _accept(UserSpace space, Delivery entry, Position at, bint is_applied)
cdef _due(UserSpace space, Delivery entry, Position at, bint is_applied)
@cython.locals(due=list)
cdef _advance(UserSpace space, Delivery entry, Position at, bint is_applied)
cdef list _early(UserSpace space, Delivery entry, Posted effect, Position new)

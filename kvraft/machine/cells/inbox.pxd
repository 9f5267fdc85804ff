cimport cython

from kvraft.machine.users.core cimport outbox
from kvraft.machine.users.core.space cimport UserSpace

@cython.final
cdef class Position:
    cdef public object applied, received, early_revision, early_seq

cpdef Position position(state, source, destination)
cdef _store(UserSpace space, source, destination, Position at)
@cython.locals(new=Position)
cdef _advance(UserSpace space, entry, Position at, bint is_applied)

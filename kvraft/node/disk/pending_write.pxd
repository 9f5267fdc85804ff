cimport cython

from kvraft.raft.messages cimport AppendEntriesAccepted
from kvraft.raft.ready cimport Ready

@cython.final
cdef class PendingWrite:
    cdef readonly list entries, messages
    cdef readonly object hard_state, snapshot

    cpdef add(self, Ready ready)
    cpdef record(self, current)

cdef bint _supersedes(message, earlier) except -1

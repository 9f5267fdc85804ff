cimport cython

from kvraft.raft.types cimport Entry
from kvraft.storage.log.segment cimport Segment

@cython.final
cdef class LogCatalog:
    cdef public object base_index, hard_state, identity, installed_snapshot, last_index, seed
    cdef public list segments
    cdef list _run_starts, _run_terms

    cpdef term(self, index)
    @cython.locals(entry=Entry)
    cpdef apply(self, write, previous_term, offset)

cimport cython
from libc.stdint cimport int64_t

from kvraft.raft cimport types
from kvraft.raft.types cimport Entry

cdef object _CONFIGURATION

@cython.final
cdef class LogConfigurations:
    cdef readonly object latest
    cdef readonly int64_t latest_index
    cdef readonly list _by_index

@cython.final
cdef class RaftLog:
    cdef readonly int64_t base_index, last_index, persisted_index
    cdef readonly object base_term
    cdef readonly LogConfigurations configurations
    cdef readonly dict _cache
    cdef readonly int64_t _cache_bytes, _cache_bytes_max, _cache_first, _handed_index
    cdef readonly list _run_starts, _run_terms
    cdef readonly object _reader

    cpdef term(self, int64_t index)
    @cython.locals(entry=Entry)
    cpdef append(self, entries)
    @cython.locals(entry=Entry, index=int64_t, size=int64_t)
    cpdef list slice(self, int64_t first, int64_t last, int64_t bytes_max)
    @cython.locals(index=int64_t)
    cpdef tuple take_new(self)
    cpdef mark_persisted(self, int64_t index, term)
    cpdef shrink_cache(self, int64_t applied_index)
    @cython.locals(index=int64_t)
    cdef _evict_before(self, int64_t first)

cimport cython

from kvraft.raft.types cimport Entry
from kvraft.storage.log.catalog cimport LogCatalog

@cython.final
cdef class _Record:
    cdef readonly object write, previous_term
    cdef readonly bytes data, chain

cdef class SegmentedLog:
    cdef readonly LogCatalog _catalog
    cdef readonly object _spares
    cdef _Record _begun
    cdef bytes _chain
    cdef object _decoders, _directory, _end_offset, _failure, _lock, _next_sequence, _recovered
    cdef object _read_lock, _segment_bytes, _spare_due_offset
    cdef bint _is_fresh

    cdef bint _fits(self, bytes contents) except -1
    cdef _Record _encode(self, write, previous_term, bytes contents)
    cdef _note_durable(self, _Record record)
    @cython.locals(entry=Entry)
    cdef _check_write(self, write)

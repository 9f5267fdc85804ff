cimport cython
from libc.stdint cimport uint64_t

from kvraft.api.digest cimport after_change
from kvraft.storage.row_access cimport RowAccess
from kvraft.storage.shard_digests cimport ShardDigests
from kvraft.storage.state.tables cimport Table, Tombstones

cdef Py_ssize_t _SCAN_WORK, _TOMBSTONES_PER_WORK, _USER_DATA
cdef Py_ssize_t _ABSENT_KEYS_MAX, _CACHE_BYTES, _CACHED_ROW_BYTES_MAX
cdef object _ABSENT, _UNVERIFIED

cdef class LayeredState(RowAccess):
    cdef public object history, lacks_space
    cdef readonly object _applied, _shared, _flush, _flushed, _frozen_bytes, _is_closed
    cdef readonly object _reader, _rewrite
    cdef public ShardDigests shard_digests
    cdef Table _active
    cdef readonly tuple _frozen
    cdef dict _cache
    cdef uint64_t _digest
    cdef Py_ssize_t _cache_bytes, _misses, _neighbor_bytes, _scans
    cdef bint _can_be_outvoted
    cdef Tombstones _tombstones

    cpdef bytes get(self, bytes key)
    @cython.locals(table=Table, found=object, row=bytes)
    cdef bytes _find(self, bytes key, bint may_trust_miss)
    cdef bint _verify_miss(self, bytes key, bint may_trust_miss) except -1
    cpdef put(self, bytes key, bytes value, bytes previous)
    cpdef delete(self, bytes key, bytes previous)

cimport cython

from kvraft.api.digest cimport row_change, row_hash
from kvraft.storage.state.tables cimport ScanCost, Table

cdef Py_ssize_t _SCAN_WORK, _TOMBSTONES_PER_WORK

cdef class LayeredState:
    cdef public object history, lacks_room
    cdef readonly object _applied, _digest, _floor, _flush, _flushed, _frozen_bytes, _is_closed
    cdef readonly object _reader, _rewrite
    cdef Table _active
    cdef readonly tuple _frozen
    cdef dict _cache
    cdef set _absent
    cdef Py_ssize_t _cache_bytes, _scans
    cdef ScanCost _scan_cost

    @cython.locals(table=Table, found=object, row=bytes)
    cpdef get(self, bytes key)
    cpdef put(self, bytes key, bytes value, bytes previous)
    cpdef delete(self, bytes key, bytes previous)

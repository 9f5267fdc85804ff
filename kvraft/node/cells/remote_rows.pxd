cimport cython

from kvraft.machine cimport shards

@cython.final
cdef class RemoteRows:
    cdef object _host, _state, _table, _turns
    cdef bint _is_fresh
    cdef dict _missing_keys, _missing_ranges, _pages, _rows, _scanned
    cdef readonly dict used
    cdef readonly set shards_read, unavailable
    cdef readonly Py_ssize_t lookups
    cdef readonly object revision

    cdef bint _is_local(self, bytes key) except -1

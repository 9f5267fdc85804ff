cimport cython

from kvraft.machine.users.changes.change_rows cimport (
    Entry, Head, Totals, decode_entry, decode_head, decode_totals, entry_key, pending_key, pending_row,
    store_totals, totals_key_of,
)
from kvraft.machine.users.core.space cimport UserSpace

@cython.final
cdef class Partition:
    cdef readonly Head head
    cdef readonly bytes key
    cdef UserSpace _space
    cdef Totals _totals
    cdef bytes _pending, _previous, _totals_row
    cdef object _count, _due_ms, _oldest_ms, _size_bytes

    cpdef append(self, Entry entry, subscription)
    cpdef acknowledge(self)
    cpdef tuple lease(self, duration_ms, events_max, bytes_max)
    cpdef hide(self, duration_ms)
    cpdef wake_at(self, due_ms)
    cpdef close(self)
    cdef _update_index(self)
    cdef Totals _read_totals(self)
    cdef bint _is_over(self, subscription) except -1
    cdef tuple _row(self, seq)
    cdef _put(self, bytes row_key, Entry entry)
    cdef _unindex(self, bytes row_key, Entry entry)
    cdef _remove_first(self, bytes row_key, bytes row)

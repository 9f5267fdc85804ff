cimport cython

from kvraft.machine.users.core.space cimport UserSpace

cdef bytes _PENDING, _TOTALS
cdef list _PREFIXES
cdef Py_ssize_t _ENTRY_BYTES, _SLOTS_PER_SHARD
cdef object _ENTRY, _HEAD, _TOTALS_ROW, _U64

@cython.final
cdef class Head:
    cdef public object first, last, acknowledged, size_bytes, oldest_ms, gap_ms, due_ms, lease_revision
    cdef public object leased_through, hidden_until_ms, attempts, erasures

    cpdef bytes encode(self)
    cpdef count(self)
    cpdef lost(self)

cpdef Head decode_head(bytes row)

@cython.final
cdef class Entry:
    cdef public object append_revision, revision, message_revision, time_ms, expire_ms, kind, flags
    cdef public bytes body

    cpdef bytes encode(self)
    cpdef bint is_indexed(self) except -1

cpdef Entry decode_entry(bytes row)

@cython.final
cdef class Totals:
    cdef public object partitions, events, size_bytes, dropped

cpdef Totals decode_totals(bytes row)
cpdef store_totals(UserSpace space, bytes row_key, Totals totals, bytes previous)
cpdef bytes head_key(subscription_id, Py_ssize_t shard)
cpdef partition_of(bytes row_key)
cpdef bytes entry_key(bytes head, seq)
cpdef bytes totals_key_of(bytes row_key)
cpdef bytes pending_key(bytes head_row_key, Head head)
cpdef bytes pending_row(oldest_ms)
cpdef bytes head_of_pending(bytes row_key)

cimport cython
from libc.stdint cimport int64_t, uint64_t

from kvraft.api cimport binary
from kvraft.api.binary cimport Layout

cdef Layout _QUEUE, _ENTRY_HEAD
cdef int64_t _ATTEMPTS_AT, _QUEUED, _SOURCES_BITS

@cython.final
@cython.freelist(8)
cdef class QueueRow:
    cdef public int64_t next_seq, due_ms, live, live_bytes, ack_floor, acked, default_from_seq
    cdef public int64_t expired, collapsed, dead, purged, scheduled, scheduled_bytes, dead_letters
    cdef public int64_t suspect_seq, attempts, skipped, skipped_after_seq, skipped_through_seq, push, dropped
    cdef public int64_t indexed, absent_seq, return_ms, pull_ms, dead_bytes, dead_scan_ms
    cdef public int64_t jobs, job_bytes, leased_seq, lease_due_ms, purged_seq

    cpdef bytes encode(self)

cpdef QueueRow decode_queue(bytes row)
cpdef int64_t used_messages(QueueRow row) except -1
cpdef int64_t used_bytes(QueueRow row) except -1

@cython.final
@cython.freelist(2)
cdef class _EntryHead:
    cdef public int64_t size_bytes, revision, accept_ms, expire_ms
    cdef public bint request_receipt
    cdef public int64_t flags
    cdef public uint64_t body_id, dead_ms_or_locator
    cdef public int64_t attempts, owner_bytes, key_bytes, reason_bytes

@cython.final
@cython.freelist(8)
cdef class EntryRow:
    cdef public int64_t size_bytes, revision, accept_ms, expire_ms
    cdef public bint request_receipt, own_expiry
    cdef public uint64_t body_id
    cdef public int64_t dead_ms, attempts
    cdef public str body_owner, collapse_key, reason
    cdef public bytes message, sources
    cdef public bint was_scheduled, is_expendable
    cdef public uint64_t locator
    cdef public bint is_redundant
    cdef public int64_t failures

    @cython.locals(head=_EntryHead, owner=bytes, key=bytes, reason=bytes)
    cpdef bytes encode(self)

@cython.locals(head=_EntryHead, entry=EntryRow)
cpdef EntryRow decode_entry(bytes row)
@cython.locals(attempts=int64_t)
cpdef int64_t failures_of(bytes row) except -1
@cython.locals(head=_EntryHead)
cpdef bytes with_locator(bytes row, uint64_t locator)
@cython.locals(head=_EntryHead)
cpdef bytes with_sources(bytes row, bytes sources)

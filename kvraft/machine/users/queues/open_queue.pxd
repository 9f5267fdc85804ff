cimport cython
from libc.stdint cimport int64_t

from kvraft.api cimport binary
from kvraft.machine.plain cimport Outgoing, Times
from kvraft.machine.users.core cimport keys
from kvraft.machine.users.core.space cimport UserSpace
from kvraft.machine.users.queues cimport bodies, collapse_keys, message_leases, queue_quotas, queues
from kvraft.machine.users.queues.queue_rows cimport EntryRow, QueueRow, decode_entry, decode_queue, failures_of, used_bytes, used_messages, with_locator, with_sources

cdef int64_t _DEFAULT_TTL_MS

cpdef set_expiry(EntryRow entry, int64_t clock_ms)
cdef bytes _seq_row(int64_t seq)

@cython.final
@cython.freelist(8)
@cython.no_gc
cdef class OpenQueue:
    cdef public str user_id, device_id
    cdef public bytes key
    cdef public QueueRow row
    cdef UserSpace _space
    cdef bytes _previous, _sources
    cdef bint _appended, _removed

    cpdef bint has_room(self, int64_t size_bytes) except -1
    cpdef bint admits(self, Outgoing message, int64_t size_bytes) except -1
    cpdef bint admits_from_service(self, Outgoing message, int64_t size_bytes) except -1
    cpdef bint admits_job(self, int64_t size_bytes) except -1
    cdef bint _is_short(self) except -1
    cpdef count_usage(self, bytes sources, int64_t messages, int64_t size_bytes)
    cdef bytes _count(self, EntryRow entry, bytes encoded)
    cdef bytes _locate(self, EntryRow entry, bytes encoded)
    cpdef int64_t append(self, EntryRow entry, bytes encoded) except -1
    cdef _collapse(self, EntryRow entry, int64_t seq)
    cdef _add_deadline(self, int64_t due_ms)
    cdef _watch_for_absence(self)
    cpdef bint omits(self, Outgoing message) except -1
    cpdef note_pull(self)
    cpdef EntryRow take(self, int64_t seq, bytes encoded)
    cpdef release(self, EntryRow entry)
    cpdef taken_through(self, int64_t seq)
    cpdef settle(self)
    cpdef close(self)
    cdef _update_push_entry(self)

cpdef EntryRow new_entry(UserSpace space, Outgoing message, Py_ssize_t queue_count, Times times=*, str collapse_key=*)
@cython.locals(queue=OpenQueue)
cpdef list enqueue(EntryRow entry, list into, int64_t due_ms=*)

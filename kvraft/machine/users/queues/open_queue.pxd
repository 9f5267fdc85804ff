cimport cython

from kvraft.machine.plain cimport Outgoing
from kvraft.machine.users.core cimport keys
from kvraft.machine.users.queues cimport queues
from kvraft.machine.users.queues.queue_rows cimport EntryRow, QueueRow, decode_entry, decode_queue, with_locator
from kvraft.machine.users.core.space cimport UserSpace

cpdef set_expiry(EntryRow entry, clock_ms)

cdef class OpenQueue:
    cdef public str user_id, device_id
    cdef public bytes key
    cdef public QueueRow row
    cdef UserSpace _space
    cdef object _previous
    cdef bytes _sources
    cdef bint _appended, _removed

    cpdef bint has_room(self, size_bytes) except -1
    @cython.locals(row=QueueRow)
    cpdef bint admits(self, Outgoing message, size_bytes) except -1
    cdef bytes _count(self, EntryRow entry, bytes encoded)
    cdef bytes _locate(self, EntryRow entry, bytes encoded)
    cpdef append(self, EntryRow entry, bytes encoded)
    cdef _collapse(self, EntryRow entry, seq)
    cdef _add_deadline(self, due_ms)
    @cython.locals(entry=EntryRow, row=QueueRow, space=UserSpace)
    cpdef EntryRow take(self, seq, bytes encoded)
    cpdef release(self, EntryRow entry)
    cpdef taken_through(self, seq)
    cpdef settle(self)
    cpdef close(self)
    cdef _update_push_entry(self)

@cython.locals(entry=EntryRow)
cpdef EntryRow new_entry(UserSpace space, Outgoing message, queue_count, tuple times=*, collapse_key=*)
@cython.locals(queue=OpenQueue)
cpdef list enqueue(EntryRow entry, list into, due_ms=*)

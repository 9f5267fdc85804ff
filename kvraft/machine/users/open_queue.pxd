cimport cython

from kvraft.machine.users cimport keys, queues
from kvraft.machine.users.queue_rows cimport EntryRow, QueueRow, decode_entry, decode_queue
from kvraft.machine.users.space cimport UserSpace

cpdef give_life(EntryRow entry, clock_ms)

cdef class OpenQueue:
    cdef public str user_id, device_id
    cdef public bytes key
    cdef public QueueRow row
    cdef UserSpace _space
    cdef object _previous
    cdef bint _appended, _took

    cpdef bint has_room(self, size_bytes) except -1
    cpdef append(self, EntryRow entry, bytes encoded)
    cdef _look_at(self, due_ms)
    @cython.locals(entry=EntryRow, row=QueueRow, space=UserSpace)
    cpdef EntryRow take(self, seq, bytes encoded)
    cpdef release(self, EntryRow entry)
    cpdef taken_through(self, seq)
    cpdef settle(self)
    cpdef close(self)
    cdef _update_push_entry(self)

cimport cython

from kvraft.machine.users.core cimport keys
from kvraft.machine.users.history cimport conversations
from kvraft.machine.users.queues cimport queues
from kvraft.machine.users.queues.queue_rows cimport EntryRow, QueueRow, decode_entry
from kvraft.node.deliveries.events cimport AckConfirmed, Delivered

cdef class InFlight:
    cdef public bint is_answered
    cdef public object size_bytes

cdef class Attachment:
    cdef public object ack_floor, delivered_seq, empty_seq, gone, in_flight_bytes, order, position
    cdef public object complete_from, ending, redelivered_seq, shard, skipped_through_seq, stream, unconfirmed
    cdef public tuple device
    cdef public list again
    cdef public dict delayed, in_flight
    cdef public bint is_detaching
    cdef object _replica
    cdef bytes _queue_key

    cpdef bint has_room(self, size_bytes) except -1
    cpdef queued(self, seq, size_bytes)
    cpdef ended(self, seq)
    cpdef fill(self)
    cpdef QueueRow settle(self)
    cdef _forget(self, bint is_probed)
    cdef bint _is_gone(self, seq, bint is_probed) except -1
    @cython.locals(entry=EntryRow)
    cdef bint _deliver_again(self, QueueRow row) except -1
    @cython.locals(entry=EntryRow)
    cdef bint _deliver_next(self, QueueRow row) except -1
    cdef _skip_to_end(self, QueueRow row, last_seq)
    cdef _deliver(self, QueueRow row, seq, EntryRow entry, bint redelivered)
    cdef _notify_if_empty(self)

cdef _gone(QueueRow row)

from libc.stdint cimport int64_t

from kvraft.api.protowire cimport Writer
from kvraft.machine cimport fields
from kvraft.machine.plain cimport Outgoing
from kvraft.machine.users.core cimport keys
from kvraft.machine.users.queues cimport bodies
from kvraft.machine.users.queues.queue_rows cimport EntryRow, QueueRow, decode_queue

cdef Py_ssize_t _OVERHEAD_BYTES

cpdef int64_t size_of(Outgoing message) except -1
cpdef QueueRow find_by_key(state, bytes queue)
cpdef tuple first_from(state, bytes queue, seq, next_seq)
cpdef bytes encoded_message(state, EntryRow entry)
cpdef bytes encoded_delivery(QueueRow row, seq, EntryRow entry, bytes message, bint redelivered)

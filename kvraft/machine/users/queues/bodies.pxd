from libc.stdint cimport uint64_t

from kvraft.api cimport binary
from kvraft.machine.users.core cimport keys, placement
from kvraft.machine.users.core.space cimport UserSpace
from kvraft.machine.users.queues.queue_rows cimport EntryRow

cpdef add(UserSpace space, str owner, bytes message, references)
cdef bytes _count_row(uint64_t references)
cdef _next_id(UserSpace space, str owner)
cpdef bytes read_encoded(state, str owner, uint64_t body_id)
cpdef await_receipt(UserSpace space, EntryRow entry)
cpdef receipt_state(UserSpace space, EntryRow entry)
cpdef note_receipt(UserSpace space, EntryRow entry)
cpdef release(UserSpace space, str owner, uint64_t body_id)

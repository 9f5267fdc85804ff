cimport cython

from kvraft.machine.plain cimport Outgoing
from kvraft.machine.users cimport history
from kvraft.machine.users.open_queue cimport OpenQueue, give_life
from kvraft.machine.users.queue_rows cimport EntryRow
from kvraft.machine.users.queues cimport size_of
from kvraft.machine.users.recipients cimport recipients
from kvraft.machine.users.space cimport UserSpace

cpdef address(UserSpace space, Outgoing message, size_bytes)

@cython.locals(queue=OpenQueue, device_ids=tuple)
cdef tuple _open(UserSpace space, tuple recipient, size_bytes)

@cython.locals(entry=EntryRow)
cpdef EntryRow new_entry(UserSpace space, Outgoing message, queue_count, tuple times=*, collapse_key=*)

@cython.locals(queue=OpenQueue)
cpdef list enqueue(EntryRow entry, list into, due_ms=*)

cpdef keep_for_sender(UserSpace space, Outgoing message)

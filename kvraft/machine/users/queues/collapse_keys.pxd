from kvraft.machine.users.core.space cimport UserSpace
from kvraft.machine.users.queues.queue_rows cimport EntryRow

cpdef list replaced(UserSpace space, bytes queue_key, EntryRow entry)
cpdef tuple find(UserSpace space, bytes queue_key, str key)
cdef str _sender_suffix(UserSpace space, EntryRow entry)

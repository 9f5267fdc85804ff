from kvraft.api cimport binary
from kvraft.machine cimport plain
from kvraft.machine.users.core cimport keys
from kvraft.machine.users.core.space cimport UserSpace
from kvraft.machine.users.queues cimport queues
from kvraft.machine.users.queues.queue_rows cimport EntryRow

cdef dict _DIGESTS, _SUFFIXES
cdef Py_ssize_t _SUFFIX_BYTES

cpdef str of_sender(UserSpace space, str key, str sender_id)
cpdef list replaced(UserSpace space, bytes queue_key, EntryRow entry)
cpdef tuple find(UserSpace space, bytes queue_key, str key)
cdef str _sender_suffix(UserSpace space, EntryRow entry)
cdef str _suffix(str sender_id)

cimport cython

from kvraft.machine.plain cimport Outgoing
from kvraft.machine.users.changes cimport subscriptions
from kvraft.machine.users.changes.change_rows cimport Entry, head_key
from kvraft.machine.users.changes.partitions cimport Partition
from kvraft.machine.users.core cimport placement
from kvraft.machine.users.core.space cimport UserSpace

cpdef str anchor(str sender_id, str user_id)
cpdef sent(UserSpace space, Outgoing message, bint is_blocked, queue_expire_ms)
cdef _first_expiry(UserSpace space, expire_ms, disappear_ms)
cdef _record(UserSpace space, subscribed, Entry entry, str sender_id, str user_id, str group_id)
@cython.locals(partition=Partition, own=Entry)
cdef _append(UserSpace space, subscribed, str owner_id, Entry entry)

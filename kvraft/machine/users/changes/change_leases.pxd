from kvraft.machine.users.changes cimport change_rows
from kvraft.machine.users.changes.batches cimport Batches
from kvraft.machine.users.changes.partitions cimport Partition
from kvraft.machine.users.core.space cimport UserSpace

cdef bint _acknowledge(UserSpace space, subscription_id, result) except -1

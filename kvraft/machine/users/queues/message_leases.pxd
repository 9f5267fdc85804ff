cimport cython
from libc.stdint cimport int64_t

from kvraft.api cimport binary
from kvraft.api.binary cimport Layout
from kvraft.machine.users.core cimport keys
from kvraft.machine.users.core.space cimport UserSpace
from kvraft.machine.users.queues.queue_rows cimport QueueRow

cdef Layout _LEASE

@cython.final
@cython.freelist(4)
cdef class Lease:
    cdef public int64_t until_ms, revision

cpdef bytes index_key(bytes queue, int64_t until_ms, int64_t seq)
cpdef Lease find(state, bytes queue, seq)
cpdef put(UserSpace space, bytes queue, QueueRow row, int64_t seq, Lease lease)
cpdef delete(UserSpace space, bytes queue, int64_t seq)

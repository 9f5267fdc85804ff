cimport cython
from libc.stdint cimport int64_t

from kvraft.api.protowire cimport Writer
from kvraft.machine.users.core cimport keys
from kvraft.machine.users.core.space cimport UserSpace
from kvraft.machine.users.messages cimport acknowledgements
from kvraft.machine.users.messages.acknowledgements cimport Acknowledging
from kvraft.machine.users.queues cimport message_leases, queues
from kvraft.machine.users.queues.message_leases cimport Lease
from kvraft.machine.users.queues.open_queue cimport OpenQueue
from kvraft.machine.users.queues.queue_rows cimport decode_entry

cpdef bytes encoded_response(state, bytes queue, revision, result, int64_t now_ms)

@cython.final
cdef class _Leasing:
    cdef UserSpace _space
    cdef OpenQueue _queue
    cdef Lease _lease
    cdef int64_t _bytes_left, _messages_left
    cdef readonly list seqs
    cdef readonly int64_t skipped

    cdef bint _is_complete(self) except -1
    cdef _take_again(self, int64_t seq)
    cdef _take(self, int64_t seq, int64_t size_bytes)

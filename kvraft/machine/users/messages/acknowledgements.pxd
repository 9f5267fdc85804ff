cimport cython
from libc.stdint cimport int64_t

from kvraft.api cimport binary
from kvraft.api.protowire cimport Reader, Writer
from kvraft.machine cimport fields, plain
from kvraft.machine.plain cimport Acknowledgement, Order
from kvraft.machine.results cimport UserDataResult
from kvraft.machine.users.auth cimport revocations
from kvraft.machine.users.core cimport effects, keys, placement
from kvraft.machine.users.core.effects cimport Effect
from kvraft.machine.users.core.space cimport UserSpace
from kvraft.machine.users.queues cimport bodies, message_leases, queues
from kvraft.machine.users.queues.message_leases cimport Lease
from kvraft.machine.users.queues.open_queue cimport OpenQueue
from kvraft.machine.users.queues.queue_rows cimport EntryRow

cdef dict _EPOCHS

@cython.final
@cython.no_gc
cdef class _Receipt:
    cdef str needed_by, sender_id
    cdef bint has_silent, is_first
    cdef list message_ids
    cdef dict revisions

@cython.final
@cython.freelist(2)
@cython.no_gc
cdef class Acknowledging:
    cdef OpenQueue _queue
    cdef UserSpace _space
    cdef bint _is_pull
    cdef public bint is_changed
    cdef int64_t _dead, count
    cdef readonly list lost_seqs
    cdef readonly dict receipts

    @cython.locals(seq=int64_t, count_max=int64_t)
    cpdef bint through(self, int64_t through_seq) except -1
    cpdef bint holds(self, lease_revision, seq) except -1
    cpdef UserDataResult finish(self)
    cpdef send_receipts(self, _Receipt receipt)
    @cython.locals(receipt=_Receipt)
    cdef _add_receipt(self, EntryRow entry)
    cpdef one(self, int64_t seq)
    cdef _acknowledge(self, int64_t seq, bytes encoded)

cpdef apply(UserSpace space, Acknowledgement acknowledgement, list nacks)
cpdef work_under_lease(messages, nacks)
cdef _refusal(UserSpace space, str user_id, str device_id, epoch)
cdef _epoch_of(bytes session)

cimport cython

from kvraft.machine.plain cimport Acknowledgement
from kvraft.machine.users.core cimport keys
from kvraft.machine.users.queues cimport queues
from kvraft.machine.users.queues.open_queue cimport OpenQueue
from kvraft.machine.users.queues.queue_rows cimport EntryRow, QueueRow
from kvraft.machine.users.core.space cimport UserSpace

cdef class _Acknowledging:
    cdef OpenQueue _queue
    cdef UserSpace _space
    cdef object count
    cdef readonly dict receipts

    @cython.locals(queue=OpenQueue, row=QueueRow)
    cpdef bint through(self, through_seq) except -1
    @cython.locals(queue=OpenQueue)
    cpdef finish(self, list seqs, list nacks)
    cdef one(self, seq)
    cdef _acknowledge(self, seq, bytes encoded)

@cython.locals(queue=OpenQueue, acknowledging=_Acknowledging)
cpdef apply(UserSpace space, Acknowledgement acknowledgement, list nacks)
cdef _refused(UserSpace space, user_id, device_id, epoch)

cimport cython
from libc.stdint cimport int64_t

from kvraft.machine.plain cimport Order, Outgoing, Posted, Recipient, Times
from kvraft.machine.users.accounts cimport blocks
from kvraft.machine.users.core cimport keys
from kvraft.machine.users.core.effects cimport Effect
from kvraft.machine.users.core.rows cimport devices_and_blocks, receipt_options, unqueued_receipt_devices
from kvraft.machine.users.core.space cimport UserSpace
from kvraft.machine.users.history cimport delivery_markers, history, journal, retention
from kvraft.machine.users.history.history_rows cimport Thread
from kvraft.machine.users.queues cimport bodies, open_queue, queues
from kvraft.machine.users.queues.open_queue cimport OpenQueue
from kvraft.machine.users.queues.queue_rows cimport EntryRow

cpdef int64_t size_of(Outgoing message) except -1
cpdef list recipients(state, message, user_ids, bint reads_blocks=*)
cdef _open(UserSpace space, devices, Outgoing message, list accepting, list full)
@cython.locals(order=Order)
cdef EntryRow _new_entry(UserSpace space, Effect effect, Py_ssize_t queue_count)
cpdef bint _is_sender_copy(Posted posted) except -1
@cython.locals(order=Order)
cpdef _receive(UserSpace space, user_ids, Effect effect)
@cython.locals(order=Order)
cdef _add_to_journals(UserSpace space, list user_ids, Effect effect)
@cython.locals(order=Order, message=Outgoing)
cdef bint _is_redundant(UserSpace space, Effect effect) except -1
@cython.locals(order=Order, queue=OpenQueue)
cdef _enqueue_at_once(UserSpace space, list devices, Effect effect)
cdef _unqueued_devices(UserSpace space, str user_id, bint is_receipt)
@cython.locals(order=Order, message=Outgoing, to=Recipient)
cdef tuple _resolve_targets(UserSpace space, user_ids, Effect effect)

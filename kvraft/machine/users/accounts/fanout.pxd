cimport cython

from kvraft.machine.plain cimport Outgoing
from kvraft.machine.users.accounts cimport blocks
from kvraft.machine.users.core.effects cimport Effect
from kvraft.machine.users.core.space cimport UserSpace
from kvraft.machine.users.history cimport history
from kvraft.machine.users.queues cimport open_queue, queues
from kvraft.machine.users.queues.open_queue cimport OpenQueue
from kvraft.machine.users.queues.queue_rows cimport EntryRow

cpdef size_of(Outgoing message)
cpdef list recipients(state, message, user_ids)
@cython.locals(queue=OpenQueue)
cdef _open(UserSpace space, devices, Outgoing message, list accepting, list full)
@cython.locals(entry=EntryRow, message=Outgoing)
cdef EntryRow _new_entry(UserSpace space, Effect effect, queue_count)
@cython.locals(message=Outgoing)
cdef tuple _address(UserSpace space, user_ids, Effect effect)
cdef _enqueue_at_once(UserSpace space, list devices, Effect effect)

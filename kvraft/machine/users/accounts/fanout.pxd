cimport cython

from kvraft.machine.plain cimport Outgoing
from kvraft.machine.users.core.effects cimport Effect
from kvraft.machine.users.history cimport history
from kvraft.machine.users.queues cimport open_queue, queues
from kvraft.machine.users.queues.open_queue cimport OpenQueue

cpdef size_of(Outgoing message)
cpdef list recipients(state, message, user_ids)

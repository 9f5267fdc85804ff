cimport cython

from kvraft.machine.plain cimport Outgoing, outgoing
from kvraft.machine.send_result cimport SendResult, accepted
from kvraft.machine.users cimport history, letters, queues
from kvraft.machine.users.open_queue cimport OpenQueue
from kvraft.machine.users.sent cimport Memory
from kvraft.machine.users.space cimport UserSpace

@cython.locals(memory=Memory)
cpdef send_plain(UserSpace space, Outgoing message)
@cython.locals(queue=OpenQueue, accepting=list, full=list)
cdef _send_to_user(UserSpace space, Outgoing message, Memory memory, tuple times, collapse_key)
cdef _keep(UserSpace space, Outgoing message, bint is_blocked)
cdef tuple _times(request, clock_ms)

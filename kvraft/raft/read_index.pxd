cimport cython

from kvraft.raft.progress cimport Progress
from kvraft.raft.ready cimport ConfirmedRead
from kvraft.raft.roles cimport Leader, PendingRound
from kvraft.raft.state cimport State

cpdef on_request_read(State state, ticket)
cpdef start_pending_round(State state, Leader leader)
cdef _start_round(State state, Leader leader)
@cython.locals(progress=Progress, done=PendingRound)
cpdef confirm_rounds(State state, Leader leader)

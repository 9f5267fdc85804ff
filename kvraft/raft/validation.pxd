cimport cython

from kvraft.raft.messages cimport AppendEntries, AppendEntriesAccepted, Heartbeat, HeartbeatResponse
from kvraft.raft.roles cimport Leader
from kvraft.raft.state cimport State
from kvraft.raft.types cimport Entry

cdef object _CONFIGURATION

cpdef bint accepts_sender(State state, message) except -1
cpdef validation_error(State state, message)
cdef _impossible_number(State state, message)
cdef _highest_index(message)
cdef _contradiction(State state, message)
cdef _other_leader(State state, message)
@cython.locals(entry=Entry)
cdef _overwrites_committed(State state, AppendEntries message)
@cython.locals(entry=Entry)
cdef _invalid_configuration(AppendEntries message)
cdef _commit_beyond_log(State state, commit_index)
cdef _match_beyond_log(State state, match_index)
cdef _unsent_round(State state, number)

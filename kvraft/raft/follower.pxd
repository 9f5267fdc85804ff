cimport cython
from libc.stdint cimport int64_t

from kvraft.raft.messages cimport AppendEntries, AppendEntriesAccepted, Heartbeat, HeartbeatResponse
from kvraft.raft.roles cimport Follower
from kvraft.raft.state cimport State
from kvraft.raft.types cimport Entry

cpdef recognize_leader(State state, leader)
@cython.locals(entry=Entry)
cpdef on_append_entries(State state, AppendEntries message)
cpdef on_heartbeat(State state, Heartbeat message)
@cython.locals(response=HeartbeatResponse)
cpdef respond_to_heartbeat(State state, Heartbeat message)
cpdef commit_to(State state, int64_t index)
cpdef accept(State state, leader, match_index)

cimport cython
from libc.stdint cimport int64_t

from kvraft.raft cimport types
from kvraft.raft.messages cimport AppendEntries, AppendEntriesAccepted, HeartbeatResponse
from kvraft.raft.progress cimport Progress
from kvraft.raft.roles cimport Leader
from kvraft.raft.state cimport State
from kvraft.raft.thrifty cimport Thrift

cdef object _DISK_STALLED

@cython.locals(progress=Progress, thrift=Thrift, last_index=int64_t, waits=bint)
cpdef replicate(State state, Leader leader)
@cython.locals(entries=tuple)
cdef bint _send_append(State state, peer, Progress progress) except -1
cdef _append(State state, peer, prev_index, prev_term, tuple entries)
@cython.locals(progress=Progress)
cpdef on_accepted(State state, Leader leader, AppendEntriesAccepted message)
@cython.locals(progress=Progress)
cpdef on_heartbeat_response(State state, Leader leader, HeartbeatResponse message)
@cython.locals(progress=Progress, index=int64_t)
cpdef advance_commit(State state, Leader leader)

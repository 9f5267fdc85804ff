cimport cython
from libc.stdint cimport int64_t

from kvraft.raft cimport follower, read_index, replication, validation
from kvraft.raft.events cimport CommitWanted, Persisted, Propose, Received, RequestRead
from kvraft.raft.messages cimport AppendEntries, AppendEntriesAccepted, Heartbeat, HeartbeatResponse
from kvraft.raft.progress cimport Progress
from kvraft.raft.ready cimport Proposed, Ready
from kvraft.raft.roles cimport Follower, Leader
from kvraft.raft.state cimport State
from kvraft.raft.types cimport Entry

cdef object _COMMAND, _SOUND

cdef class Raft:
    cdef public State _state
    cdef public object _reported_role, _seen_role

    @cython.locals(progress=Progress, deadline_ms=int64_t)
    cdef int64_t _leader_deadline_ms(self, Leader leader) except? -1
    cpdef step(self, event, int64_t now_ms)
    @cython.locals(ready=Ready)
    cpdef Ready take_ready(self, bint may_apply=*)
    @cython.locals(entry=Entry)
    cdef tuple _take_committed(self)
    cdef _take_role_change(self)
    cdef _on_propose(self, ticket, bytes data)
    cdef _on_persisted(self, Persisted event)
    cdef _on_message(self, message)
    cdef _on_current_message(self, message)

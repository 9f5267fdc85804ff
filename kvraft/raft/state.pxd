cimport cython
from libc.stdint cimport int64_t

from kvraft.raft.log cimport RaftLog
from kvraft.raft.messages cimport Heartbeat
from kvraft.raft.progress cimport Progress
from kvraft.raft.ready cimport Ready
from kvraft.raft.roles cimport Follower, Leader
from kvraft.raft.settings cimport Settings
from kvraft.raft.thrifty cimport Thrift
from kvraft.raft.types cimport Entry, HardState

@cython.final
cdef class State:
    cdef readonly object node_id, random
    cdef readonly Settings settings
    cdef readonly RaftLog log
    cdef public object term, awaited_term, voted_for, standing, promise_ms, role, leader_id, installing
    cdef public HardState handed_hard_state, persisted_hard_state
    cdef public int64_t applied_index, commit_index
    cdef public int64_t now_ms, boot_ms, disk_ms, voter_disk_ms, election_deadline_ms, promised_until_ms
    cdef public bint installing_is_new
    cdef public Ready outbox

    cpdef send(self, message)
    cpdef send_after_persist(self, message)
    cpdef reset_election_timer(self)
    @cython.locals(entry=Entry)
    cpdef append_as_leader(self, Leader leader, kind, bytes data)
    cpdef advance_round(self, Leader leader)
    cpdef start_round(self, Leader leader)
    cpdef send_heartbeat(self, Leader leader, peer, Progress progress)

cimport cython
from libc.stdint cimport int64_t

from kvraft.machine.machine cimport Machine
from kvraft.node.deliveries.delivery cimport DeliveryHub
from kvraft.node.disk.pending_write cimport PendingWrite
from kvraft.node.disk.write_admission cimport WriteAdmission
from kvraft.node.reads.pending_reads cimport Reader, Reads
from kvraft.node.replica.applying cimport Applying
from kvraft.node.replica.follower_batches cimport FollowerBatches
from kvraft.node.replica.leader_clock cimport LeaderClock
from kvraft.node.replica.leading cimport Leading
from kvraft.node.writes.proposals cimport Proposals
from kvraft.node.writes.waiter cimport Waiter
from kvraft.raft.events cimport Persisted, Received
from kvraft.raft.messages cimport Heartbeat, HeartbeatResponse
from kvraft.raft.raft cimport Raft
from kvraft.raft.ready cimport Ready
from kvraft.raft.types cimport Entry

@cython.final
cdef class Replica:
    cdef readonly Applying applying
    cdef readonly DeliveryHub deliveries
    cdef readonly Machine machine
    cdef readonly Proposals proposals
    cdef public Raft raft
    cdef readonly Reads reads
    cdef readonly WriteAdmission growth
    cdef readonly object entry_traces, fence, health, leader_transfers, maintenance, members
    cdef readonly object membership, node_id, pacer, queue_waiters, refusals, store, watches
    cdef readonly int64_t general_turns, now_ms, short_turns
    cdef readonly bint is_amid_ready
    cdef public object settings, state
    cdef public bint stopping
    cdef readonly FollowerBatches _batches
    cdef readonly LeaderClock _clock
    cdef readonly Leading _leading
    cdef readonly PendingWrite _current_write, _next_write
    cdef readonly list _heartbeat_responses
    cdef readonly object _disk, _expiry, _inbox, _leaderless_since_ms, _on_role_change, _peers
    cdef readonly int64_t _checks_due_ms, _leader_lag_ms, _wall_ms
    cdef readonly bint _applies_after_write, _has_released

    cdef _expect_requests(self, int64_t now_ms)
    cpdef receive(self, message)
    @cython.locals(write=PendingWrite, last=Entry)
    cpdef log_written(self)
    cdef int64_t _timers_due_ms(self) except? -1
    cdef bint _defers_applying(self) except -1
    cdef bint _has_waiters(self) except -1
    cdef bint _follows_commits(self) except -1
    cpdef turn(self, int64_t now_ms, int64_t wall_ms, bint take_requests=*)
    cpdef short_turn(self, int64_t now_ms, int64_t wall_ms, bint take_requests=*)
    cdef _step_events(self, int64_t now_ms, int64_t wall_ms)
    @cython.locals(had_held=bint, may_apply=bint, was_applying=bint)
    cdef bint _advance(self, int64_t now_ms, int64_t wall_ms, bint take_requests) except -1
    cdef _maintain_state(self, int64_t now_ms)
    cdef _dispatch_requests(self, now_ms, wall_ms)
    cdef _stamp_ms(self, now_ms, wall_ms)
    @cython.locals(answer=HeartbeatResponse)
    cdef _note_followers(self, now_ms)
    cdef _handle_ready(self, Ready ready, int64_t now_ms)
    cdef _send_all(self, list messages)
    cdef _complete_response(self, HeartbeatResponse response)
    cdef _complete_heartbeat(self, Heartbeat heartbeat)
    cdef _collect_write(self, Ready ready)
    @cython.locals(write=PendingWrite)
    cdef _start_write(self)

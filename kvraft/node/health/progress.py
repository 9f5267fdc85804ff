"""Whether this node makes progress. Probes, alarms and the leader's decisions all use this one definition.

Heartbeats show only that a process runs. A healthy node also completes its disk writes, knows a leader, and
applies what that leader commits. A follower's commit index never exceeds its own log, so it cannot show the
last of these. A periodic linearizable read, the *probe*, does: it needs a response from the leader, and
completes when the leader's commit index is applied.

A follower that cannot serve while the others commit rejects its callers, so that they fail over instead of
waiting for their timeouts. One that is only slow serves them. If all disks are slow or stalled, no node has a
fault (`latency`): each stays in service and raises an alarm, and writes wait.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Protocol

from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
from kvraft.node.core import Core
from kvraft.node.deliveries.queue_waiters import QueueWaiters
from kvraft.node.disk.write_admission import WriteAdmission
from kvraft.node.health.fence import Fence
from kvraft.node.health.latency import LATENCY_MS_MAX, DiskLatency, is_slower
from kvraft.node.reads.pending_reads import Reader, Reads
from kvraft.node.watches.watching import WatchHub
from kvraft.node.writes.proposals import Proposals
from kvraft.raft.messages import HeartbeatResponse
from kvraft.raft.progress import LONG_AGO_MS
from kvraft.raft.settings import SLOW_FACTOR
from kvraft.raft.thrifty import NEVER_MS
from kvraft.raft.types import Fault, Fullness, NodeId

CHECK_INTERVAL_MS = 250
PROBE_INTERVAL_MS = 1_000
STALL_MS_MIN = 2_000

CAUSES = {
    Fault.DISK_STALLED: "has a stalled disk",
    Fault.NO_LEADER: "has no leader",
    Fault.LEADER_UNREACHABLE: "gets no response to the requests that it forwards to the leader",
    Fault.BEHIND: "does not keep up with the leader",
}
"""Each completes a sentence that begins with the node's name."""


class HealthReplica(Core, Protocol):
    """The parts of a replica that this module uses."""

    proposals: Proposals
    reads: Reads
    watches: WatchHub
    queue_waiters: QueueWaiters
    fence: Fence
    growth: WriteAdmission
    stopping: bool
    now_ms: int

    @property
    def awaited_write(self) -> object: ...


class Health:
    """The health of one replica and, while it leads, the reports of its followers."""

    def __init__(self, replica: HealthReplica) -> None:
        self._replica = replica
        self._election_ms = replica.settings.leaderless_timeout_ms
        self._stall_ms = max(STALL_MS_MIN, 3 * self._election_ms)
        self._on_change: Callable[[], None] | None = None
        self.due_ms = NEVER_MS
        self.fault: Fault | None = None
        self.latency = DiskLatency()
        self.has_caught_up = False
        """Whether a probe has succeeded since the start, or since the last `Fault.NO_LEADER`."""
        self.refusal: RequestError | None = None
        """The error for writes and for reads that would have to wait."""
        self.is_slow = False
        """Whether this follower's disk or CPU is much slower than its leader's. See `leader_transfers`."""
        self.test_write: object = None
        """Identifies the write in flight with which the server tests an idle disk."""
        self._write: object = None
        self._write_since_ms = self._unfinished_ms = 0
        self._is_probing = False
        self._probed_ms = self._had_index_ms = self._had_leader_ms = self._role_changed_ms = LONG_AGO_MS
        self._waiting_since_ms: int | None = None
        """When the first probe began after the last successful one."""
        self._lag: Fault | None = None
        """Why a probe was late. Only a timely one clears it, or a slow node would alternate."""
        self._reports: dict[NodeId, HeartbeatResponse] = {}

    def start(self, on_change: Callable[[], None]) -> None:
        """Begins the checks. `on_change` is called when `fault` or `has_caught_up` changes."""
        self._on_change, self.due_ms = on_change, self._replica.now_ms

    def note_role_change(self) -> None:
        """Discards the reports to an earlier leader, and checks again in the next turn."""
        self._reports.clear()
        if self._on_change is not None:
            self.due_ms = self._role_changed_ms = self._replica.now_ms

    def note_report(self, response: HeartbeatResponse) -> None:
        """Records a follower's view of its own health."""
        self._reports[response.sender] = response

    def reports(self) -> dict[NodeId, HeartbeatResponse]:
        """Returns the last report of each follower that is in contact with this leader."""
        heard_after_ms = self._replica.now_ms - self._election_ms
        return {
            peer: self._reports[peer]
            for peer, progress in self._replica.raft.followers.items()
            if peer in self._reports and progress.last_heard_ms > heard_after_ms
        }

    @property
    def is_write_overdue(self) -> bool:
        """Whether the disk is stalled, whatever the other voters' disks do."""
        return self._unfinished_ms >= self._stall_ms

    def faults(self) -> dict[NodeId, Fault]:
        """Returns the faults of this node and of its followers, and the stalled disks that they share."""
        is_stalled = self.is_write_overdue
        found = {
            peer: Fault.DISK_STALLED if is_stalled and report.disk_ms >= self._stall_ms else report.fault
            for peer, report in self.reports().items()
        }
        found[self._replica.node_id] = Fault.DISK_STALLED if is_stalled else self.fault
        return {node_id: fault for node_id, fault in found.items() if fault is not None}

    def check(self, now_ms: int) -> None:
        """Updates `fault` and `refusal`, and starts a probe if one is due."""
        replica, before = self._replica, self.fault
        self.due_ms = now_ms + CHECK_INTERVAL_MS
        self._measure_disk(now_ms)
        if replica.stopping or replica.fence.refusal is not None:
            return
        waited_ms = 0 if self._waiting_since_ms is None else now_ms - self._waiting_since_ms
        self._check_lag(now_ms, waited_ms)
        # An election, even after a split vote, must not remove every node from a load balancer.
        if replica.raft.leader_id is not None:
            self._had_leader_ms = now_ms
        election_ms = 3 * self._election_ms + 2 * SLOW_FACTOR * min(self.latency.own_ms, LATENCY_MS_MAX)
        is_leaderless = now_ms - self._had_leader_ms >= election_ms
        if is_leaderless:
            self.has_caught_up, self._waiting_since_ms, self._lag = False, None, None
        if self._is_disk_stalled(waited_ms):
            self.fault = Fault.DISK_STALLED
        elif is_leaderless:
            self.fault = Fault.NO_LEADER
        else:
            self.fault = Fault.BEHIND if self.is_slow and not replica.leads else self._lag
        self._update_refusal(waited_ms, is_new=before is None)
        self._probe_if_due(now_ms)
        if self.fault is not before and self._on_change is not None:
            self._on_change()

    def _measure_disk(self, now_ms: int) -> None:
        """Updates the latency with the age of the unfinished write, and the timeouts that follow it."""
        replica, latency = self._replica, self.latency
        is_full = replica.growth.own is Fullness.STALLED  # `write_admission` reports that
        write = None if is_full else self.test_write or replica.awaited_write
        if write is None or write != self._write:
            self._write, self._write_since_ms = write, now_ms
        self._unfinished_ms, voters = now_ms - self._write_since_ms, replica.raft.configuration.voters
        reported = [report.disk_ms for peer, report in self.reports().items() if peer in voters]
        latency.update(now_ms, self._unfinished_ms, reported if replica.leads else None)
        replica.raft.set_disk_latency(latency.expected_ms, latency.voters_ms)
        replica.proposals.slack_ms = replica.reads.slack_ms = latency.slack_ms

    def _is_disk_stalled(self, waited_ms: int) -> bool:
        """Returns whether a write is overdue, unless the other voters would take as long."""
        replica, latency = self._replica, self.latency
        if not self.is_write_overdue:
            return False
        if replica.leads and all(voter == replica.node_id for voter in replica.raft.configuration.voters):
            return True
        if latency.others_ms and replica.raft.leader_id is not None:
            return is_slower(self._unfinished_ms, latency.others_ms)
        # Without reports, a late probe shows that the others commit.
        return waited_ms >= self._election_ms and is_slower(self._unfinished_ms, latency.finished_ms)

    def _check_lag(self, now_ms: int, waited_ms: int) -> None:
        if self._replica.reads.waits_for_index:
            self._had_index_ms = now_ms
        # An election extends the wait, but repeated ones must not hide a fault.
        is_settled = now_ms - self._role_changed_ms >= self._stall_ms
        if self._replica.leads:
            # Under overload all nodes lag, and one must stay in the load balancer.
            self._lag = self._waiting_since_ms = None
        elif waited_ms >= self._stall_ms * (1 if is_settled else 2) + self._shared_ms:
            has_index = now_ms - self._had_index_ms < self._stall_ms
            self._lag = Fault.BEHIND if has_index else Fault.LEADER_UNREACHABLE

    @property
    def _shared_ms(self) -> int:
        """How late a probe may be because even the fastest disk is slow."""
        return SLOW_FACTOR * self.latency.fastest_ms

    def _update_refusal(self, waited_ms: int, *, is_new: bool) -> None:
        replica = self._replica
        # A wait that this disk's usual latency explains will end soon.
        slack_ms = min(self.latency.slack_ms, 3 * self._stall_ms)
        if self.fault is Fault.DISK_STALLED:
            rejects = not replica.leads and waited_ms >= self._election_ms + slack_ms
        elif self.fault is Fault.BEHIND:
            is_late = slack_ms < self._election_ms or waited_ms >= self._stall_ms + slack_ms
            rejects = self._lag is not None and is_late
            if is_new and not rejects:  # watches ignore health checks, and resume at another node
                replica.watches.shut_down(f"this node {CAUSES[self.fault]}")
                replica.watches.reopen()
        else:
            rejects = self.fault is not None
        if rejects and self.fault is not None:
            why, has_rejected = f"this node {CAUSES[self.fault]}", self.refusal is not None
            # Each check replaces the error, because its traceback grows whenever it is raised.
            self.refusal = RequestError(Reason.NO_LEADER, f"{why}; nothing was applied; try another node")
            if has_rejected:
                return
            replica.proposals.fail_waiting(self.refusal)
            replica.proposals.give_up(why)
            replica.reads.fail_all(self.refusal)
            replica.watches.shut_down(why)
            replica.queue_waiters.wake_all()
        elif not rejects and self.refusal is not None:
            self.refusal, self._waiting_since_ms = None, self._probed_ms if self._is_probing else None
            replica.watches.reopen()

    def _probe_if_due(self, now_ms: int) -> None:
        replica = self._replica
        is_urgent = not self.has_caught_up or self.fault is not None or self._waiting_since_ms is not None
        is_due = is_urgent or (not replica.leads and now_ms - self._probed_ms >= PROBE_INTERVAL_MS)
        if is_due and not self._is_probing and replica.raft.leader_id is not None:
            self._is_probing, self._probed_ms = True, now_ms
            if self._waiting_since_ms is None:
                self._waiting_since_ms = now_ms
            replica.reads.accept(Reader(now_ms, self._on_probed))

    def _on_probed(self, error: RequestError | None) -> None:
        self._is_probing = False
        if error is not None:
            return
        now_ms = self._replica.now_ms
        if self._lag is not None and now_ms - self._probed_ms < self._stall_ms // 2 + self._shared_ms:
            self._lag, self.due_ms = None, now_ms
        self._waiting_since_ms, self._had_index_ms = None, LONG_AGO_MS
        if not self.has_caught_up and self._on_change is not None:
            self.has_caught_up = True
            self._on_change()

"""Automatic leadership transfers, to a preferred or a faster voter.

A member's `priority` label is an integer that defaults to 1. A leader transfers leadership to a voter of
higher priority that has kept up for a while, at most once a minute, since each transfer stalls writes for
half a second. Priority 0 marks a node that is due for maintenance or too distant; it transfers as soon as
another can take over. Priorities never affect votes, so any remaining voter can be elected.

Every node measures its delay and reports it to the leader. A leader transfers to a voter that has been
several times faster for `SLOW_MS`, and never to one that is several times slower. The comparison is relative,
so leadership stays where it is when all nodes are slow, or when slowness follows it (`latency`). A follower
that is much slower than its leader counts as behind, so that callers leave it too.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Mapping
from statistics import fmean, median_high
from typing import Protocol

from kvraft.node.core import Core
from kvraft.node.health.latency import is_slower
from kvraft.node.health.progress import Health
from kvraft.raft.configuration import Member
from kvraft.raft.events import TransferLeadership
from kvraft.raft.types import Fault, Fullness, NodeId

LABEL = "priority"
USUAL = 1
STEADY_MS = 30_000
"""How long a voter must have kept up to take over from a leader whose priority is not 0."""
PAUSE_MS = 60_000
"""The least time between two attempts. A leader that is slow or has priority 0 waits a tenth of it."""
SLOW_MS = 10_000
FOLLOWER_DELAY_MS_MIN = 100
"""The minimum for a follower is higher, because it raises an alarm and takes the node out of service."""
SAMPLES, DISK_SAMPLES = 15, 60
"""A delay is that of 15 samples, which take about 4 s. A disk's is a mean, because a median hides occasional
slow writes. It is also taken over more samples, of which an idle disk needs 15 s to show any."""
STARVED_MEMORY_MS = 3_600_000
"""For how long a former leader keeps reporting its lack of CPU time. A follower needs less of it, so equally
limited nodes would otherwise take turns."""


class LeaderTransfersReplica(Core, Protocol):
    """The parts of a replica that this module uses."""

    health: Health
    now_ms: int

    @property
    def awaited_write(self) -> object: ...


class LeaderTransfers:
    """The leadership transfers that one replica starts."""

    def __init__(self, replica: LeaderTransfersReplica) -> None:
        self._replica = replica
        self._steady_since_ms: dict[NodeId, int] = {}
        """Since when each voter has kept up without interruption."""
        self._handed_over_ms: int | None = None
        """When this leader last attempted a transfer."""
        self._better_ms: dict[NodeId, int] = {}
        """For how long each voter would have served better than this leader. Pauses reduce it slowly."""
        self._samples: deque[tuple[int, int]] = deque(maxlen=DISK_SAMPLES)
        self._disk_ms = self._cpu_ms = self._starved_ms = self._starved_until_ms = self._ticked_ms = 0
        self.delay_ms = 0
        """How much this node's disk and CPU delay a write; 0 if that is not measured. It is the higher
        estimate, and a node judges itself by the lower, so that equally erratic disks count as equal."""
        self.leader_delay_ms = 0
        self._slow_since_ms: int | None = None
        """Since when this follower has been slower than its leader."""

    def note_delays(self, disk_ms: int, cpu_ms: int) -> None:
        """Records a sample of the delays by the disk and by the lack of CPU time."""
        self._samples.append((disk_ms, cpu_ms))
        disk, cpu = zip(*self._samples, strict=True)
        self._disk_ms, disk_ms = sorted(round(fmean(each)) for each in (disk, disk[-SAMPLES:]))
        self._cpu_ms = median_high(cpu[-SAMPLES:])
        remembers = not self._replica.leads and self._replica.now_ms < self._starved_until_ms
        self.delay_ms = max(1, disk_ms + max(self._cpu_ms, self._starved_ms if remembers else 0))
        self._compare_with_leader(self._disk_ms + self._cpu_ms)

    def _compare_with_leader(self, delay_ms: int) -> None:
        replica = self._replica
        if replica.leads or delay_ms < FOLLOWER_DELAY_MS_MIN or not is_slower(delay_ms, self.leader_delay_ms):
            self._slow_since_ms, replica.health.is_slow = None, False
        elif self._slow_since_ms is None:
            self._slow_since_ms = replica.now_ms
        else:
            replica.health.is_slow = replica.now_ms - self._slow_since_ms >= SLOW_MS

    def tick(self, now_ms: int) -> None:
        """Starts a transfer if this node leads and a preferred voter is ready. Must be called often, because
        it also samples which voters keep up."""
        raft, health = self._replica.raft, self._replica.health
        elapsed_ms, self._ticked_ms = now_ms - self._ticked_ms, now_ms
        if not self._replica.leads:
            self._steady_since_ms.clear()
            self._better_ms.clear()
            self._handed_over_ms = None
            return
        voters = {each.node_id: priority_of(each) for each in raft.configuration.records if each.is_voter}
        own = voters.pop(self._replica.node_id, 0)
        able = self._able(voters, own)
        self._steady_since_ms = {voter: self._steady_since_ms.get(voter, now_ms) for voter in able}
        better = self._better(voters)
        for voter in voters:
            change_ms = elapsed_ms if voter in better else -elapsed_ms // 4
            self._better_ms[voter] = min(max(0, self._better_ms.get(voter, 0) + change_ms), SLOW_MS)
        # While nothing waits for a stalled disk, the followers may not have tested theirs yet.
        slow_ms = 0 if health.fault is Fault.DISK_STALLED and self._replica.awaited_write else SLOW_MS
        better = [voter for voter in better if self._better_ms[voter] >= slow_ms]
        preferred = [
            voter
            for voter in able
            if voters[voter] > own and now_ms - self._steady_since_ms[voter] >= (STEADY_MS if own else 0)
        ]
        pause_ms = PAUSE_MS if own and not better else PAUSE_MS // 10
        if self._handed_over_ms is not None and now_ms - self._handed_over_ms < pause_ms:
            return
        if better:
            self._starved_ms, self._starved_until_ms = self._cpu_ms, now_ms + STARVED_MEMORY_MS
        if heirs := better or preferred:
            self._handed_over_ms = now_ms
            heir = max(heirs, key=lambda voter: (voters[voter], -voter))
            self._replica.enqueue(TransferLeadership(target=heir))

    def _able(self, voters: Mapping[NodeId, int], own: int) -> list[NodeId]:
        """Returns the voters that could take over. One that is slow or lacks disk space is omitted, because
        it would transfer leadership away again. No voter transfers it back to priority 0."""
        return [
            voter
            for voter, report in self._replica.health.reports().items()
            if voter in voters
            and self._replica.raft.keeps_up(voter)
            and report.fullness < Fullness.SPENT
            and not (own and (report.fault or is_slower(report.delay_ms, self.delay_ms)))
        ]

    def _better(self, voters: Mapping[NodeId, int]) -> list[NodeId]:
        """Returns the voters that would serve better than this leader."""
        replica = self._replica
        reports = {
            voter: report
            for voter, report in replica.health.reports().items()
            if voters.get(voter) and replica.raft.keeps_up(voter) and report.fullness < Fullness.SPENT
        }
        # This leader's peer port is closed: it reaches the followers, but their clients are not served.
        cut_off = [voter for voter, report in reports.items() if report.fault is Fault.LEADER_UNREACHABLE]
        if replica.raft.configuration.has_quorum(cut_off):
            return cut_off
        latency = replica.health.latency
        is_own = not latency.inherited_ms or is_slower(latency.own_ms, latency.inherited_ms)
        stalled_ms = latency.own_ms if is_own and replica.health.fault is Fault.DISK_STALLED else 0
        delay_ms = self._cpu_ms + (self._disk_ms if is_own else 0)
        return [
            voter
            for voter, report in reports.items()
            if report.fault is not Fault.BEHIND
            and (is_slower(stalled_ms, report.disk_ms) or is_slower(delay_ms, report.delay_ms))
        ]


def priority_of(member: Member) -> int:
    """Returns a member's priority. A missing or malformed label counts as the default."""
    text = dict(member.labels).get(LABEL, "")
    return int(text) if text.isdecimal() else USUAL

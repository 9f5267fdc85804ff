"""The active alarms of a node or its cluster, with their start times and remedies.

An alarm clears automatically with its cause; there is no acknowledgement. Only the leader sees the other
members' disk usage, silence, divergence and clock skew, so a complete view requires querying all nodes.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from types import MappingProxyType

from kvraft.machine import features, leases
from kvraft.machine.users.core import calendar_time
from kvraft.node.health.progress import CAUSES
from kvraft.node.replica.leader_clock import SKEW_MS_MAX
from kvraft.node.replica.replica import Replica
from kvraft.raft.types import Fault, Fullness, NodeId, Standing
from kvraft.v1 import cluster_pb2

_PATIENCE_MS = {
    cluster_pb2.ALARM_KIND_MEMBER_DOWN: 5_000,
    cluster_pb2.ALARM_KIND_NO_LEADER: 5_000,
    cluster_pb2.ALARM_KIND_LEADER_UNREACHABLE: 5_000,
    cluster_pb2.ALARM_KIND_MEMBER_BEHIND: 10_000,
    cluster_pb2.ALARM_KIND_OVERLOADED: 5_000,
    cluster_pb2.ALARM_KIND_CLOCK_SKEW: 3_000,
}
"""How long a condition must last. A restart or an election needs no operator, and a leader that has hung
first reads old heartbeat responses, which make their senders' clocks seem slow."""

ADVISORY = frozenset(
    {
        cluster_pb2.ALARM_KIND_AUTH_DISABLED,
        cluster_pb2.ALARM_KIND_CELL_LEADER_UNREACHABLE,
        cluster_pb2.ALARM_KIND_TOKEN_EXPIRING,
        cluster_pb2.ALARM_KIND_CLIENT_CERTIFICATE_EXPIRING,
        cluster_pb2.ALARM_KIND_JWKS_REFRESH_FAILED,
        cluster_pb2.ALARM_KIND_MEDIA_STORE_UNUSABLE,
        cluster_pb2.ALARM_KIND_ARCHIVE_STALLED,
        cluster_pb2.ALARM_KIND_ISSUERS_OVERLAP,
        cluster_pb2.ALARM_KIND_HISTORY_QUOTA,
        cluster_pb2.ALARM_KIND_JOB_FAILED,
        cluster_pb2.ALARM_KIND_OVERLOADED,
    }
)
"""Kinds that do not make maintenance unsafe. They have a field of their own in the status, because released
versions of kvctl stop a rolling restart at any entry of `alarms`."""

_FAULTS = {
    Fault.DISK_STALLED: (
        cluster_pb2.ALARM_KIND_DISK_STALLED,
        "it does not count toward the quorum; check `dmesg` and `iostat -x 1` on that node",
    ),
    Fault.LEADER_UNREACHABLE: (
        cluster_pb2.ALARM_KIND_LEADER_UNREACHABLE,
        "check the leader's alarms, and that its peer port accepts connections from that node",
    ),
    Fault.BEHIND: (
        cluster_pb2.ALARM_KIND_MEMBER_BEHIND,
        "unless it is catching up after a restart, check its disk, its CPU and its link to the leader",
    ),
}

_FULLNESS = {
    Fullness.LOW: (
        cluster_pb2.ALARM_KIND_SPACE_LOW,
        "writes that grow the state will soon be rejected; free disk space on that node, delete keys or "
        "messages, or raise `state_quota_bytes`",
    ),
    Fullness.FULL: (
        cluster_pb2.ALARM_KIND_NO_SPACE,
        "the cluster rejects writes that grow the state; free disk space on that node, delete keys or "
        "messages, or raise `state_quota_bytes`; writes then resume automatically",
    ),
    Fullness.SPENT: (
        cluster_pb2.ALARM_KIND_NO_SPACE,
        "its disk reserve is exhausted and it will soon stop accepting writes; the cluster stays available "
        "while a majority has free space; free the disk space that other programs use on that node",
    ),
    Fullness.STALLED: (
        cluster_pb2.ALARM_KIND_NO_SPACE,
        "it accepts no writes, including deletes, and counts as down; free the disk space that other "
        "programs use on that node; it then resumes automatically",
    ),
}


def name_of(kind: cluster_pb2.AlarmKind) -> str:
    """Returns the name of an alarm kind in logs and metrics."""
    return cluster_pb2.AlarmKind.Name(kind).removeprefix("ALARM_KIND_").lower().replace("_", "-")


class Alarms:
    """The alarms of one node."""

    __slots__ = ("_certificates", "_replica", "_since_ms", "sources")

    def __init__(
        self, replica: Replica, certificates: Mapping[cluster_pb2.AlarmKind, str] = MappingProxyType({})
    ) -> None:
        """`certificates` is a live view of the messages of the active TLS alarms."""
        self._replica = replica
        self._certificates = certificates
        self._since_ms: dict[tuple[cluster_pb2.AlarmKind, int], int] = {}
        """When each condition was first seen, by kind and member, on the monotonic clock."""
        self.sources: list[Callable[[], Iterable[cluster_pb2.Alarm]]] = []
        """Functions that return the active alarms of higher layers."""

    def evaluate(self, now_ms: int, wall_ms: int) -> list[cluster_pb2.Alarm]:
        """Returns the alarms whose condition has lasted long enough (`_PATIENCE_MS`). Each is dated from the
        first call that saw it, on the monotonic clock, so that a step of the wall clock does not change its
        age."""
        found = {(alarm.kind, alarm.member_id): alarm for alarm in self._find(now_ms)}
        self._since_ms = {each: self._since_ms.get(each, now_ms) for each in found}
        shown = []
        for each, alarm in found.items():
            lasts_ms = now_ms - self._since_ms[each]
            if lasts_ms >= _PATIENCE_MS.get(alarm.kind, 0):
                alarm.since.FromMilliseconds(wall_ms - lasts_ms)
                shown.append(alarm)
        return shown

    def _find(self, now_ms: int) -> Iterator[cluster_pb2.Alarm]:
        """Yields an alarm for every condition that holds at this moment."""
        replica = self._replica
        own = replica.node_id
        yield from self._space(own, replica.growth.own, replica.maintenance.shortage)
        for peer, refusal in replica.refusals.recent(now_ms).items():
            yield cluster_pb2.Alarm(
                kind=cluster_pb2.ALARM_KIND_PEER_REFUSED,
                member_id=peer,
                message=f"node {peer}, or an impostor, violated the peer protocol and was rejected "
                f"{refusal.count} times; most recently it {refusal.why}",
            )
        for source in self.sources:
            yield from source()
        for kind, problem in self._certificates.items():
            message = f"node {own}: {problem}; replace the files, which are reloaded without a restart"
            yield cluster_pb2.Alarm(kind=kind, member_id=own, message=message)
        if overdue_ms := replica.maintenance.overdue_ms(replica.time_ms(now_ms)):
            yield cluster_pb2.Alarm(
                kind=cluster_pb2.ALARM_KIND_ERASURE_OVERDUE,
                member_id=own,
                message=f"the files of node {own} still hold erased data {overdue_ms / 1000:,.0f} s after "
                "`erasure_deadline_ms`; their rewrite needs a leader, no frozen shard, and disk space for a "
                "copy of the state; earlier backups and restore tests must end, and `replaced*` must be "
                "deleted from its data directory",
            )
        if failures := replica.maintenance.jobs.failures:
            message = f"on node {own}, {'; '.join(failures)}"
            yield cluster_pb2.Alarm(kind=cluster_pb2.ALARM_KIND_JOB_FAILED, member_id=own, message=message)
        if replica.fence.is_suspended:
            yield _suspended(own)
        elif replica.fence.refusal is not None:
            problem = "is damaged" if replica.fence.damage else "differs from the majority's"
            yield _fenced(replica, own, f"the state of this node {problem}")
        elif replica.scan_results.own.offset:
            yield _mismatch(replica)
        if replica.proposals.is_overloaded:
            yield cluster_pb2.Alarm(
                kind=cluster_pb2.ALARM_KIND_OVERLOADED,
                member_id=own,
                message=f"node {own} refuses or delays writes, because more arrive than can be applied in "
                "time; reduce the load, limit its source with `kvctl principal set "
                "--operations-per-second`, or add a cell",
            )
        level = replica.store.applied.configuration.level
        yield from replica.applying.history_alarm.find(replica.state, level)
        yield from _faults(replica)
        if replica.leader_id is None:
            yield cluster_pb2.Alarm(
                kind=cluster_pb2.ALARM_KIND_NO_LEADER,
                member_id=own,
                message=f"node {own} has no leader and serves only stale reads; start enough nodes for a "
                "quorum and check the network between them",
            )
        # A former leader's information about the other members may be out of date.
        if replica.leads:
            yield from self._others(now_ms)
            yield from _clocks(replica)
            yield from _divergence(replica)

    @staticmethod
    def _space(node_id: NodeId, fullness: Fullness, shortage: str) -> Iterator[cluster_pb2.Alarm]:
        """Yields the alarm for a node's fullness, if it has one."""
        if fullness in _FULLNESS:
            kind, consequence = _FULLNESS[fullness]
            message = f"node {node_id} {shortage}: {consequence}"
            yield cluster_pb2.Alarm(kind=kind, member_id=node_id, message=message)

    def _others(self, now_ms: int) -> Iterator[cluster_pb2.Alarm]:
        """Yields the leader's alarms about followers that are low on space or do not respond."""
        replica = self._replica
        for node_id, fullness in replica.growth.voters().items():
            if node_id != replica.node_id:
                yield from self._space(node_id, fullness, "is low on space")
        heard_after_ms = now_ms - replica.settings.leaderless_timeout_ms
        for node_id, progress in replica.raft.followers.items():
            if progress.last_heard_ms <= heard_after_ms:
                yield cluster_pb2.Alarm(
                    kind=cluster_pb2.ALARM_KIND_MEMBER_DOWN,
                    member_id=node_id,
                    message=f"node {node_id} is not responding to the leader; start it, or check its own "
                    "alarms, its disk and the network; if it is permanently lost, run "
                    f"`kvctl member remove {node_id}` and add a replacement",
                )


def _faults(replica: Replica) -> Iterator[cluster_pb2.Alarm]:
    """Yields the alarms about nodes that run but make no progress. A learner is expected to be behind."""
    for node_id, fault in replica.health.faults().items():
        if fault is Fault.BEHIND and replica.proposals.is_overloaded:
            continue  # a member that is slightly slower cannot keep up with a saturated one
        if fault in _FAULTS and (fault is Fault.DISK_STALLED or node_id in replica.raft.configuration.voters):
            kind, remedy = _FAULTS[fault]
            message = f"node {node_id} {CAUSES[fault]}; {remedy}"
            yield cluster_pb2.Alarm(kind=kind, member_id=node_id, message=message)


def _clocks(replica: Replica) -> Iterator[cluster_pb2.Alarm]:
    """Yields the leader's alarms about voters' clocks, and about replicated time that is off their median."""
    for node_id, ahead_ms in replica.clock_skews().items():
        yield cluster_pb2.Alarm(
            kind=cluster_pb2.ALARM_KIND_CLOCK_SKEW,
            member_id=node_id,
            message=f"the clock of node {node_id} is {abs(ahead_ms) / 1000:,.0f} s "
            f"{'ahead of' if ahead_ms > 0 else 'behind'} the voters' median and is ignored; correct "
            "it and enable NTP",
        )
    ahead_ms = replica.time_ahead_ms()
    if abs(ahead_ms) > SKEW_MS_MAX:
        side = "ahead of" if ahead_ms > 0 else "behind"
        hours = abs(ahead_ms) * calendar_time.SLEW_PERIOD_MS / 3_600_000
        slews = replica.store.applied.configuration.level >= features.CALENDAR_TIME
        when = f"within {hours:,.1f} h" if slews else "from feature level 4"
        # The leader never speeds time up while a lease exists, but a new leader starts from the median.
        if ahead_ms < 0 and any(leases.scan(replica.state, 0)):
            when = "at the next election"
        yield cluster_pb2.Alarm(
            kind=cluster_pb2.ALARM_KIND_CLOCK_SKEW,
            member_id=replica.node_id,
            message=f"replicated time is {abs(ahead_ms) / 1000:,.0f} s {side} the voters' clocks, which are "
            f"or were wrong; it converges on them {when}; see docs/operating/clocks.md",
        )


def _divergence(replica: Replica) -> Iterator[cluster_pb2.Alarm]:
    """Yields the leader's alarms about members whose state differs. A fenced node reports itself in
    `_find`."""
    for node_id, progress in sorted(replica.raft.followers.items()):
        if (index := replica.fence.digests.wrong.get(node_id)) is not None:
            problem = f"the state of node {node_id} differs from the majority's at index {index}"
            yield _fenced(replica, node_id, problem)
        elif progress.standing is not Standing.MEMBER:
            if replica.scan_results.is_undecided(node_id):
                yield _suspended(node_id)
            else:
                yield _fenced(replica, node_id, f"the state of node {node_id} is damaged or has diverged")
        elif (index := replica.fence.digests.undecided.get(node_id)) is not None:
            yield _diverged(
                node_id,
                f"the states of node {node_id} and of the leader, node {replica.node_id}, differ at index "
                f"{index}; no majority confirms either, so both keep serving; start the other nodes, or "
                "compare the data (`kvctl get --consistency stale`) and reseed the incorrect node",
            )


def _fenced(replica: Replica, node_id: NodeId, problem: str) -> cluster_pb2.Alarm:
    remedy = (
        f"stop it, move its data directory aside, run `kvctl member reseed {node_id}`, and start it again"
    )
    if all(voter == node_id for voter in replica.raft.configuration.voters):
        remedy = "there is no other voter, so restore a backup; see docs/operating/recovery.md#diverged-state"
    elif replica.leader_id is None:
        remedy = (
            f"its log may be the only current one, so first start the other voters; with a leader, {remedy}"
        )
    else:
        remedy = f"it still votes, so first repair any voter that is down; then {remedy}"
    return _diverged(node_id, f"{problem}, so it cannot lead or serve requests; {remedy}")


def _suspended(node_id: NodeId) -> cluster_pb2.Alarm:
    return _diverged(
        node_id,
        f"the rows of node {node_id} do not match their digest, so it neither leads nor serves while the "
        "other voters scan their states; keep them running, and this alarm will name the remedy",
    )


def _mismatch(replica: Replica) -> cluster_pb2.Alarm:
    if replica.scan_results.is_accepted:
        consequence = (
            "it keeps serving, because no voter is known to be sound, but cannot back up or move shards"
        )
    else:
        consequence = "the scans of the other voters will show whether it is damaged"
    return _diverged(
        replica.node_id,
        f"the rows of node {replica.node_id} do not match their digest, and some may be missing; "
        f"{consequence}; see docs/operating/recovery.md#digest-mismatch",
    )


def _diverged(node_id: NodeId, message: str) -> cluster_pb2.Alarm:
    return cluster_pb2.Alarm(kind=cluster_pb2.ALARM_KIND_DIVERGED, member_id=node_id, message=message)

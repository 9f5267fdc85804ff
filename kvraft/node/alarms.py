"""What is wrong with a node or its cluster now, since when, and what to do about it.

An alarm ends by itself when its cause does: nobody acknowledges it. The leader alone sees how full the others
are, who is silent, and whose state or clock differs; so who asks all nodes knows all.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from types import MappingProxyType

from kvraft.node.leader_clock import SKEW_MS_MAX
from kvraft.node.replica import Replica
from kvraft.raft.types import Fullness, NodeId
from kvraft.v1 import cluster_pb2

_PATIENCE_MS = {cluster_pb2.ALARM_KIND_MEMBER_DOWN: 5_000, cluster_pb2.ALARM_KIND_NO_LEADER: 5_000}
"""What has to last: a node that is started anew and an election need no operator."""

_FULLNESS = {
    Fullness.LOW: (
        cluster_pb2.ALARM_KIND_SPACE_LOW,
        "soon writes that grow the state will be refused; free disk space there, delete keys or messages, or "
        "raise `state_quota_bytes`",
    ),
    Fullness.FULL: (
        cluster_pb2.ALARM_KIND_NO_SPACE,
        "writes that grow the state are refused by the whole cluster; free disk space there, delete keys or "
        "messages, or raise `state_quota_bytes`, and writes resume by themselves",
    ),
    Fullness.SPENT: (
        cluster_pb2.ALARM_KIND_NO_SPACE,
        "the reserve is gone as well, and soon it will take no writes; the others go on if a majority has "
        "room; free disk space there, which something else than kvraft takes",
    ),
    Fullness.STALLED: (
        cluster_pb2.ALARM_KIND_NO_SPACE,
        "it takes no writes, not even deletes, and counts as a node that is down; free disk space there, "
        "which something else than kvraft takes, and it goes on by itself",
    ),
}


def name_of(kind: cluster_pb2.AlarmKind) -> str:
    """Returns what logs and metrics call a kind."""
    return cluster_pb2.AlarmKind.Name(kind).removeprefix("ALARM_KIND_").lower().replace("_", "-")


class Alarms:
    """The alarms of one node."""

    __slots__ = ("_certificates", "_replica", "_since_ms")

    def __init__(
        self, replica: Replica, certificates: Mapping[cluster_pb2.AlarmKind, str] = MappingProxyType({})
    ) -> None:
        """`certificates` is a live view of the messages of the active TLS alarms."""
        self._replica = replica
        self._certificates = certificates
        self._since_ms: dict[tuple[cluster_pb2.AlarmKind, int], int] = {}
        """By the monotonic clock."""

    def look(self, now_ms: int, wall_ms: int) -> list[cluster_pb2.Alarm]:
        """Returns what is wrong now. An alarm has begun when it was first looked at."""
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
        replica = self._replica
        own = replica.node_id
        yield from self._space(own, replica.growth.own, replica.upkeep.shortage)
        for peer, refusal in replica.refusals.recent(now_ms).items():
            yield cluster_pb2.Alarm(
                kind=cluster_pb2.ALARM_KIND_PEER_REFUSED,
                member_id=peer,
                message=f"node {peer}, or somebody in its name, sent what no correct node sends, and was "
                f"refused {refusal.count} times; the last time it {refusal.why}",
            )
        for kind, problem in self._certificates.items():
            message = f"node {own}: {problem}; replace the files, which are reloaded without a restart"
            yield cluster_pb2.Alarm(kind=kind, member_id=own, message=message)
        if replica.fence.refusal is not None:
            yield _diverged(
                own,
                "the state of this node differs from a majority's, so it neither leads nor answers; stop it, "
                f"move its data directory aside, run `kvctl member reseed {own}`, and start it again",
            )
        if replica.leader_id is None:
            yield cluster_pb2.Alarm(
                kind=cluster_pb2.ALARM_KIND_NO_LEADER,
                member_id=own,
                message=f"node {own} knows no leader, so it serves only stale reads; start the nodes "
                "that are down until a majority is up, and see that they reach each other",
            )
        # What a former leader remembers may long be mended.
        if replica.leads:
            yield from self._others(now_ms)
            yield from _clocks(replica, now_ms)
            yield from _divergence(replica)

    @staticmethod
    def _space(node_id: NodeId, fullness: Fullness, shortage: str) -> Iterator[cluster_pb2.Alarm]:
        if fullness in _FULLNESS:
            kind, consequence = _FULLNESS[fullness]
            message = f"node {node_id} {shortage}: {consequence}"
            yield cluster_pb2.Alarm(kind=kind, member_id=node_id, message=message)

    def _others(self, now_ms: int) -> Iterator[cluster_pb2.Alarm]:
        replica = self._replica
        for node_id, fullness in replica.growth.voters().items():
            if node_id != replica.node_id:
                yield from self._space(node_id, fullness, "has little room")
        heard_after_ms = now_ms - replica.settings.leaderless_timeout_ms
        for node_id, progress in replica.raft.followers.items():
            if progress.last_heard_ms <= heard_after_ms:
                yield cluster_pb2.Alarm(
                    kind=cluster_pb2.ALARM_KIND_MEMBER_DOWN,
                    member_id=node_id,
                    message=f"node {node_id} does not answer the leader; start it, or see what separates "
                    f"them; if it is lost for good, `kvctl member remove {node_id}` and add another one",
                )


def _clocks(replica: Replica, now_ms: int) -> Iterator[cluster_pb2.Alarm]:
    for node_id, ahead_ms in replica.clock_skews(now_ms).items():
        yield cluster_pb2.Alarm(
            kind=cluster_pb2.ALARM_KIND_CLOCK_SKEW,
            member_id=node_id,
            message=f"the clock of node {node_id} is {abs(ahead_ms) / 1000:,.0f} s "
            f"{'ahead of' if ahead_ms > 0 else 'behind'} the middle one of the voters, and is not "
            "believed; set it right, and have NTP keep it so",
        )
    ahead_ms = replica.time_ahead_ms(now_ms)
    if ahead_ms > SKEW_MS_MAX:
        yield cluster_pb2.Alarm(
            kind=cluster_pb2.ALARM_KIND_CLOCK_SKEW,
            member_id=replica.node_id,
            message=f"replicated time is {ahead_ms / 1000:,.0f} s ahead of the voters' clocks, because "
            "an earlier leader's was, or because they were set back; it never goes back, and runs on "
            "from there: what lives for a time lives that long, what is due at a date comes too early",
        )


def _divergence(replica: Replica) -> Iterator[cluster_pb2.Alarm]:
    for node_id, index in sorted(replica.fence.digests.wrong.items()):
        if node_id != replica.node_id:
            yield _diverged(
                node_id,
                f"the state of node {node_id} differs from a majority's at index {index}, so it neither "
                "leads nor answers; stop it, move its data directory aside, run "
                f"`kvctl member reseed {node_id}`, and start it again",
            )
    for node_id, index in sorted(replica.fence.digests.undecided.items()):
        yield _diverged(
            node_id,
            f"the states of node {node_id} and of the leader, node {replica.node_id}, differ at index "
            f"{index}, and no majority says which is right, so both go on; start the other nodes, or "
            "compare what the two hold (`kvctl get --consistency stale`), and reseed the one that is wrong",
        )


def _diverged(node_id: NodeId, message: str) -> cluster_pb2.Alarm:
    return cluster_pb2.Alarm(kind=cluster_pb2.ALARM_KIND_DIVERGED, member_id=node_id, message=message)

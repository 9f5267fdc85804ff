"""The table of metrics: a new one is a new row here, and docs/metrics.md follows (`make docs`).

A row is read in the node's loop, at each scrape, from numbers that are there anyway. No label has a value for
each user, queue or key: there are millions of them.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from platform import python_version
from typing import TYPE_CHECKING

from kvraft.config import ServerConfig
from kvraft.node.alarms import name_of
from kvraft.node.disk import ThreadedDisk
from kvraft.node.node import Node
from kvraft.ops.pulse import Pulse
from kvraft.ops.table import Kind, Labelled, Metric, Value
from kvraft.rpc.calls import Calls
from kvraft.storage.interfaces import LogStorage
from kvraft.tls.node import NodeTls
from kvraft.v1 import cluster_pb2
from kvraft.version import __version__

if TYPE_CHECKING:
    from datetime import datetime

    from cryptography.x509 import Certificate

    from kvraft.scheduled_backups import ScheduledBackups


@dataclass(frozen=True, slots=True, kw_only=True)
class Subject:
    """A node that runs, and its parts that count something."""

    config: ServerConfig
    node: Node
    calls: Calls
    disk: ThreadedDisk
    log: LogStorage
    tls: NodeTls
    pulse: Pulse
    backups: Callable[[], ScheduledBackups | None]


@dataclass(frozen=True, slots=True)
class Seen:
    """A node at one moment."""

    subject: Subject
    status: cluster_pb2.StatusResponse

    @property
    def node(self) -> Node:
        """The node."""
        return self.subject.node


def _of_leader(value_of: Callable[[Iterable[cluster_pb2.Member]], float]) -> Callable[[Seen], Labelled]:
    """Reads something of all members together; only a leader knows it."""
    return lambda seen: {(): value_of(seen.status.members)} if seen.node.leads else {}


def _members(value_of: Callable[[cluster_pb2.Member], float]) -> Callable[[Seen], Labelled]:
    """Reads something of every member; only a leader knows it."""
    return lambda seen: {
        (str(member.id),): value_of(member) for member in (seen.status.members if seen.node.leads else ())
    }


def _calls_ended(seen: Seen) -> Labelled:
    return {
        (method, outcome): count
        for method, meter in seen.subject.calls.meters.calls.items()
        for outcome, count in meter.ended.items()
    }


def _calls_open(seen: Seen) -> Labelled:
    meters = seen.subject.calls.meters.calls.items()
    return {(method,): meter.under_way for method, meter in meters if meter.under_way or meter.ended}


def _call_seconds(seen: Seen) -> Labelled:
    meters = seen.subject.calls.meters.calls.items()
    return {(method,): meter.seconds for method, meter in meters if any(meter.seconds.counts)}


def _disk_free(seen: Seen) -> Value | Labelled:
    room = seen.node.replica.upkeep.room
    return {} if room is None else room.space.free_bytes


def _backups(read: Callable[[ScheduledBackups], float]) -> Callable[[Seen], Value | Labelled]:
    """Reads something of the backups that the cluster makes by itself, if it does."""

    def value(seen: Seen) -> Value | Labelled:
        backups = seen.subject.backups()
        return {} if backups is None else read(backups)

    return value


def _certificates(read: Callable[[Certificate], datetime]) -> Callable[[Seen], Labelled]:
    """Reads a timestamp from the certificate of each port that uses TLS."""

    def value(seen: Seen) -> Labelled:
        found: dict[tuple[str, ...], Value] = {}
        for link, port in seen.subject.tls.ports():
            from kvraft.tls.validation import certificates_in

            for leaf in certificates_in(port.certificate)[:1]:
                found[link,] = read(leaf).timestamp()
        return found

    return value


GAUGE, COUNTER, HISTOGRAM = Kind
METRICS: tuple[Metric[Seen], ...] = (
    Metric(
        GAUGE,
        "kvraft_build_info",
        "What runs; always 1.",
        lambda seen: {(__version__, python_version(), str(seen.status.feature_level)): 1},
        ("version", "python", "feature_level"),
    ),
    # --- consensus ---
    Metric(GAUGE, "kvraft_raft_is_leader", "Whether this node leads.", lambda seen: seen.node.leads),
    Metric(
        GAUGE,
        "kvraft_raft_has_leader",
        "Whether this node knows a leader. Without one it serves only stale reads.",
        lambda seen: seen.node.leader_id is not None,
    ),
    Metric(
        GAUGE,
        "kvraft_raft_term",
        "The term. It rises with each election, so `changes()` tells how many there were.",
        lambda seen: seen.node.term,
    ),
    Metric(
        GAUGE,
        "kvraft_raft_commit_index",
        "The last entry of the log that is known to be committed.",
        lambda seen: seen.status.commit_index,
    ),
    Metric(
        GAUGE,
        "kvraft_raft_applied_index",
        "The last entry that is in the state.",
        lambda seen: seen.status.applied_index,
    ),
    Metric(
        GAUGE,
        "kvraft_raft_voters",
        "Members that vote; told by the leader.",
        _of_leader(lambda members: sum(not member.learner for member in members)),
    ),
    Metric(
        GAUGE,
        "kvraft_raft_active_voters",
        "Those of them that the leader hears. The cluster stops when they are no majority.",
        _of_leader(lambda members: sum(member.active and not member.learner for member in members)),
    ),
    Metric(
        GAUGE,
        "kvraft_raft_member_active",
        "Whether the leader hears the member.",
        _members(lambda member: member.active),
        ("member",),
    ),
    Metric(
        GAUGE,
        "kvraft_raft_member_match_index",
        "The last entry that is durable on the member, as the leader knows.",
        _members(lambda member: member.match_index),
        ("member",),
    ),
    # --- calls ---
    Metric(
        COUNTER,
        "kvraft_calls_total",
        "Calls that have ended, by method and reason (errors.md); `OK`: they succeeded; `CANCELLED`: the "
        "caller did not wait. A batch of a pipeline is a call of `Pipeline.writes` or `Pipeline.reads`.",
        _calls_ended,
        ("method", "reason"),
    ),
    Metric(
        GAUGE,
        "kvraft_calls_open",
        "Calls under way, streams among them.",
        _calls_open,
        ("method",),
    ),
    Metric(
        HISTOGRAM,
        "kvraft_call_seconds",
        "What calls with one answer took in this node, and batches of pipelines.",
        _call_seconds,
        ("method",),
    ),
    Metric(
        COUNTER,
        "kvraft_operations_total",
        "What was asked for, by its name in the contract: in a call of its own, or together with others.",
        lambda seen: {(name,): count for name, count in seen.subject.calls.meters.operations.items()},
        ("operation",),
    ),
    Metric(
        HISTOGRAM,
        "kvraft_pipeline_batch_commands",
        "How many commands came in one batch of a pipeline.",
        lambda seen: seen.subject.calls.meters.batch_commands,
    ),
    Metric(
        HISTOGRAM,
        "kvraft_command_seconds",
        "What commands of this node's clients took until they were committed and applied.",
        lambda seen: seen.node.command_seconds,
    ),
    Metric(
        GAUGE,
        "kvraft_commands_waiting",
        "Commands of this node's clients that are not answered.",
        lambda seen: seen.node.replica.proposals.in_flight,
    ),
    Metric(
        GAUGE,
        "kvraft_watches",
        "Ranges that are watched at this node.",
        lambda seen: seen.node.watches.share.taken,
    ),
    Metric(
        GAUGE,
        "kvraft_receivers",
        "Devices to which this node delivers; only the leader does.",
        lambda seen: seen.node.deliveries.share.taken,
    ),
    Metric(
        GAUGE,
        "kvraft_views",
        "Calls that read a moment of the state: exports, backups, counts. They keep space from being reused.",
        lambda seen: seen.node.views.share.taken,
    ),
    # --- the loop ---
    Metric(
        HISTOGRAM,
        "kvraft_loop_lag_seconds",
        "How late the event loop came to what was due; it delays every call.",
        lambda seen: seen.subject.pulse.lag_seconds,
    ),
    Metric(
        HISTOGRAM,
        "kvraft_turn_seconds",
        "What turns of the replica took, in which nothing else runs.",
        lambda seen: seen.node.turn_seconds,
    ),
    Metric(
        HISTOGRAM,
        "kvraft_gc_pause_seconds",
        "What collections of garbage took.",
        lambda seen: seen.subject.pulse.pause_seconds,
    ),
    # --- the disk ---
    Metric(
        HISTOGRAM,
        "kvraft_log_write_seconds",
        "What a write of the log took until it was durable. Every write of a client waits for one, on a "
        "majority of the nodes.",
        lambda seen: seen.subject.disk.log_seconds,
    ),
    Metric(
        HISTOGRAM,
        "kvraft_state_flush_seconds",
        "What it took to write a part of memory to the state's files.",
        lambda seen: seen.subject.disk.flush_seconds,
    ),
    Metric(GAUGE, "kvraft_log_bytes", "The log on disk.", lambda seen: seen.subject.log.size_bytes),
    Metric(
        GAUGE, "kvraft_state_bytes", "What is stored; quotas count it.", lambda seen: seen.status.state_bytes
    ),
    Metric(
        GAUGE,
        "kvraft_state_file_bytes",
        "The state's file. Its free pages are used again.",
        lambda seen: seen.status.state_file_bytes,
    ),
    Metric(
        GAUGE,
        "kvraft_state_memory_bytes",
        "Applied writes that are not yet in the state's files.",
        lambda seen: seen.status.memory_table_bytes,
    ),
    Metric(
        GAUGE,
        "kvraft_state_quota_bytes",
        "`state_quota_bytes`; 0: there is none.",
        lambda seen: seen.subject.config.state_quota_bytes,
    ),
    Metric(
        GAUGE,
        "kvraft_history_bytes",
        "Changes kept for watches that go on from the past.",
        lambda seen: seen.status.history_bytes,
    ),
    Metric(
        GAUGE,
        "kvraft_disk_free_bytes",
        "What is free on the disk of the data directory.",
        _disk_free,
    ),
    Metric(
        GAUGE,
        "kvraft_disk_reserve_bytes",
        "`disk_reserve_bytes`: with less free, writes that grow the state are refused.",
        lambda seen: seen.subject.config.disk_reserve_bytes,
    ),
    # --- what is stored, and what is wrong ---
    Metric(GAUGE, "kvraft_revision", "The revision of the state.", lambda seen: seen.node.revision),
    Metric(
        GAUGE,
        "kvraft_alarm",
        "1 for each alarm that this node raises now (operations.md), by kind and the member it is about.",
        lambda seen: {(name_of(alarm.kind), str(alarm.member_id)): 1 for alarm in seen.status.alarms},
        ("kind", "member"),
    ),
    Metric(
        GAUGE,
        "kvraft_backup_timestamp_seconds",
        "When the last backup that the cluster makes by itself had passed every step; 0: none has.",
        _backups(lambda backups: 0 if backups.done is None else backups.done.timestamp()),
    ),
    Metric(
        GAUGE,
        "kvraft_backup_interval_seconds",
        "`backup_interval_ms`: how often there is to be one.",
        _backups(lambda backups: backups.interval.total_seconds()),
    ),
    Metric(
        COUNTER,
        "kvraft_backup_failures_total",
        "What this node could not do for backups and the list of erased users. It is tried again.",
        _backups(lambda backups: backups.failures),
    ),
    Metric(
        GAUGE,
        "kvraft_certificate_end_timestamp_seconds",
        "When the certificate of a port ends, if it has one.",
        _certificates(lambda leaf: leaf.not_valid_after_utc),
        ("link",),
    ),
    Metric(
        GAUGE,
        "kvraft_certificate_start_timestamp_seconds",
        "Start of the validity period of the port's TLS certificate, in Unix time.",
        _certificates(lambda leaf: leaf.not_valid_before_utc),
        ("link",),
    ),
)

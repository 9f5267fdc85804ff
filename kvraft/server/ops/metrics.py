"""The table of metrics: a new one is a new row here, and docs/reference/metrics.md follows (`make docs`).

A row is read in the node's loop, at each scrape, from numbers that are there anyway. No label has a value for
each user, queue or key: there are millions of them.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from itertools import islice
from platform import python_version
from typing import TYPE_CHECKING

from kvraft.config.settings import ServerConfig
from kvraft.machine.users.changes import backlog, subscriptions
from kvraft.machine.users.core import channel_rows, timers
from kvraft.machine.users.media import media_rows
from kvraft.machine.users.queues import push_feed
from kvraft.metrics.table import Kind, Labelled, Metric, Value
from kvraft.node.disk_threads import ThreadedDisk
from kvraft.node.node import Node
from kvraft.node.replica.alarms import name_of
from kvraft.rpc.admission.calls import Calls
from kvraft.rpc.auth.auth_alarms import AuthAlarms
from kvraft.rpc.auth.authentication import Authority
from kvraft.rpc.users.media.media_keeper import MediaKeeper
from kvraft.server.ops.cell_metrics import CELL_METRICS
from kvraft.server.ops.loop_lag import LoopLag
from kvraft.server.tls import NodeTls
from kvraft.storage.interfaces import LogStorage
from kvraft.v1 import cluster_pb2
from kvraft.version import __version__

if TYPE_CHECKING:
    from datetime import datetime

    from cryptography.x509 import Certificate

    from kvraft.backup_writer.archiver import Archiver
    from kvraft.backup_writer.scheduled_backups import ScheduledBackups

PUSH_ENTRIES_COUNTED_MAX = 1_000
"""Bounds the scan of the push feed, which blocks the node's event loop."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Subject:
    """A node that runs, and its parts that count something."""

    config: ServerConfig
    node: Node
    calls: Calls
    authority: Authority
    auth_alarms: AuthAlarms
    disk: ThreadedDisk
    log: LogStorage
    tls: NodeTls
    pulse: LoopLag
    backups: ScheduledBackups | None
    archiver: Archiver | None
    media: MediaKeeper


@dataclass(frozen=True, slots=True)
class NodeSample:
    """A node at one moment."""

    subject: Subject
    status: cluster_pb2.StatusResponse

    @property
    def cluster_name(self) -> str:
        """The configured name, which `status` does not include."""
        return self.subject.config.cluster_name

    @property
    def node(self) -> Node:
        """The node."""
        return self.subject.node


def _of_leader(value_of: Callable[[Iterable[cluster_pb2.Member]], float]) -> Callable[[NodeSample], Labelled]:
    """Reads something of all members together; only a leader knows it."""
    return lambda seen: {(): value_of(seen.status.members)} if seen.node.leads else {}


def _active_voters(seen: NodeSample) -> Labelled:
    status = seen.status
    stalled = {
        alarm.member_id for alarm in status.alarms if alarm.kind == cluster_pb2.ALARM_KIND_DISK_STALLED
    }
    voters = {member.id for member in status.members if member.active and not member.learner}
    return {(): len(voters - stalled)} if seen.node.leads else {}


def _members(value_of: Callable[[cluster_pb2.Member], float]) -> Callable[[NodeSample], Labelled]:
    """Reads something of every member; only a leader knows it."""
    return lambda seen: {
        (str(member.id),): value_of(member) for member in (seen.status.members if seen.node.leads else ())
    }


def _has_lease(seen: NodeSample) -> bool:
    raft = seen.node.replica.raft
    return raft.lease_reads and raft.has_lease(seen.node.boot_ms())


def _calls_ended(seen: NodeSample) -> Labelled:
    return {
        (method, outcome): count
        for method, meter in seen.subject.calls.meters.calls.items()
        for outcome, count in meter.ended.items()
    }


def _calls_open(seen: NodeSample) -> Labelled:
    meters = seen.subject.calls.meters.calls.items()
    return {(method,): meter.in_flight for method, meter in meters if meter.in_flight or meter.ended}


def _call_seconds(seen: NodeSample) -> Labelled:
    meters = seen.subject.calls.meters.calls.items()
    return {(method,): meter.seconds for method, meter in meters if any(meter.seconds.counts)}


def _disk_free(seen: NodeSample) -> Value | Labelled:
    room = seen.node.replica.maintenance.room
    return {} if room is None else room.space.free_bytes


def _token_expiry(seen: NodeSample) -> Value | Labelled:
    expiry_ms = seen.subject.auth_alarms.next_expiry_ms()
    return {} if expiry_ms is None else expiry_ms / 1_000


def _push_entries(seen: NodeSample) -> Value:
    return sum(1 for _ in islice(push_feed.ready(seen.node.state), PUSH_ENTRIES_COUNTED_MAX))


def _push_age(seen: NodeSample) -> Value:
    oldest = next(push_feed.ready(seen.node.state), None)
    return _seconds_since(seen, None if oldest is None else oldest[0])


def _pending_posts(seen: NodeSample) -> Value:
    state = seen.node.state
    return sum(channel_rows.find(state, each).count for each in channel_rows.busy(state))


def _subscriptions(value_of: Callable[[backlog.Backlog, int], float]) -> Callable[[NodeSample], Labelled]:
    """Reads something of every subscription's backlog, given the replicated time."""
    return lambda seen: {
        (each.name,): value_of(backlog.of(backlog.first_rows(seen.node.state, each.id)), seen.node.time_ms())
        for each in subscriptions.of(seen.node.state)
    }


def _seconds_since(seen: NodeSample, time_ms: int | None) -> Value:
    """Returns the replicated time that has passed since then; 0 for a future time or none."""
    return 0 if time_ms is None else max(0, seen.node.time_ms() - time_ms) / 1000


def _backups(
    read: Callable[[ScheduledBackups], Value | Labelled],
) -> Callable[[NodeSample], Value | Labelled]:
    """Reads a metric of scheduled backups, if they are configured."""

    return lambda seen: {} if seen.subject.backups is None else read(seen.subject.backups)


def _archive_lag_s(seen: NodeSample) -> Value | Labelled:
    archiver = seen.subject.archiver
    return {} if archiver is None or (lag_s := archiver.lag_s) is None else lag_s


def _last_backup_s(backups: ScheduledBackups) -> Value | Labelled:
    if not backups.makes_backups:
        return {}
    return 0 if backups.done is None else backups.done.timestamp()


def _certificates(read: Callable[[Certificate], datetime]) -> Callable[[NodeSample], Labelled]:
    """Reads a timestamp from the certificate of each port that uses TLS."""

    def value(seen: NodeSample) -> Labelled:
        found: dict[tuple[str, ...], Value] = {}
        for link, port in seen.subject.tls.ports():
            from kvraft.tls.validation import certificates_in

            for leaf in certificates_in(port.certificate)[:1]:
                found[link,] = read(leaf).timestamp()
        return found

    return value


GAUGE, COUNTER, HISTOGRAM = Kind
METRICS: tuple[Metric[NodeSample], ...] = (
    Metric(
        GAUGE,
        "kvraft_build_info",
        "Version information; always 1.",
        lambda seen: {(__version__, python_version(), str(seen.status.feature_level)): 1},
        ("version", "python", "feature_level"),
    ),
    # --- consensus ---
    Metric(GAUGE, "kvraft_raft_is_leader", "1 if this node is the leader.", lambda seen: seen.node.leads),
    Metric(
        GAUGE,
        "kvraft_raft_has_leader",
        "1 if this node has a leader. Without one it serves only stale reads.",
        lambda seen: seen.node.leader_id is not None,
    ),
    Metric(
        GAUGE,
        "kvraft_raft_has_lease",
        "1 if this node is the leader and holds the lease of `lease_reads`.",
        _has_lease,
    ),
    Metric(
        GAUGE,
        "kvraft_raft_term",
        "Current Raft term. Use `changes()` to count elections.",
        lambda seen: seen.node.term,
    ),
    Metric(
        GAUGE,
        "kvraft_raft_commit_index",
        "Highest log index that this node knows to be committed.",
        lambda seen: seen.status.commit_index,
    ),
    Metric(
        GAUGE,
        "kvraft_raft_applied_index",
        "Highest log index applied to the state machine.",
        lambda seen: seen.status.applied_index,
    ),
    Metric(
        GAUGE,
        "kvraft_raft_voters",
        "Number of voting members; reported by the leader.",
        _of_leader(lambda members: sum(not member.learner for member in members)),
    ),
    Metric(
        GAUGE,
        "kvraft_raft_active_voters",
        "Voting members in contact with the leader whose disks are not stalled. Quorum requires a majority.",
        _active_voters,
    ),
    Metric(
        GAUGE,
        "kvraft_raft_member_active",
        "1 if the member is in contact with the leader.",
        _members(lambda member: member.active),
        ("member",),
    ),
    Metric(
        GAUGE,
        "kvraft_raft_member_match_index",
        "Highest log index durable on the member; reported by the leader.",
        _members(lambda member: member.match_index),
        ("member",),
    ),
    # --- calls ---
    Metric(
        COUNTER,
        "kvraft_calls_total",
        "Completed RPCs by method and reason (errors.md). `OK` is success and `CANCELLED` is client "
        "cancellation. A Pipeline batch counts as `Pipeline.writes` or `Pipeline.reads`.",
        _calls_ended,
        ("method", "reason"),
    ),
    Metric(
        GAUGE,
        "kvraft_calls_open",
        "RPCs in flight, including streams.",
        _calls_open,
        ("method",),
    ),
    Metric(
        HISTOGRAM,
        "kvraft_call_seconds",
        "Server-side latency of unary RPCs and Pipeline batches.",
        _call_seconds,
        ("method",),
    ),
    Metric(
        COUNTER,
        "kvraft_operations_total",
        "Requested operations by API name, whether sent individually or batched.",
        lambda seen: {(name,): count for name, count in seen.subject.calls.meters.operations.items()},
        ("operation",),
    ),
    Metric(
        HISTOGRAM,
        "kvraft_pipeline_batch_commands",
        "Commands per Pipeline batch.",
        lambda seen: seen.subject.calls.meters.batch_commands,
    ),
    Metric(
        HISTOGRAM,
        "kvraft_command_seconds",
        "Latency from accepting a command on this node to applying it.",
        lambda seen: seen.node.command_seconds,
    ),
    Metric(
        GAUGE,
        "kvraft_commands_waiting",
        "Commands accepted by this node that await a response.",
        lambda seen: seen.node.replica.proposals.in_flight,
    ),
    Metric(
        COUNTER,
        "kvraft_overload_refusals_total",
        "Writes that this node refused with `OVERLOADED`, for their `deadline` or a bound on `memory`, or "
        "that a library dropped from its queue. A refused batch counts as one.",
        lambda seen: {(cause.value,): count for cause, count in seen.node.overload.refusals.items()},
        ("cause",),
    ),
    Metric(
        GAUGE,
        "kvraft_watches",
        "Key ranges watched on this node.",
        lambda seen: seen.node.watches.limit.taken,
    ),
    Metric(
        GAUGE,
        "kvraft_receivers",
        "Devices attached for message delivery; nonzero only on the leader.",
        lambda seen: seen.node.deliveries.limit.taken,
    ),
    Metric(
        GAUGE,
        "kvraft_views",
        "Open read snapshots (exports, backups, counts). They keep the old values of changed rows.",
        lambda seen: seen.node.views.limit.taken,
    ),
    # --- the loop ---
    Metric(
        HISTOGRAM,
        "kvraft_loop_lag_seconds",
        "Event loop scheduling delay, which adds to the latency of every request.",
        lambda seen: seen.subject.pulse.lag_seconds,
    ),
    Metric(
        HISTOGRAM,
        "kvraft_turn_seconds",
        "Duration of replica steps, each of which blocks the event loop.",
        lambda seen: seen.node.turn_seconds,
    ),
    Metric(
        COUNTER,
        "kvraft_turns_total",
        "Replica steps by kind. A `short` one handles only requests, Raft messages and log writes; a "
        "`general` one also runs timers and maintenance.",
        lambda seen: {
            ("short",): seen.node.replica.short_turns,
            ("general",): seen.node.replica.general_turns,
        },
        ("kind",),
    ),
    Metric(
        HISTOGRAM,
        "kvraft_gc_pause_seconds",
        "Duration of garbage collection pauses.",
        lambda seen: seen.subject.pulse.pause_seconds,
    ),
    # --- the disk ---
    Metric(
        HISTOGRAM,
        "kvraft_log_write_seconds",
        "Latency of durable log writes. Every client write waits for one on a majority of nodes.",
        lambda seen: seen.subject.disk.log_seconds,
    ),
    Metric(
        HISTOGRAM,
        "kvraft_state_flush_seconds",
        "Duration of flushes from the memory table to the state file.",
        lambda seen: seen.subject.disk.flush_seconds,
    ),
    Metric(
        GAUGE, "kvraft_log_bytes", "Size of the Raft log on disk.", lambda seen: seen.subject.log.size_bytes
    ),
    Metric(
        GAUGE,
        "kvraft_state_bytes",
        "Size of the stored data, as counted against the quota.",
        lambda seen: seen.status.state_bytes,
    ),
    Metric(
        GAUGE,
        "kvraft_state_file_bytes",
        "Size of the state file, including reusable free pages.",
        lambda seen: seen.status.state_file_bytes,
    ),
    Metric(
        GAUGE,
        "kvraft_state_scan_age_seconds",
        "Age of the last scan that found no damage in the state. Before the first, it counts from the node's "
        "first start.",
        lambda seen: max(0, time.time() - seen.node.scans.verified_s),
    ),
    Metric(
        GAUGE,
        "kvraft_state_scan_interval_seconds",
        "The `scan_interval_ms` setting, in seconds.",
        lambda seen: seen.subject.config.scan_interval_ms / 1_000,
    ),
    Metric(
        GAUGE,
        "kvraft_state_data_bytes",
        "Size of the stored keys and values by kind of data, without page overhead.",
        lambda seen: {(kind,): size_bytes for kind, size_bytes in seen.status.bytes_by_kind.items()},
        ("kind",),
    ),
    Metric(
        GAUGE,
        "kvraft_state_memory_bytes",
        "Applied writes not yet flushed to the state file.",
        lambda seen: seen.status.memory_table_bytes,
    ),
    Metric(
        GAUGE,
        "kvraft_state_quota_bytes",
        "The `state_quota_bytes` setting; 0 means no quota.",
        lambda seen: seen.subject.config.state_quota_bytes,
    ),
    Metric(
        GAUGE,
        "kvraft_history_bytes",
        "Size of the change history retained for watches.",
        lambda seen: seen.status.history_bytes,
    ),
    Metric(
        GAUGE,
        "kvraft_disk_free_bytes",
        "Free space on the file system of the data directory.",
        _disk_free,
    ),
    Metric(
        GAUGE,
        "kvraft_disk_reserve_bytes",
        "The `disk_reserve_bytes` setting. Below it, writes that grow the state are rejected.",
        lambda seen: seen.subject.config.disk_reserve_bytes,
    ),
    # --- media ---
    Metric(
        GAUGE,
        "kvraft_media_files",
        "Media files and unfinished uploads in the cluster.",
        lambda seen: media_rows.usage(seen.node.state, media_rows.TOTAL).files,
    ),
    Metric(
        GAUGE,
        "kvraft_media_bytes",
        "Total size of the cluster's media files and unfinished uploads.",
        lambda seen: media_rows.usage(seen.node.state, media_rows.TOTAL).size_bytes,
    ),
    Metric(
        GAUGE,
        "kvraft_media_garbage_files",
        "Deleted media files that may still be in the media store, counted up to 1,000.",
        lambda seen: len(list(islice(media_rows.garbage(seen.node.state), 1_000))),
    ),
    Metric(
        COUNTER,
        "kvraft_media_transferred_bytes_total",
        "Content of verified uploads and of downloads on this node, by direction.",
        lambda seen: {
            (each,): seen.subject.media.counts[f"{each}ed_bytes"] for each in ("upload", "download")
        },
        ("direction",),
    ),
    Metric(
        COUNTER,
        "kvraft_media_deleted_files_total",
        "Media files that this node has removed from the media store.",
        lambda seen: seen.subject.media.counts["deleted_files"],
    ),
    Metric(
        GAUGE,
        "kvraft_media_undeletable_files",
        "Deleted media files that this node has failed to remove from the media store, and keeps retrying.",
        lambda seen: len(seen.subject.media.undeletable),
    ),
    Metric(
        COUNTER,
        "kvraft_media_store_errors_total",
        "Failures of the media store on this node: unreachable, misconfigured or missing content.",
        lambda seen: seen.subject.media.counts["store_errors"],
    ),
    *CELL_METRICS,
    # --- what is stored, and what is wrong ---
    Metric(GAUGE, "kvraft_revision", "Current revision of the state.", lambda seen: seen.node.revision),
    Metric(
        COUNTER,
        "kvraft_queue_dropped_total",
        "Accepted messages and events that a queue had no space for. Every node of a cell counts them.",
        lambda seen: seen.node.replica.applying.dropped,
    ),
    Metric(
        COUNTER,
        "kvraft_history_evicted_total",
        "History entries that were deleted to stay within a quota. Every node of a cell counts them.",
        lambda seen: seen.node.replica.applying.evicted,
    ),
    Metric(
        GAUGE,
        "kvraft_push_ready_entries",
        f"Push feed entries that wait for a worker, counted up to {PUSH_ENTRIES_COUNTED_MAX:,}. Leased and "
        "delayed entries are excluded.",
        _push_entries,
    ),
    Metric(
        GAUGE,
        "kvraft_push_oldest_ready_seconds",
        "Time for which the oldest push feed entry has waited for a worker; 0 if none is waiting.",
        _push_age,
    ),
    Metric(
        GAUGE,
        "kvraft_channel_pending_posts",
        "Posts and other changes of this cell's channels that have not reached all members.",
        _pending_posts,
    ),
    Metric(
        GAUGE,
        "kvraft_change_feed_backlog_events",
        "Unacknowledged events of a subscription in this cell.",
        _subscriptions(lambda found, _: found.events),
        ("subscription",),
    ),
    Metric(
        GAUGE,
        "kvraft_change_feed_backlog_bytes",
        "Their size in bytes, which the subscription's `max_bytes` limits.",
        _subscriptions(lambda found, _: found.size_bytes),
        ("subscription",),
    ),
    Metric(
        GAUGE,
        "kvraft_change_feed_lag_seconds",
        "Age of a subscription's oldest unacknowledged event or gap in this cell; 0 if there is none.",
        _subscriptions(lambda found, time_ms: found.lag_ms(time_ms) / 1000),
        ("subscription",),
    ),
    Metric(
        COUNTER,
        "kvraft_change_feed_dropped_events_total",
        "Events of a subscription that this cell has dropped. Workers receive a gap instead.",
        _subscriptions(lambda found, _: found.dropped),
        ("subscription",),
    ),
    Metric(
        GAUGE,
        "kvraft_timers_overdue_seconds",
        "Delay of the oldest overdue timer, such as a push lease or history retention; 0 if none is overdue.",
        lambda seen: _seconds_since(seen, timers.first_due_ms(seen.node.state, seen.node.time_ms())),
    ),
    Metric(
        GAUGE,
        "kvraft_alarm",
        "1 for each active alarm on this node (monitoring.md), by kind and affected member (0: the cluster).",
        lambda seen: {
            (name_of(alarm.kind), str(alarm.member_id)): 1
            for alarm in (*seen.status.alarms, *seen.status.advisory_alarms)
        },
        ("kind", "member"),
    ),
    Metric(
        GAUGE,
        "kvraft_auth_enabled",
        "1 if auth is enabled.",
        lambda seen: int(seen.subject.authority.is_enabled),
    ),
    Metric(
        GAUGE,
        "kvraft_token_expiry_timestamp_seconds",
        "Unix time at which the next valid token of a principal expires. Absent if there is none.",
        _token_expiry,
    ),
    Metric(
        COUNTER,
        "kvraft_jwks_refresh_failures_total",
        "Failed attempts to refresh an issuer's keys from its JWKS URL. They are retried every 10 s.",
        lambda seen: {(name,): count for name, count in seen.subject.authority.refresher.failures.items()},
        ("issuer",),
    ),
    Metric(
        GAUGE,
        "kvraft_backup_timestamp_seconds",
        "Unix time of the last successful scheduled backup; 0 if there is none. Only in cell 0.",
        _backups(_last_backup_s),
    ),
    Metric(
        GAUGE,
        "kvraft_backup_partial_timestamp_seconds",
        "Unix time of the newest partial backup in the node's backup directory; 0 if there is none.",
        _backups(lambda backups: 0 if backups.partial.latest is None else backups.partial.latest.timestamp()),
    ),
    Metric(
        GAUGE,
        "kvraft_backup_interval_seconds",
        "The `backup_interval_ms` setting, in seconds.",
        _backups(lambda backups: backups.interval.total_seconds()),
    ),
    Metric(
        COUNTER,
        "kvraft_backup_failures_total",
        "Failed attempts to write a scheduled backup or the erasure list. They are retried.",
        _backups(lambda backups: backups.failures),
    ),
    Metric(
        GAUGE,
        "kvraft_backup_archive_lag_seconds",
        "Age of the newest time to which the log archive can restore this cell. Only on the leader, and at "
        "most the time for which it has led.",
        _archive_lag_s,
    ),
    Metric(
        GAUGE,
        "kvraft_certificate_end_timestamp_seconds",
        "Expiry of the port's TLS certificate, in Unix time.",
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

"""The node's timeouts and limits. Times are in milliseconds, and sizes in bytes."""

from __future__ import annotations

from dataclasses import dataclass, replace

from kvraft.machine import features
from kvraft.node.protocols import levels
from kvraft.raft.configuration import Build
from kvraft.storage.interfaces import HistoryLimits

AMPLE_MEMORY_BYTES = 2 << 30
"""Enough for the largest flush, also during a rewrite, which writes to two files."""


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeSettings:
    """The settings of one replica."""

    admission_timeout_ms: int = 2_000
    """How long a request may wait to be sent to a leader."""
    leaderless_timeout_ms: int = 600
    """Requests fail after this long without a leader. A leader counts a follower as down after as long."""
    outcome_timeout_ms: int = 10_000
    """The timeout after which a proposed write fails with an unknown outcome."""
    read_retry_ms: int = 500
    """The timeout after which a request for a read index is repeated."""
    revision_timeout_ms: int = 10_000
    """How long a read may wait for its `min_revision` or its read index to be applied."""
    waiting_commands_max: int = 100_000
    waiting_bytes_max: int = 64 << 20
    """The limits on accepted commands that have no outcome yet."""
    batch_bytes_max: int = 1 << 20
    """The limit on the commands of one log entry. A single larger command is still proposed, alone."""
    window_ms: int = 150
    """How long this node's proposed commands may take to apply (`kvraft.node.writes.window`)."""
    backlog_ms: int = 8_000
    """How long the cluster's own commands may wait for room in that window. A client's waits until its
    deadline, but after half of this, connections get equal shares."""
    queue_timeout_ms: int = 8_000
    """How long a client's command without a deadline may wait there; 0: without a limit."""
    turn_work_max: int = 3_000
    """The work that one turn may apply (`kvraft.machine.work`), about 10 ms. The last command may exceed
    it."""
    apply_interval_ms: int = 20
    """How long a follower without clients collects entries before it applies them (`follower_batches`)."""
    flush_interval_ms: int = 2_000
    flush_bytes: int = 16 << 20
    """The memory table is flushed when it is this old or this large."""
    flush_replay_ms: int = 0
    """If set, a table that is old enough waits until applying its entries has taken this long."""
    memory_bytes_max: int = 128 << 20
    """Above this size of the unflushed rows, committed entries wait for a flush."""
    erasure_delay_ms: int | None = None
    """How long after an erasure the files are rewritten; None: as the time budget allows (`erasures`)."""
    erasure_deadline_ms: int = 604_800_000
    """By when an erasure must have left the files, even if that exceeds the budget."""
    log_retained_bytes: int = 256 << 20
    """The log kept beyond what recovery needs, so that a follower that was down needs no snapshot."""
    history_revisions_max: int = 100_000
    history_bytes_max: int = 256 << 20
    history_age_ms_max: int = 3_600_000
    """The limits on the watch history. The first that is reached applies."""
    digest_interval_ms: int = 1_000
    """How often the leader asks all members for the digest of their state, at one index."""
    digests_kept: int = 16_384
    """The number of recent entries whose digest a node keeps for the divergence check."""
    build: Build = levels.OWN
    """This node's version and feature levels. Only tests override it."""
    expiry_level: int = features.SERVED
    """The feature level from which a leader runs the timers. Only the simulator lowers it."""

    def within_memory(self, limit_bytes: int) -> NodeSettings:
        """Returns the settings for a machine or a container with this much memory.

        LMDB keeps the pages that a flush changes in memory, up to 512 MiB. In a large state, most rows change
        a page of their own, so these pages take about 16 times the table, and twice that during a rewrite:
        here, at most half of the limit."""
        if limit_bytes >= AMPLE_MEMORY_BYTES:
            return self
        unflushed_bytes = limit_bytes // 64
        return replace(
            self, memory_bytes_max=unflushed_bytes, flush_bytes=min(self.flush_bytes, unflushed_bytes // 2)
        )

    @property
    def table_bytes_max(self) -> int:
        """The size at which the memory table is flushed. The rest of the memory serves during the flush."""
        return self.memory_bytes_max // 4 if self.flush_replay_ms else self.flush_bytes

    @property
    def history_limits(self) -> HistoryLimits:
        return HistoryLimits(
            revisions_max=self.history_revisions_max,
            bytes_max=self.history_bytes_max,
            age_ms_max=self.history_age_ms_max,
        )

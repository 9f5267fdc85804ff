"""The algorithm's timeouts and limits. Times are in milliseconds, and sizes in bytes."""

from __future__ import annotations

from dataclasses import dataclass

SLOW_FACTOR = 4
"""A commit or an election takes up to this many disk writes. A disk is slower than another if one write takes
as long."""


@dataclass(frozen=True, kw_only=True)
class Settings:
    """The settings of one node. The defaults suit a cluster in one region."""

    election_timeout_ms: int = 600
    """T: a follower campaigns after T to 2T without a leader (5.2); a leader that hears no
    majority for T steps down (dissertation 6.2)."""
    heartbeat_interval_ms: int = 150
    thrift_ms: int = 10
    """How long a busy leader may defer messages to followers outside the fastest majority; 0 disables it."""
    lease_reads: bool = False
    """Whether this node makes promises as a follower, and relies on them as the leader (`lease`)."""
    lease_level: int = 0
    """The feature level from which it makes promises."""
    append_bytes_max: int = 128 << 10
    """The limit on the entries of one AppendEntries. A single larger entry is still sent, alone. Heartbeats
    queue behind the message, so it must cross a slow link within the election timeout."""
    inflight_messages_max: int = 64
    inflight_bytes_max: int = 8 << 20
    """The window: the limits on one follower's unacknowledged AppendEntries."""
    uncommitted_bytes_max: int = 64 << 20
    """Proposals past this are refused."""
    committed_bytes_max: int = 4 << 20
    """The limit on the entries of one `Ready.committed`."""
    pending_reads_max: int = 100_000
    snapshot_retry_ms: int = 1_000
    """The backoff after a failed snapshot transfer."""
    log_cache_bytes: int = 32 << 20
    """Recent entries kept in memory for replication."""

    @property
    def vote_timeout_ms(self) -> int:
        """The deadline of a RequestVote RPC. A candidate repeats an unanswered one within this time."""
        return 2 * self.election_timeout_ms

    def __post_init__(self) -> None:
        if not 0 < 2 * self.heartbeat_interval_ms <= self.election_timeout_ms:
            raise ValueError("the election timeout must be at least two heartbeat intervals")

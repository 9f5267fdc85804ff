"""The basic types of figure 2: IDs, terms, indexes, entries and the persistent state."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from enum import Enum, IntEnum
from typing import NewType

from kvraft.raft.configuration import Configuration, NodeId

__all__ = [
    "INDEX_MAX",
    "TERM_MAX",
    "Entry",
    "EntryKind",
    "HardState",
    "Index",
    "NodeId",
    "SnapshotMetadata",
    "Standing",
    "Term",
]

Term = NewType("Term", int)
"""A term, "logical clock" of the paper (5.1). 0 before the first election."""

Index = NewType("Index", int)
"""A position in the log. The first entry has index 1; 0 is "before the log"."""

TERM_MAX = Term(1 << 62)
"""The highest valid term. Elections never reach it, and arithmetic on it cannot overflow 64 bits."""

INDEX_MAX = Index(1 << 62)
"""The highest valid log index."""


class EntryKind(Enum):
    """The type of an entry. The values are a disk format."""

    NOOP = 1
    """The empty entry a new leader commits first (paper section 8)."""
    COMMAND = 2
    """Opaque to the algorithm."""
    CONFIGURATION = 3
    """An encoded `Configuration`, which takes effect when it is appended (dissertation 4.1)."""

    __hash__ = object.__hash__  # an enum's own is slow, and encoding looks up the kind of each entry


@dataclass(frozen=True)
class Entry:
    """A log entry: "each entry contains command for state machine, and term when entry was received by leader
    (first index is 1)". Its index and term identify it and all earlier entries (Log Matching)."""

    index: Index
    term: Term
    kind: EntryKind
    data: bytes

    @property
    def size_bytes(self) -> int:
        """The size that counts against byte limits: the data and a fixed overhead."""
        return len(self.data) + 32


def total_bytes(entries: Iterable[Entry]) -> int:
    """Returns the sum of `Entry.size_bytes`."""
    size_bytes = 0
    for entry in entries:
        size_bytes += entry.size_bytes
    return size_bytes


class Fullness(IntEnum):
    """A node's free disk space. The algorithm only carries it to the leader."""

    ROOMY = 0
    LOW = 1
    """Space will run out soon, which raises an alarm."""
    FULL = 2
    """Only the reserve is left, so the state must not grow."""
    SPENT = 3
    """Something other than the state has used up the reserve too."""
    STALLED = 4
    """The log cannot be written, so the node acknowledges no entries."""


class Fault(IntEnum):
    """Why a node that runs makes no progress. Followers report it to the leader with these numbers."""

    DISK_STALLED = 1
    NO_LEADER = 2
    LEADER_UNREACHABLE = 3
    """It receives heartbeats, but no responses to its own requests."""
    BEHIND = 4


class Standing(Enum):
    """Whether a node's state machine can be trusted, independently of its role."""

    MEMBER = "member"
    """No restrictions."""
    DIVERGED = "diverged"
    """The state does not match the log, which is correct. The node replicates and votes, so the quorum is
    unaffected, but is fenced until it has installed a snapshot (`fenced`)."""
    DAMAGED = "damaged"
    """Like DIVERGED, but the state's own files record it, so the log does not store it."""
    SUSPENDED = "suspended"
    """Like DAMAGED, but it can end without a snapshot."""


@dataclass(frozen=True)
class HardState:
    """ "Persistent state on all servers (updated on stable storage before responding to RPCs)", without the
    log."""

    term: Term
    """latest term server has seen (initialized to 0 on first boot, increases monotonically)"""
    voted_for: NodeId | None
    """candidateId that received vote in current term (or None)"""
    standing: Standing = Standing.MEMBER
    promise_ms: int = 0
    """An upper bound on the remaining time of every promise that this node has made (`lease`)."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SnapshotMetadata:
    """A snapshot's last included index and term (figure 13), and the configuration at that index. It covers
    only committed entries."""

    index: Index
    term: Term
    configuration: Configuration

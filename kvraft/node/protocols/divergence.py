"""Divergence check: nodes that have applied the same entries must hold the same rows.

The leader asks every member for its state digest at one index. The digest of a majority of the voters is
taken as correct. A member with another one, possibly the leader, is notified and fenced (`Replica`), and must
be reseeded. Without a majority, as when two of two disagree, only the alarm is raised. The check is always
on, so that it cannot be off when it is needed.
"""

from __future__ import annotations

from collections import Counter, deque
from dataclasses import dataclass

from kvraft.node.protocols.mismatches import NOT_SCANNED, Ruling, ScanResult
from kvraft.raft.configuration import Configuration
from kvraft.raft.types import Index, NodeId


@dataclass(frozen=True, slots=True)
class DigestQuestion:
    """The leader's request for a member's digest as of this index."""

    index: Index
    ruling: Ruling | None = None
    """A leader of 0.9.0 may omit it."""


@dataclass(frozen=True, slots=True)
class DigestAnswer:
    """A member's response to a `DigestQuestion`."""

    index: Index
    digest: int
    scan: ScanResult = NOT_SCANNED


@dataclass(frozen=True, slots=True)
class DivergenceFound:
    """From the leader: a majority of the voters has this digest at this index, and the recipient differs."""

    index: Index
    digest: int


DigestMessage = DigestQuestion | DigestAnswer | DivergenceFound


class DigestComparison:
    """This node's recent digests and, on the leader, the current round of comparison and its findings."""

    __slots__ = ("_answers", "_digests", "_index", "_notified", "_order", "_size_max", "undecided", "wrong")

    def __init__(self, size_max: int) -> None:
        self._size_max = size_max
        self._digests: dict[Index, int] = {}
        self._order: deque[Index] = deque()
        self._index: Index | None = None
        self._answers: dict[NodeId, int] = {}
        self._notified: set[NodeId] = set()
        self.wrong: dict[NodeId, Index] = {}
        """The members that differ from a majority, with the last index at which they did."""
        self.undecided: dict[NodeId, Index] = {}
        """The members that differ from the leader while no majority agrees, with that index."""

    def remember(self, index: Index, digest: int) -> None:
        """Stores this node's digest as of `index`. A follower may be past an index when the leader asks for
        it."""
        self._digests[index] = digest
        self._order.append(index)
        if len(self._order) > self._size_max:
            self._digests.pop(self._order.popleft(), None)

    def at(self, index: Index) -> int | None:
        """Returns this node's digest as of an index, or None if it is not stored."""
        return self._digests.get(index)

    def begin_round(self, node: NodeId, index: Index, digest: int) -> None:
        """Starts a round with the leader's own digest."""
        self._index, self._answers, self._notified = index, {node: digest}, set()

    def compare(
        self, node: NodeId, answer: DigestAnswer, leader: NodeId, configuration: Configuration
    ) -> dict[NodeId, DivergenceFound]:
        """Records a digest. Returns the members to notify of divergence. Ignores earlier rounds."""
        if answer.index != self._index or node not in configuration.members:
            return {}
        for gone in (self.wrong.keys() | self.undecided.keys()) - set(configuration.members):
            self.wrong.pop(gone, None)
            self.undecided.pop(gone, None)
        self._answers[node] = answer.digest
        right = self._majority(configuration)
        if right is None:
            for other, digest in self._answers.items():
                _note(self.undecided, other, answer.index, differs=digest != self._answers[leader])
            return {}
        for other, digest in self._answers.items():
            self.undecided.pop(other, None)
            _note(self.wrong, other, answer.index, differs=digest != right)
        # Each member is notified once in a round, although every further response repeats the comparison.
        found = self._answers.keys() & self.wrong.keys() - self._notified
        self._notified |= found
        return {other: DivergenceFound(answer.index, right) for other in sorted(found)}

    def is_confirmed(self, leader: NodeId, configuration: Configuration) -> bool:
        """Returns whether a majority of the voters has the leader's digest in the current round."""
        return self._majority(configuration) == self._answers[leader]

    def outvoted_by(self, leader: NodeId, configuration: Configuration) -> NodeId | None:
        """Returns a voter of the largest group with equal digests, if that group is no majority but is larger
        than the leader's. Otherwise returns None."""
        votes = self._votes(configuration)
        if not votes or self._majority(configuration) is not None:
            return None
        digest, count = votes.most_common(1)[0]
        if count <= votes[self._answers[leader]]:
            return None
        return min(voter for voter in configuration.voters if self._answers.get(voter) == digest)

    def _majority(self, configuration: Configuration) -> int | None:
        """Returns the digest that a majority of the voters has reported."""
        votes = self._votes(configuration)
        digest, count = votes.most_common(1)[0] if votes else (0, 0)
        return digest if count >= configuration.quorum else None

    def _votes(self, configuration: Configuration) -> Counter[int]:
        """Counts the voters by reported digest. Learners are checked, but do not decide."""
        return Counter(self._answers[voter] for voter in configuration.voters if voter in self._answers)


def _note(where: dict[NodeId, Index], node: NodeId, index: Index, *, differs: bool) -> None:
    """Adds a member to a set of findings, or removes it if it agrees again."""
    if differs:
        where[node] = index
    else:
        where.pop(node, None)

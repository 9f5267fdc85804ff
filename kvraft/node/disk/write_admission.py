"""Admission of writes by the voters' free space.

Every member stores every commit, so the leader decides for all, from the fullness that followers report with
heartbeats. While any voter is full, writes that grow the state are rejected, to protect its reserve. Deletes,
acknowledgements and reads continue, and free space.

Rejecting writes cannot help a voter whose reserve is consumed by something else. It counts as down: growth is
accepted if a majority has space without it, and if it leads, it transfers leadership to a voter with space.
If no majority has space for its log, nothing can commit, and waiting callers receive an error.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Protocol

from kvraft.api import errors
from kvraft.api.errors import RequestError
from kvraft.node.core import Core
from kvraft.node.ports import Disk
from kvraft.node.writes.proposals import Proposals
from kvraft.raft.events import TransferLeadership
from kvraft.raft.types import Fullness, NodeId

_FULL, _STALLED = Fullness.FULL, Fullness.STALLED
"""Aliases, because every write checks them and an enum attribute is slow to look up."""


class WriteAdmissionReplica(Core, Protocol):
    """The parts of a replica that this module uses."""

    proposals: Proposals
    now_ms: int

    @property
    def has_memory(self) -> bool: ...


class WriteAdmission:
    """How full one replica is and, while it leads, the other voters."""

    __slots__ = ("_blocked_since_ms", "_disk", "_others", "_replica", "measured")

    def __init__(self, replica: WriteAdmissionReplica, disk: Disk) -> None:
        self._replica = replica
        self._disk = disk
        self.measured = Fullness.ROOMY
        """The fullness by the last measurement of disk space and quota."""
        self._others: dict[NodeId, Fullness] = {}
        self._blocked_since_ms: int | None = None
        """On the leader, since when nothing can be committed."""

    @property
    def own(self) -> Fullness:
        """This node's fullness. A failed write or flush overrides the periodic measurement. Without a flush,
        the node keeps working only until its memory limit is reached."""
        if self._disk.log_is_stalled:
            return _STALLED
        if self._replica.store.lacks_space:
            return Fullness.SPENT if self._replica.has_memory else _STALLED
        return self.measured

    def note_fullness(self, peer: NodeId, fullness: Fullness) -> None:
        """Records the fullness that a follower has reported."""
        self._others[peer] = fullness

    def forget_others(self) -> None:
        """Discards the followers' reports from an earlier term: this node does not lead."""
        self._others.clear()

    def voters(self) -> Mapping[NodeId, Fullness]:
        """Returns the fullness of the leader and of the voters that have responded recently. A voter that is
        down is omitted, so that its last report cannot block writes. So is a leader that is being removed,
        and the result may then be empty."""
        replica = self._replica
        heard_after_ms = replica.now_ms - replica.settings.leaderless_timeout_ms
        found = {
            peer: self._others[peer]
            for peer, progress in replica.raft.followers.items()
            if peer in self._others and progress.last_heard_ms > heard_after_ms
        }
        found[replica.node_id] = self.own
        return {voter: found[voter] for voter in replica.raft.configuration.voters if voter in found}

    def _fullest(self) -> Fullness:
        """Returns the worst of this node's fullness and of all reports, however old."""
        fullest = self.own
        for fullness in self._others.values():
            fullest = max(fullest, fullness)
        return fullest

    def full_voter(self) -> NodeId | None:
        """Returns the voter because of which the leader rejects growth, or None if growth is allowed."""
        if self._fullest() < _FULL:
            return None
        voters = self.voters()
        # Rejecting growth protects the reserve of a FULL voter. A fuller one has lost it and counts as down.
        spared = [voter for voter, fullness in voters.items() if fullness is Fullness.FULL]
        lost = [voter for voter, fullness in voters.items() if fullness > Fullness.FULL]
        if spared:
            return spared[0]
        if lost and not self._replica.raft.configuration.has_quorum(voters.keys() - set(lost)):
            return lost[0]
        return None

    @property
    def can_commit(self) -> bool:
        """Whether disk space permits commits. False only if a voter's log is stalled and the other responding
        voters are no majority."""
        if self._fullest() is not _STALLED:
            return True
        voters = self.voters()
        writing = {voter for voter, fullness in voters.items() if fullness is not _STALLED}
        return len(writing) == len(voters) or self._replica.raft.configuration.has_quorum(writing)

    def refusal(self) -> RequestError | None:
        """Returns the error for any write at this node, even a delete, or None if writes are accepted."""
        if self._fullest() is not _STALLED:
            return None
        if self._replica.leads and not self.can_commit:
            return errors.no_space_to_commit()
        return errors.no_space_for_log_here() if self.own is _STALLED else None

    @property
    def takes_writes(self) -> bool:
        """Whether this leader can both append and commit entries."""
        return self._fullest() is not _STALLED or (self.own is not _STALLED and self.can_commit)

    def tick(self) -> None:
        """On the leader: transfers leadership if its reserve is exhausted, and fails writes while nothing can
        be committed."""
        replica = self._replica
        if not replica.leads or self.can_commit:
            self._blocked_since_ms = None
            if replica.leads and self.own >= Fullness.SPENT:
                self._hand_over()
            return
        replica.proposals.fail_waiting(errors.no_space_to_commit())
        # Proposed commands get a grace period: they may still commit, and failing them leaves them in doubt.
        if self._blocked_since_ms is None:
            self._blocked_since_ms = replica.now_ms
        elif replica.now_ms - self._blocked_since_ms >= replica.settings.admission_timeout_ms:
            replica.proposals.give_up(
                "too few nodes have disk space for their log, so nothing can be committed"
            )

    def _hand_over(self) -> None:
        """Transfers leadership to the least full voter, unless its reserve is exhausted too."""
        able = [(fullness, voter) for voter, fullness in self.voters().items() if fullness < Fullness.SPENT]
        if able:
            _, heir = min(able)
            self._replica.enqueue(TransferLeadership(target=heir))

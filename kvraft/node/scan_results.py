"""The result of this node's scans and, on the leader, the members' (`kvraft.node.protocols.mismatches`)."""

from __future__ import annotations

from kvraft.node.core import Core
from kvraft.node.protocols.mismatches import (
    NOT_SCANNED,
    Ruling,
    ScanResult,
    Verdict,
    verdict_on,
)
from kvraft.raft.types import Index, NodeId


class ScanResults:
    """The scan results that one replica knows."""

    def __init__(self, replica: Core) -> None:
        self._replica = replica
        self.own = NOT_SCANNED
        self.ruling: Ruling | None = None
        """The leader's last instructions to this node."""
        self._is_ruling_shared = False
        """False while `ruling` is this leader's own, and the reports show no common cause."""
        self.reported: dict[NodeId, ScanResult] = {}
        """The followers' results, in the term that this node leads."""

    def note(self, index: Index, offset: int) -> None:
        """Records the result of reading the whole state. A mismatch keeps its first index, or the other
        voters' scans could always be too old."""
        self.own = ScanResult(self.own.index if offset and self.own.offset else index, offset)

    def note_ruling(self, ruling: Ruling | None) -> None:
        """Records the leader's instructions. A follower gets SERVE only if others have a mismatch too."""
        self.ruling = ruling
        self._is_ruling_shared = not self._replica.leads or self._has_common_cause

    @property
    def _has_common_cause(self) -> bool:
        """Whether a majority has this leader's mismatch, or every voter has one, as after a bug that changes
        it with each write. Otherwise they may have lost different rows, which the other states hold."""
        configuration = self._replica.raft.configuration
        equal = {peer for peer, each in self._of_members.items() if each.offset == self.own.offset}
        is_everywhere = self._affected.issuperset(configuration.voters)
        return is_everywhere or configuration.has_quorum({self._replica.node_id, *equal})

    @property
    def _affected(self) -> set[NodeId]:
        """This leader, and the members that have reported a mismatch."""
        return {self._replica.node_id, *(peer for peer, each in self._of_members.items() if each.offset)}

    @property
    def _of_members(self) -> dict[NodeId, ScanResult]:
        """The reported results, without those of nodes that have been removed since."""
        return {peer: each for peer, each in self.reported.items() if peer in self._replica.raft.followers}

    @property
    def is_scan_wanted(self) -> bool:
        """Whether the leader waits for a scan of this state, to judge another member's mismatch."""
        return (
            self.ruling is not None
            and not self.own.offset
            and self.own.index < min(self.ruling.scan_index, self._replica.store.applied.index)
        )

    @property
    def is_accepted(self) -> bool:
        """Whether this state has a mismatch, and is used nevertheless."""
        return bool(self.own.offset) and self.ruling is not None and self.ruling.verdict is Verdict.SERVE

    @property
    def is_shared(self) -> bool:
        """Whether other voters have a mismatch too. A rewrite then does not verify the digest, or no erasure
        could complete. A leader that serves only because the sound voters lag must not rewrite: that drops
        the log, without which they cannot catch up."""
        return self.is_accepted and self._is_ruling_shared

    @property
    def may_copy(self) -> bool:
        """Whether a copy of the state can succeed, as far as is known."""
        return not self.own.offset or self.is_shared

    @property
    def may_send_snapshot(self) -> bool:
        """Whether this leader's state may replace another, which could be the last sound one. With a
        mismatch, it may only if other members have one with the same cause."""
        if not self.own.offset:
            return True
        if any(not each.offset and each.index >= self.own.index for each in self._of_members.values()):
            return False  # that member is sound, although it may be too far behind to lead
        return self.is_accepted and len(self._affected) > 1 and self._has_common_cause

    def is_undecided(self, peer: NodeId) -> bool:
        """Returns whether a follower has a mismatch that this leader has not judged to be damage."""
        has_mismatch = self.reported.get(peer, NOT_SCANNED).offset != 0
        return has_mismatch and self.ruling_for(peer).verdict is not Verdict.FENCE

    def ruling_for(self, node_id: NodeId) -> Ruling:
        """Returns this leader's instructions to a member, which may be itself."""
        raft, leader = self._replica.raft, self._replica.node_id
        results = self._of_members
        able = {leader, *filter(raft.keeps_up, results)}
        results[leader] = self.own
        voters = {voter: results[voter] for voter in raft.configuration.voters if voter in results}
        return Ruling(
            verdict=verdict_on(results.get(node_id, NOT_SCANNED), voters, able, raft.configuration.quorum),
            scan_index=max((each.index for each in results.values() if each.offset), default=Index(0)),
        )

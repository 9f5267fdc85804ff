"""Fences a diverged or damaged node: it neither leads nor serves until its state is replaced.

The leader compares all members' digests at one index (`divergence`) and notifies those that differ from the
majority. They record it in their log, so the fence survives restarts until they are reseeded.

A node that finds damage in its state also stops applying and flushing, which could crash inside LMDB. It
keeps its log and its vote, and passes that log on if the sound voters lack entries (`kvraft.raft.fenced`).

A node whose rows only differ from its digest may be *suspended* instead: it is fenced, but keeps applying
entries, so that it can serve again if the other voters find a mismatch too (`mismatches`).
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Protocol

from kvraft.api import errors
from kvraft.api.errors import RequestError
from kvraft.node.core import Core
from kvraft.node.deliveries.delivery import DeliveryHub
from kvraft.node.ports import Peers
from kvraft.node.protocols.divergence import (
    DigestAnswer,
    DigestComparison,
    DigestMessage,
    DigestQuestion,
    DivergenceFound,
)
from kvraft.node.protocols.mismatches import NOT_SCANNED, Ruling, Verdict
from kvraft.node.scan_results import ScanResults
from kvraft.node.watches.watching import WatchHub
from kvraft.raft.events import StateDiverged, SuspensionEnded, TransferLeadership
from kvraft.raft.types import Index, NodeId, Standing, Term
from kvraft.storage.errors import DamagedStateError, DigestMismatchError
from kvraft.storage.interfaces import ReadableState


class FenceReplica(Core, Protocol):
    """The parts of a replica that this module uses."""

    watches: WatchHub
    deliveries: DeliveryHub
    is_amid_ready: bool

    @property
    def state(self) -> ReadableState: ...

    def stop_applying(self) -> None: ...

    def reject_clients(self, refusal: RequestError, why: str) -> None: ...


class Fence:
    """Whether one replica's state has diverged, and its part in the digest comparison."""

    def __init__(self, replica: FenceReplica, peers: Peers, now_ms: int) -> None:
        self._replica = replica
        self._peers = peers
        self.digests = DigestComparison(replica.settings.digests_kept)
        self.refusal: RequestError | None = None
        """The error for every request while this state has diverged, or None."""
        self.damage = ""
        """What was found, while this state is damaged."""
        self.on_damage: Callable[[str], None] = lambda _: None
        self.scans = ScanResults(replica)
        self.is_suspended = False
        """Whether a mismatch that awaits the other voters' scans is the only reason for `refusal`."""
        self._owed_digest: tuple[NodeId, Index] | None = None
        """The leader and index of a request that waits for that index to be applied."""
        self._round_due_ms = now_ms
        self._round_term: Term | None = None
        """The term in which this node last started a round."""

    def close(self) -> None:
        """Rejects all clients until a snapshot replaces the state."""
        self.is_suspended = False
        if self.refusal is None:
            self.refusal = errors.diverged()
            self._replica.reject_clients(self.refusal, "the state of this node differs from the majority's")

    def close_damaged(self, finding: str) -> None:
        """Like `close`, and also resigns and stops using the state. It must not be called while an entry
        is being applied."""
        if not self.damage:
            self.damage = finding or "unknown damage"
            self.on_damage(self.damage)
            self._replica.enqueue(StateDiverged(Standing.DAMAGED))
            self._replica.stop_applying()
            self.close()

    def report(self, error: DamagedStateError) -> None:
        """Handles a finding of damage. It must not be called while an entry is being applied."""
        if isinstance(error, DigestMismatchError):
            self.scans.note(error.index, error.offset)
        else:
            self.close_damaged(str(error))

    def suspend(self) -> None:
        """Neither leads nor serves until the leader's verdict."""
        if self.refusal is None:
            self._replica.enqueue(StateDiverged(Standing.SUSPENDED))
            self.close()
            self.is_suspended = True

    def _obey(self, ruling: Ruling | None) -> None:
        """Applies the leader's verdict. Without one, a node cannot know whether a majority would remain."""
        self.scans.note_ruling(ruling)
        own = self.scans.own
        verdict = Verdict.WAIT if ruling is None else ruling.verdict
        if not own.offset or verdict is Verdict.SERVE:
            if self.is_suspended:
                self._replica.enqueue(SuspensionEnded())
                self._reopen()
        elif verdict is Verdict.SUSPEND:
            self.suspend()
        elif verdict is Verdict.FENCE:
            self.close_damaged(str(DigestMismatchError(own.index, own.offset)))

    def survives(self, error: Exception) -> bool:
        """Handles the exception that has ended a turn, and returns whether the next one may run. It may after
        the first finding of damage, unless Raft's effects were lost."""
        may_continue = isinstance(error, DamagedStateError) and not (
            self.damage or self._replica.is_amid_ready
        )
        if may_continue:
            self.close_damaged(str(error))
        return may_continue

    def open(self) -> None:
        """Serves clients again, after a snapshot has replaced the state."""
        self.scans.own = NOT_SCANNED
        if self.refusal is not None:
            self._reopen()

    def _reopen(self) -> None:
        self.refusal, self.damage, self.is_suspended = None, "", False
        self._replica.watches.reopen()
        self._replica.deliveries.reopen()

    def receive(self, peer: NodeId, message: DigestMessage) -> None:
        """Handles a message of the digest comparison."""
        replica = self._replica
        match message:
            case DigestQuestion(index=index):
                self._owed_digest = (peer, index)
                if peer == replica.raft.leader_id:
                    self._obey(message.ruling)
                applied = replica.state.applied
                is_awaited = message.ruling is not None and message.ruling.scan_index > 0
                if (is_awaited or self.scans.own.offset) and applied.index < index and not self.damage:
                    # Reaching that index may take a snapshot, which depends on this report.
                    self._peers.send_digest(peer, DigestAnswer(applied.index, applied.digest, self.scans.own))
            case DigestAnswer() if replica.leads:
                self.scans.reported[peer] = message.scan
                found = self.digests.compare(peer, message, replica.node_id, replica.raft.configuration)
                for node, verdict in found.items():
                    self._report_divergence(node, verdict)
            case DivergenceFound(index=index, digest=digest) if peer == replica.raft.leader_id:
                # A fence requires a reseed, so the node confirms the difference with its own digest first.
                if self.digest_at(index) not in (None, digest):
                    self._report_divergence(replica.node_id, message)
            case _:
                pass  # from or for a former leader

    def _report_divergence(self, node: NodeId, verdict: DivergenceFound) -> None:
        """Logs a divergence, and fences this node or notifies the member concerned."""
        self._peers.log_diverged(node, verdict.index)
        if node == self._replica.node_id:
            self._replica.enqueue(StateDiverged())
            self.close()
        else:
            self._peers.send_digest(node, verdict)

    def answer_digest(self) -> None:
        """Responds to the leader's request once its index is applied. There is no response if that digest has
        been evicted, or a snapshot skipped the index."""
        if self._owed_digest is None:
            return
        leader, index = self._owed_digest
        if self._replica.state.applied.index < index:
            return
        self._owed_digest = None
        digest = self.digest_at(index)
        if digest is not None:
            self._peers.send_digest(leader, DigestAnswer(index, digest, self.scans.own))

    def digest_at(self, index: Index) -> int | None:
        """Returns this node's digest as of an index, or None if it is unknown. The current one comes from the
        state, because none has been stored just after a start or a snapshot."""
        applied = self._replica.state.applied
        return applied.digest if applied.index == index else self.digests.at(index)

    def compare_if_due(self, now_ms: int, *, is_wanted: bool = False) -> None:
        """On the leader, periodically starts a round at its applied index."""
        replica = self._replica
        if replica.leads and (is_wanted or now_ms >= self._round_due_ms):
            self._round_due_ms = now_ms + replica.settings.digest_interval_ms
            self._transfer_if_outvoted()
            has_reports = self._round_term == replica.raft.term
            if not has_reports:
                self.scans.reported.clear()
            self._round_term = replica.raft.term
            applied = replica.state.applied
            self.digests.begin_round(replica.node_id, applied.index, applied.digest)
            for peer in replica.raft.followers:
                self._peers.send_digest(peer, DigestQuestion(applied.index, self.scans.ruling_for(peer)))
            if has_reports:
                self._obey(self.scans.ruling_for(replica.node_id))

    def _transfer_if_outvoted(self) -> None:
        """Transfers leadership to a larger group of agreeing voters, after a round without a majority. They
        are more likely to be right, and a leader spreads its own state through responses and snapshots."""
        replica = self._replica
        if self._round_term == replica.raft.term:
            better = self.digests.outvoted_by(replica.node_id, replica.raft.configuration)
            if better is not None:
                replica.enqueue(TransferLeadership(target=better))

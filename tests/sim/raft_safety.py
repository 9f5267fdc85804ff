"""Raft's safety properties, checked after every step of the real algorithm."""

from __future__ import annotations

from collections.abc import Callable, Collection
from operator import attrgetter

from kvraft.raft.events import Event, Received, RequestRead
from kvraft.raft.messages import HeartbeatResponse
from kvraft.raft.raft import Raft
from kvraft.raft.ready import Ready
from kvraft.raft.roles import Leader
from kvraft.raft.types import Entry, Index, NodeId, Term
from tests.sim.checkers.invariants import ClusterChecker, TransitionChecker, check_state

Journal = dict[Index, Entry]
"""Every entry that any node has applied."""
Holders = Callable[[Index, Term], Collection[NodeId]]
"""Returns the nodes on whose disks an entry is."""
_FIELDS = attrgetter(*Ready.__slots__)


class WatchedRaft(Raft):
    """A node's `Raft`, watched."""

    __slots__ = ("_answered", "_holders", "_invariants", "_journal", "_reads", "_transitions")

    def __init__(
        self, raft: Raft, journal: Journal, invariants: ClusterChecker | None, holders: Holders
    ) -> None:
        """Takes the place of `raft`, which has not stepped yet. Without invariants it only keeps the
        journal."""
        self._state = raft._state
        self._reported_role = raft._reported_role
        self._seen_role = raft._seen_role
        self._journal = journal
        self._invariants = invariants
        self._holders = holders
        self._answered: dict[tuple[int, int], int] = {}
        """The last round that has come back, by term and follower."""
        self._reads: dict[int, tuple[int, int]] = {}
        """Term and round when a read came, by its ticket."""
        self._transitions = TransitionChecker(self)
        if invariants is not None:
            invariants.restarted(self)
            check_state(self)

    def step(self, event: Event, now_ms: int) -> None:
        role, commit_index = self._state.role, self._state.commit_index
        super().step(event, now_ms)
        if self._invariants is not None:
            check_state(self)
            self._transitions.check()
            state = self._state
            self._note(event)
            self._check_reads(state.outbox)
            if state.role is role and isinstance(role, Leader) and state.commit_index > commit_index:
                self._check_counted()

    def has_lease(self, boot_ms: int) -> bool:
        is_held = super().has_lease(boot_ms)
        if is_held and self._invariants is not None:
            self._invariants.check_lease(self)
        return is_held

    def _note(self, event: Event) -> None:
        match event, self._state.role:
            case RequestRead(ticket=ticket), Leader() as leader:
                state = self._state
                if not (state.settings.lease_reads and self.has_lease(state.boot_ms)):
                    self._reads[ticket] = self._state.term, leader.round
            case Received(message=HeartbeatResponse() as answer), _:
                of = answer.term, answer.sender
                self._answered[of] = max(self._answered.get(of, 0), answer.round)

    def _check_reads(self, ready: Ready) -> None:
        """Dissertation 6.4: "It issues a new round of heartbeats and waits for their acknowledgments from a
        majority of the cluster"."""
        own, voters = self._state.node_id, self._state.configuration.voters
        for read in ready.confirmed_reads:
            if read.ticket in self._reads:
                term, before = self._reads.pop(read.ticket)
                heard = [
                    each for each in voters if each == own or self._answered.get((term, each), 0) > before
                ]
                assert 2 * len(heard) > len(voters), (
                    f"node {own} reads on the word of {heard}, but {voters} vote"
                )

    def _check_counted(self) -> None:
        """What a leader has just committed by counting."""
        state = self._state
        committed = f"node {state.node_id} committed {state.commit_index}"
        # 5.4.2: "Only log entries from the leader's current term are committed by counting."
        assert state.log.term(state.commit_index) == state.term, f"{committed} before its own"
        # 5.3: "once the leader that created the entry has replicated it on a majority of the servers"
        holders = self._holders(state.commit_index, state.term)
        voters = state.configuration.voters
        held = sum(voter in holders for voter in voters)
        assert 2 * held > len(voters), f"{committed}, which is on the disks of {holders}, but {voters} vote"

    def take_ready(self, may_apply: bool = True) -> Ready:
        ready = super().take_ready(may_apply=may_apply)
        if self._invariants is not None and any(_FIELDS(ready)):
            # Two of three turns owe nothing: nothing has changed since the last step, which was checked.
            check_state(self)
            self._transitions.check()
            self._check_reads(ready)
            self._invariants.observe(self, ready)
        for entry in ready.committed:
            self._journal.setdefault(entry.index, entry)
        return ready

"""The interface of the algorithm: step events, then collect their effects.

`Raft` dispatches each event to its rule. It has no clock, randomness or I/O of its own.
"""

from __future__ import annotations

import random
from collections.abc import Mapping
from typing import assert_never

from kvraft.raft import (
    election,
    fenced,
    follower,
    lease,
    membership,
    read_index,
    replication,
    snapshotting,
    transfer,
    validation,
)
from kvraft.raft.configuration import Configuration
from kvraft.raft.events import (
    ChangeMembership,
    CommitWanted,
    Compacted,
    Event,
    Persisted,
    Propose,
    Received,
    RequestRead,
    SnapshotInstalled,
    SnapshotReported,
    StateDiverged,
    SuspensionEnded,
    TimePassed,
    TransferLeadership,
    Unreachable,
)
from kvraft.raft.log import RaftLog
from kvraft.raft.messages import (
    AppendEntries,
    AppendEntriesAccepted,
    AppendEntriesRefused,
    Heartbeat,
    HeartbeatResponse,
    InstallSnapshot,
    Message,
    RequestVote,
    RequestVoteResponse,
    TimeoutNow,
)
from kvraft.raft.progress import Progress
from kvraft.raft.ready import InvalidMessage, Proposed, Ready, Refusal, Refused, Role, RoleChange
from kvraft.raft.roles import Follower, Leader, PreCandidate, RoleState
from kvraft.raft.settings import Settings
from kvraft.raft.state import State
from kvraft.raft.types import Entry, EntryKind, HardState, Index, NodeId, Standing, Term

_SOUND, _COMMAND = Standing.MEMBER, EntryKind.COMMAND
"""Each request uses these, and the members of an enum are slow to look up."""


class Raft:
    """One Raft server. The package's docstring shows its use."""

    __slots__ = ("_reported_role", "_seen_role", "_state")

    def __init__(
        self,
        *,
        node_id: NodeId,
        settings: Settings,
        rng: random.Random,
        configuration: Configuration,
        hard_state: HardState,
        log: RaftLog,
        applied_index: Index,
        now_ms: int,
    ) -> None:
        """Starts as a follower, from stable storage. `configuration` is the one in effect at `applied_index`,
        and is empty on a node that has not joined a cluster yet."""
        assert log.base_index <= applied_index <= log.last_index, (
            log.base_index,
            applied_index,
            log.last_index,
        )
        log.find_configurations(applied_index, configuration)
        self._state = State(
            node_id=node_id,
            settings=settings,
            rng=rng,
            hard_state=hard_state,
            log=log,
            applied_index=applied_index,
            now_ms=now_ms,
        )
        self._reported_role: RoleChange | None = None
        self._seen_role: RoleState | None = None

    @property
    def lease_reads(self) -> bool:
        return self._state.settings.lease_reads

    @property
    def term(self) -> Term:
        return self._state.term

    @property
    def role(self) -> Role:
        return self._state.role.name

    @property
    def leads(self) -> bool:
        """Whether this node is the leader, and does more than pass on its log (`fenced`)."""
        return type(self._state.role) is Leader and self._state.standing is _SOUND

    @property
    def leader_id(self) -> NodeId | None:
        """The leader that serves requests, if it is known. A fenced node never names itself."""
        state = self._state
        if state.standing is not _SOUND and state.leader_id == state.node_id:
            return None
        return state.leader_id

    @property
    def hard_state(self) -> HardState:
        """The hard state of the latest `Ready`, which may not be durable yet."""
        return self._state.handed_hard_state

    @property
    def standing(self) -> Standing:
        return self._state.standing

    @property
    def configuration(self) -> Configuration:
        return self._state.configuration

    @property
    def commit_index(self) -> Index:
        return self._state.commit_index

    @property
    def applied_index(self) -> Index:
        return self._state.applied_index

    @property
    def first_log_index(self) -> Index:
        return self._state.log.first_index

    @property
    def last_log_index(self) -> Index:
        return self._state.log.last_index

    @property
    def compactable_index(self) -> Index:
        """The log up to here may be dropped, once the state is durable that far."""
        return snapshotting.compactable_index(self._state)

    @property
    def followers(self) -> Mapping[NodeId, Progress]:
        """The leader's progress of each peer; empty on other nodes. The caller must not modify it."""
        role = self._state.role
        return role.progress if isinstance(role, Leader) else {}

    def has_lease(self, boot_ms: int) -> bool:
        """Returns whether `commit_index` is a read index for the reads that arrived before this time."""
        role = self._state.role
        return isinstance(role, Leader) and lease.is_held(self._state, role, boot_ms)

    def set_boot_clock(self, boot_ms: int) -> None:
        """Sets `State.boot_ms`. With lease reads, this must happen between a read's arrival and its step."""
        self._state.boot_ms = boot_ms

    def set_disk_latency(self, disk_ms: int, voter_disk_ms: int) -> None:
        """Sets those fields of `State`, which affect only timeouts."""
        self._state.disk_ms, self._state.voter_disk_ms = disk_ms, voter_disk_ms

    def keeps_up(self, learner: NodeId) -> bool:
        """Returns whether this node leads, and a peer has caught up enough to vote without delaying
        commits."""
        role = self._state.role
        return isinstance(role, Leader) and membership.has_caught_up(self._state, role, learner)

    def can_transfer_to(self, target: NodeId | None) -> bool:
        """Returns whether this node leads, and a transfer to `target`, or else to any voter, would begin."""
        role = self._state.role
        eligible = transfer.targets(self._state, role) if isinstance(role, Leader) else []
        return bool(eligible) if target is None else target in eligible

    @property
    def deadline_ms(self) -> int:
        """When `TimePassed` is due, if nothing else happens before."""
        leader = self._state.role
        if isinstance(leader, Leader):
            return self._leader_deadline_ms(leader)
        return self._state.election_deadline_ms

    def _leader_deadline_ms(self, leader: Leader) -> int:
        deadline_ms = min(leader.heartbeat_due_ms, leader.quorum_check_due_ms, leader.entries_thrift.due_ms)
        if leader.transfer is not None:
            deadline_ms = min(deadline_ms, leader.transfer.began_ms + self._state.write_timeout_ms)
        for progress in leader.progress.values():
            if progress.snapshot_retry_ms is not None:
                deadline_ms = min(deadline_ms, progress.snapshot_retry_ms)
        return deadline_ms

    def step(self, event: Event, now_ms: int) -> None:
        """Processes one event. Time is monotonic: an earlier `now_ms` counts as the latest one."""
        state = self._state
        state.now_ms = max(state.now_ms, now_ms)
        match event:
            case Received():
                self._on_message(event.message)
            case Persisted():
                self._on_persisted(event)
            case Propose():
                self._on_propose(event.ticket, event.data)
            case RequestRead():
                read_index.on_request_read(state, event.ticket)
            case TimePassed():
                self._on_time_passed()
            case ChangeMembership():
                membership.on_change(state, event)
            case SnapshotInstalled(index=index):
                snapshotting.on_installed(state, index)
            case SnapshotReported(target=target, succeeded=succeeded):
                if isinstance(state.role, Leader):
                    snapshotting.on_reported(state, state.role, target, succeeded=succeeded)
            case Compacted(index=index):
                state.log.compact(index)
            case Unreachable(peer=peer):
                if isinstance(state.role, Leader):
                    replication.on_unreachable(state.role, peer)
                elif state.leader_id == peer:
                    follower.on_leader_unreachable(state)
            case CommitWanted(peer=peer):
                if isinstance(state.role, Leader) and peer in state.role.progress:
                    state.role.progress[peer].commit_wanted = state.log.last_index
            case TransferLeadership(target=target_or_best):
                if isinstance(state.role, Leader):
                    transfer.begin(state, state.role, target_or_best)
            case StateDiverged(standing=standing):
                fenced.on_diverged(state, standing)
            case SuspensionEnded():
                fenced.on_suspension_ended(state)
            case _:
                assert_never(event)

    def take_ready(self, may_apply: bool = True) -> Ready:
        """Returns the effects since the last call. `kvraft.raft.ready` prescribes their order.

        Without `may_apply`, committed entries are withheld, which is the state machine's backpressure.
        """
        state = self._state
        # Before replication, so that a snapshot's index includes these entries.
        committed = self._take_committed() if may_apply and self.has_unapplied else ()
        if isinstance(state.role, Leader):
            replication.replicate(state, state.role)
            read_index.start_pending_round(state, state.role)
        ready, state.outbox = state.outbox, Ready()
        ready.committed = committed
        ready.entries = state.log.take_new()
        ready.role_change = self._take_role_change()
        handed = state.handed_hard_state
        if (
            state.term != handed.term
            or state.voted_for != handed.voted_for
            or state.standing is not handed.standing
            or state.promise_ms != handed.promise_ms
        ):
            ready.hard_state = state.handed_hard_state = state.hard_state
        if state.installing_is_new:
            ready.install_snapshot, state.installing_is_new = state.installing, False
        return ready

    def _take_committed(self) -> tuple[Entry, ...]:
        """ "If commitIndex > lastApplied: increment lastApplied, apply log[lastApplied] to state machine
        (5.3)". Only locally durable entries are applied, so that no crash leaves the state ahead of the
        log."""
        state = self._state
        first, last = Index(state.applied_index + 1), min(state.commit_index, state.log.persisted_index)
        committed = tuple(state.log.slice(first, last, state.settings.committed_bytes_max))
        state.applied_index = committed[-1].index
        if isinstance(state.role, Leader):
            for entry in committed:
                if entry.index >= state.role.term_start:
                    state.role.uncommitted_bytes -= entry.size_bytes
        state.log.shrink_cache(state.applied_index)
        return committed

    @property
    def has_unapplied(self) -> bool:
        """Whether `take_ready` would return committed entries."""
        state = self._state
        applied_index = state.applied_index
        return (
            state.commit_index > applied_index
            and state.log.persisted_index > applied_index
            and state.installing is None
        )

    def _take_role_change(self) -> RoleChange | None:
        """Returns the role, term and leader if any of them has changed since the last `Ready`."""
        if self._state.role is self._seen_role:  # a new term or leader always replaces the role object
            return None
        self._seen_role = self._state.role
        role, term, leader = self.role, self._state.term, self._state.leader_id
        known = self._reported_role
        if known is not None and known.role is role and known.term == term and known.leader == leader:
            return None
        self._reported_role = RoleChange(role=role, term=term, leader=leader)
        return self._reported_role

    def _on_time_passed(self) -> None:
        """Runs the timers that are due. An expired transfer or a failed quorum check can end leadership."""
        state = self._state
        match state.role:
            case Leader() as leader:
                transfer.expire(state, leader)
                if state.role is not leader:
                    return
                if state.is_fenced:
                    fenced.hand_over(state, leader)
                snapshotting.retry_due(state, leader)
                # Before the heartbeats, with which a leader without a quorum would delay the next election.
                if state.now_ms >= leader.quorum_check_due_ms:
                    replication.check_quorum(state, leader)
                if state.role is leader and state.now_ms >= leader.heartbeat_due_ms:
                    state.start_round(leader)
            case _:
                if state.now_ms >= state.election_deadline_ms:
                    election.on_election_timeout(state)

    def _on_propose(self, ticket: int, data: bytes) -> None:
        """Appends a command on the leader, or refuses it. The byte limit bounds memory while commits
        stall."""
        state = self._state
        match state.role:
            case Leader(transfer=None) as leader if state.standing is _SOUND:
                if leader.uncommitted_bytes + len(data) > state.settings.uncommitted_bytes_max:
                    refusal = Refusal.OVERLOADED
                else:
                    index = state.append_as_leader(leader, _COMMAND, data)
                    state.outbox.proposed.append(Proposed(ticket=ticket, index=index, term=state.term))
                    return
            case Leader():
                refusal = Refusal.TRANSFERRING
            case _:
                refusal = Refusal.NOT_LEADER
        state.outbox.refused.append(Refused(ticket=ticket, reason=refusal))

    def _on_persisted(self, event: Persisted) -> None:
        """Counts a durable write: as a candidate's own vote, or as the leader's own copy of the entries."""
        state = self._state
        if event.last_index is not None:
            assert event.last_term is not None
            state.log.mark_persisted(event.last_index, event.last_term)
        if event.hard_state is not None:
            state.persisted_hard_state = event.hard_state
            election.on_vote_persisted(state, event.hard_state)
        if isinstance(state.role, Leader):
            is_outrun = state.commit_index > state.log.persisted_index
            state.role.outrun_since_ms = state.now_ms if is_outrun else None
            replication.advance_commit(state, state.role)

    def _on_message(self, message: Message) -> None:
        """Validates a message, applies the term rules of 5.1, and dispatches it."""
        state = self._state
        if message.target != state.node_id or not validation.accepts_sender(state, message):
            return
        # Before the term is adopted, because that is irreversible.
        error = validation.validation_error(state, message)
        if error is not None:
            self._drop_invalid(message.sender, error)
            return
        if isinstance(message, RequestVote):
            # Also before the term is adopted, or a removed server could depose the leader.
            if election.has_current_leader(state) and not message.leadership_transfer:
                return
            if message.term > state.term and not message.pre_vote:
                state.become_follower(message.term, None)
            election.on_request_vote(state, message)
            return
        # A granted pre-vote carries a term that has not begun.
        granted_pre_vote = isinstance(message, RequestVoteResponse) and message.pre_vote and message.granted
        if message.term > state.term and not granted_pre_vote:
            from_leader = isinstance(message, AppendEntries | Heartbeat | InstallSnapshot | TimeoutNow)
            state.become_follower(message.term, message.sender if from_leader else None)
        elif message.term < state.term:
            self._on_stale_term(message)
            return
        self._on_current_message(message)

    def validation_error(self, message: Message) -> str | None:
        """Returns why a peer's message is invalid in the current state, or None if it is valid."""
        return validation.validation_error(self._state, message)

    def _drop_invalid(self, peer: NodeId, error: str) -> None:
        """Drops an invalid message. A follower that sent one does not count until it confirms its log
        again."""
        state = self._state
        state.outbox.invalid_messages.append(InvalidMessage(peer=peer, error=error))
        if isinstance(state.role, Leader) and peer in state.role.progress:
            state.role.progress[peer].distrust()

    def _on_stale_term(self, message: Message) -> None:
        """ "If a server receives a request with a stale term number, it rejects the request" (5.1). The
        response carries the current term, which makes a deposed leader step down."""
        state = self._state
        match message:
            case AppendEntries():
                follower.refuse(state, message, Index(0), Term(0))
            case Heartbeat():
                follower.respond_to_heartbeat(state, message)
            case _:
                pass

    def _on_current_message(self, message: Message) -> None:
        """Dispatches a message that has passed the term rules. Responses to a former role are dropped."""
        state, role = self._state, self._state.role
        match message:  # the most frequent first
            case AppendEntriesAccepted() if isinstance(role, Leader):
                replication.on_accepted(state, role, message)
            case HeartbeatResponse() if isinstance(role, Leader):
                replication.on_heartbeat_response(state, role, message)
                read_index.confirm_rounds(state, role)
            case AppendEntries():
                follower.on_append_entries(state, message)
            case Heartbeat():
                follower.on_heartbeat(state, message)
            case AppendEntriesRefused() if isinstance(role, Leader):
                replication.on_refused(state, role, message)
            case RequestVoteResponse():
                election.on_request_vote_response(state, message)
            case InstallSnapshot():
                snapshotting.on_install_snapshot(state, message)
            case TimeoutNow():
                is_able = election.may_campaign(state) and not state.is_fenced
                if isinstance(role, Follower | PreCandidate) and is_able:
                    election.start_election(state, leadership_transfer=True)
            case _:
                pass

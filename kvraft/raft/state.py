"""The state of one node (figure 2, "State") and the ways in which it may change role (figure 4).

The rules that use it are in the modules named after the paper's sections: `election`,
`replication`, `read_index`, `snapshotting`, `transfer`.
"""

from __future__ import annotations

import random

from kvraft.raft.configuration import Configuration
from kvraft.raft.log import RaftLog
from kvraft.raft.messages import Heartbeat, Message
from kvraft.raft.progress import LONG_AGO_MS, Progress
from kvraft.raft.ready import Ready, Role
from kvraft.raft.roles import Candidate, Follower, Leader, PreCandidate, RoleState
from kvraft.raft.settings import SLOW_FACTOR, Settings
from kvraft.raft.thrifty import Thrift
from kvraft.raft.types import Entry, EntryKind, HardState, Index, NodeId, SnapshotMetadata, Standing, Term

# Figure 4, with the pre-candidate of dissertation 9.6 before the candidate. A follower becomes
# candidate without a pre-vote only when the leader asks it to (dissertation 3.10). A pre-candidate becomes
# leader only by the late votes of its last election.
ALLOWED_TRANSITIONS = {
    Role.FOLLOWER: {Role.FOLLOWER, Role.PRE_CANDIDATE, Role.CANDIDATE},
    Role.PRE_CANDIDATE: {Role.FOLLOWER, Role.PRE_CANDIDATE, Role.CANDIDATE, Role.LEADER},
    Role.CANDIDATE: {Role.FOLLOWER, Role.PRE_CANDIDATE, Role.LEADER},
    Role.LEADER: {Role.FOLLOWER},
}


class State:
    """The persistent and volatile state of one server.

    Invariants, which the simulator checks after every step:

    - `term`, `commit_index` and `applied_index` never decrease. A vote never changes within a term.
    - `persisted_hard_state.term <= handed_hard_state.term <= term`: the first is durable, and the second has
      appeared in a `Ready`. No entry's term exceeds `term`.
    - `log.base_index <= commit_index <= log.last_index`, and committed entries are never overwritten.
    - `log.base_index <= applied_index <= min(commit_index, log.persisted_index)`, except while `installing`.
      The node is then a follower, and its log starts after that snapshot.
    """

    __slots__ = (
        "applied_index",
        "awaited_term",
        "boot_ms",
        "commit_index",
        "disk_ms",
        "election_deadline_ms",
        "handed_hard_state",
        "installing",
        "installing_is_new",
        "leader_id",
        "log",
        "node_id",
        "now_ms",
        "outbox",
        "persisted_hard_state",
        "promise_ms",
        "promised_until_ms",
        "random",
        "role",
        "settings",
        "standing",
        "term",
        "voted_for",
        "voter_disk_ms",
    )

    def __init__(
        self,
        *,
        node_id: NodeId,
        settings: Settings,
        rng: random.Random,
        hard_state: HardState,
        log: RaftLog,
        applied_index: Index,
        now_ms: int,
    ) -> None:
        self.node_id = node_id
        self.settings = settings
        self.random = rng
        self.term = hard_state.term
        """currentTerm: "latest term server has seen" """
        self.voted_for = hard_state.voted_for
        """votedFor: "candidateId that received vote in current term" """
        self.standing = hard_state.standing
        self.promise_ms = hard_state.promise_ms
        self.promised_until_ms = now_ms + hard_state.promise_ms
        """Until then, this node votes and campaigns only for a leadership transfer. Never decreases."""
        self.handed_hard_state = hard_state
        self.persisted_hard_state = hard_state
        self.log = log
        self.commit_index = applied_index
        """commitIndex: "index of highest log entry known to be committed" """
        self.applied_index = applied_index
        """lastApplied: the last entry that has appeared in `Ready.committed` or an installed snapshot."""
        self.installing: SnapshotMetadata | None = None
        """An accepted snapshot that has not replaced the state yet."""
        self.installing_is_new = False
        """Whether `installing` has yet to appear in a `Ready`."""
        self.role: RoleState = Follower(leader=None)
        self.leader_id: NodeId | None = None
        """The leader of the current term, if it is known."""
        self.now_ms = now_ms
        self.boot_ms = 0
        """The time of the boot clock: a monotonic clock that also runs while the machine is suspended."""
        self.disk_ms = 0
        """The latency of a write on the voters' disks, as the node has measured it."""
        self.voter_disk_ms = 0
        """The same without the latency of a former leader's disk, whose vote is seldom needed."""
        self.election_deadline_ms = 0
        self.awaited_term = Term(0)
        """The last term for whose candidate this node has postponed its own campaign (`election`)."""
        self.outbox = Ready()
        """The effects that the next `Raft.take_ready` returns."""
        self.reset_election_timer()
        if self.configuration.has_quorum({node_id}):  # no other node can be the leader
            self.election_deadline_ms = self.promised_until_ms

    @property
    def hard_state(self) -> HardState:
        return HardState(self.term, self.voted_for, self.standing, self.promise_ms)

    @property
    def write_timeout_ms(self) -> int:
        """The election timeout, extended for a step that waits for disks."""
        return self.settings.election_timeout_ms + SLOW_FACTOR * self.disk_ms

    @property
    def configuration(self) -> Configuration:
        """The newest in the log, "regardless of whether it is committed" (dissertation 4.1)."""
        return self.log.configurations.latest

    @property
    def is_fenced(self) -> bool:
        return self.standing is not Standing.MEMBER

    @property
    def may_lead(self) -> bool:
        """Whether the node may remain the leader."""
        return self.is_electable and not self.is_fenced

    @property
    def is_electable(self) -> bool:
        """Whether the node is a voter in the committed configuration or a later one. "A server that is not
        part of its own latest configuration should still start new elections, as it might still be needed
        until the Cnew entry is committed" (4.2.2)."""
        return any(
            self.node_id in configuration.voters
            for configuration in self.log.configurations.since(self.commit_index)
        )

    @property
    def candidacy(self) -> Candidate | None:
        """This node's election of the current term, if it can still be won."""
        role = self.role.candidacy if isinstance(self.role, PreCandidate) else self.role
        return role if isinstance(role, Candidate) else None

    @property
    def peers(self) -> tuple[NodeId, ...]:
        """The other members."""
        return tuple(member for member in self.configuration.members if member != self.node_id)

    def is_active(self, progress: Progress) -> bool:
        """Returns whether a follower has responded within an election timeout."""
        return self.now_ms - progress.last_heard_ms <= self.settings.election_timeout_ms

    def send(self, message: Message) -> None:
        """Sends a message without waiting for the disk. It must stay true if the pending writes are lost."""
        self.outbox.messages.append(message)

    def send_after_persist(self, message: Message) -> None:
        """Sends a message once everything up to now is durable: "before responding to RPCs" (figure 2)."""
        self.outbox.messages_after_persist.append(message)

    def reset_election_timer(self) -> None:
        """ "election timeouts are chosen randomly from a fixed interval" (5.2): [T, 2T)."""
        timeout_ms = self.settings.election_timeout_ms
        self.election_deadline_ms = self.now_ms + timeout_ms + self.random.randrange(timeout_ms)

    def become_follower(self, term: Term, leader: NodeId | None) -> None:
        """ "If RPC request or response contains term T > currentTerm: set currentTerm = T, convert
        to follower" (5.1); also a candidate that learns of the new leader, or a leader that lost
        its majority."""
        assert term >= self.term, (term, self.term)
        if term > self.term:
            self.term = term
            self.voted_for = None
        if isinstance(self.role, Leader):
            self._fail_reads(self.role)
        last_contact_ms = LONG_AGO_MS if leader is None else self.now_ms
        self._become(Follower(leader=leader, last_contact_ms=last_contact_ms), leader)

    def become_pre_candidate(self) -> None:
        """Starts a pre-vote. The node's own counts at once, because a pre-vote changes no durable state."""
        candidacy = self.candidacy
        self._become(
            PreCandidate(granted={self.node_id}, candidacy=candidacy, lacks_successor=self.is_fenced), None
        )

    def become_candidate(self) -> None:
        """ "To begin an election, a follower increments its current term and transitions to
        candidate state. It then votes for itself" (5.2)."""
        self._become(Candidate(), None)
        self.term = Term(self.term + 1)
        self.voted_for = self.node_id

    def become_leader(self) -> None:
        """ "Once a candidate wins an election, it becomes leader" (5.2), and begins its term with an
        entry of its own, since only such entries commit by counting (5.4.2, section 8)."""
        next_index = Index(self.log.last_index + 1)
        leader = Leader(
            progress={peer: Progress(next_index) for peer in self.peers},
            term_start=next_index,
            heartbeat_due_ms=self.now_ms,
            quorum_check_due_ms=self.now_ms + self.settings.election_timeout_ms,
            checked_index=next_index,
            checked_ms=self.now_ms,
            settled_index=next_index,
            entries_thrift=Thrift(self.settings.thrift_ms),
            rounds_thrift=Thrift(self.settings.thrift_ms),
        )
        self._become(leader, self.node_id)
        self.append_as_leader(leader, EntryKind.NOOP, b"")

    def append_as_leader(self, leader: Leader, kind: EntryKind, data: bytes) -> Index:
        """ "If command received from client: append entry to local log"."""
        entry = Entry(Index(self.log.last_index + 1), self.term, kind, data)
        self.log.append((entry,))
        leader.uncommitted_bytes += entry.size_bytes
        return entry.index

    def advance_round(self, leader: Leader) -> None:
        """Increments the round, before any of its heartbeats is sent."""
        leader.round += 1
        if self.settings.lease_reads:
            leader.round_starts.appendleft(self.boot_ms)

    def start_round(self, leader: Leader) -> None:
        """Sends a heartbeat to every peer. A majority's responses prove that no later leader existed when the
        round began."""
        self.advance_round(leader)
        leader.heartbeat_due_ms = self.now_ms + self.settings.heartbeat_interval_ms
        for peer, progress in leader.progress.items():
            self.send_heartbeat(leader, peer, progress)

    def send_heartbeat(self, leader: Leader, peer: NodeId, progress: Progress) -> None:
        """Sends one follower a heartbeat. Its commit index never exceeds the follower's match index, since
        later entries may differ from the leader's."""
        commit_index = min(progress.match_index, self.commit_index)
        progress.commit_sent = max(progress.commit_sent, commit_index)
        self.send(
            Heartbeat(
                sender=self.node_id,
                target=peer,
                term=self.term,
                commit_index=commit_index,
                round=leader.round,
            )
        )

    def _become(self, role: RoleState, leader_id: NodeId | None) -> None:
        old, new = self.role.name, role.name
        assert new in ALLOWED_TRANSITIONS[old], (old, new)
        self.role, self.leader_id = role, leader_id
        self.reset_election_timer()

    def _fail_reads(self, leader: Leader) -> None:
        """Fails the unconfirmed reads of a leader that steps down, because no round can confirm them now."""
        for pending in leader.pending_rounds:
            self.outbox.failed_reads.extend(pending.tickets)
        self.outbox.failed_reads.extend(leader.new_reads)

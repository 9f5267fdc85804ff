"""One replica: Raft, the state machine and the state, driven by turns.

Every event is put into the inbox or another queue, and `turn` processes them in the order that
`kvraft.raft.ready` prescribes. The replica never awaits and has no clock or thread: time is an argument, and
I/O goes through `ports`. The node and the simulator therefore run the same code.

In the steady state, the events are requests, Raft messages and completed log writes. `short_turn` processes
them with the same functions as `turn`, and leaves out the timers and the maintenance.
"""

from __future__ import annotations

import random
from collections import deque
from collections.abc import Callable
from functools import partial

from kvraft.api import errors
from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
from kvraft.machine.machine import Machine
from kvraft.machine.users.core import channel_rows
from kvraft.node.deliveries.delivery import DeliveryHub
from kvraft.node.deliveries.queue_waiters import QueueWaiters
from kvraft.node.disk.maintenance import Maintenance, OnInstalled
from kvraft.node.disk.pending_write import PendingWrite
from kvraft.node.disk.recovery import recover
from kvraft.node.disk.write_admission import WriteAdmission
from kvraft.node.health.fence import Fence
from kvraft.node.health.leader_transfers import LeaderTransfers
from kvraft.node.health.progress import Health
from kvraft.node.membership.changes import Members
from kvraft.node.membership.pending_changes import MembershipRequests, OnChanged
from kvraft.node.pacing import Pacer
from kvraft.node.ports import Disk, Peers
from kvraft.node.protocols import levels
from kvraft.node.protocols.forwarding import ForwardAnswer, ForwardRequest
from kvraft.node.protocols.violations import PeerRefusals
from kvraft.node.reads.pending_reads import OnFresh, Reader, Reads
from kvraft.node.replica.applying import Applying
from kvraft.node.replica.expiry import Expiry
from kvraft.node.replica.follower_batches import FollowerBatches
from kvraft.node.replica.leader_clock import LeaderClock
from kvraft.node.replica.leading import Leading
from kvraft.node.scan_results import ScanResults
from kvraft.node.settings import NodeSettings
from kvraft.node.watches.watching import WatchHub
from kvraft.node.writes.entry_traces import EntryTraces
from kvraft.node.writes.estimate import estimate
from kvraft.node.writes.proposals import Proposals, size_refusal
from kvraft.node.writes.waiter import OnAnswer, Requester, Waiter
from kvraft.raft.events import (
    ChangeMembership,
    Event,
    MembershipChange,
    Persisted,
    Received,
    SnapshotInstalled,
    SnapshotReported,
    TimePassed,
)
from kvraft.raft.messages import Heartbeat, HeartbeatResponse, InstallSnapshot, Message
from kvraft.raft.progress import LONG_AGO_MS
from kvraft.raft.ready import Ready, RoleChange
from kvraft.raft.settings import Settings
from kvraft.raft.types import NodeId, Standing
from kvraft.storage.interfaces import InstalledSnapshot, LogStorage, ReadableState, StateStore


class Replica:
    """A member of the cluster, without an event loop or I/O."""

    def __init__(
        self,
        *,
        node_id: NodeId,
        settings: NodeSettings,
        raft_settings: Settings,
        log: LogStorage,
        state: StateStore,
        peers: Peers,
        disk: Disk,
        on_role_change: Callable[[RoleChange], None],
        rng: random.Random,
        now_ms: int,
        entry_traces: EntryTraces | None = None,
    ) -> None:
        """Recovers from the log and the state. Raises CorruptionError or FeatureLevelError."""
        levels.check(state.applied.configuration, settings.build)
        self.node_id = node_id
        self.settings = settings
        self.store = state
        self.state: ReadableState = state
        """The state for reads: the store, or its snapshot from before a partly applied command."""
        self.machine = Machine(state)
        self.entry_traces = entry_traces or EntryTraces()
        self.raft = recover(
            node_id=node_id, settings=raft_settings, log=log, state=state, rng=rng, now_ms=now_ms
        )
        self.proposals = Proposals(settings, first_group_id=rng.getrandbits(64))
        state.history.begin(self.machine.revision, settings.history_limits)
        self.pacer = Pacer()
        self.watches = WatchHub(state, self.machine.revision, self.pacer)
        self.deliveries = DeliveryHub(self)
        self.queue_waiters = QueueWaiters(self.pacer)
        self.reads = Reads(settings, first_read_id=rng.getrandbits(62))
        self.refusals = PeerRefusals()
        self.fence = Fence(self, peers, now_ms)
        self._clock = LeaderClock(node_id, replicated_ms=self.machine.clock_ms, now_ms=now_ms)
        self._expiry = Expiry(now_ms)
        self.now_ms = now_ms
        """The monotonic time of the last turn. `_wall_ms` is its wall-clock time."""
        self._wall_ms = self.machine.clock_ms
        self.growth = WriteAdmission(self, disk)
        self.maintenance = Maintenance(self, log, disk, now_ms)
        self.stopping = False
        """Set by the server to reject new requests."""
        self._on_role_change = on_role_change
        self._leading = Leading(self, peers)
        self.membership = MembershipRequests()
        self.members = Members(self, peers, self._leading.new_ticket, now_ms)
        self.health = Health(self)
        self.leader_transfers = LeaderTransfers(self)
        self._peers, self._disk = peers, disk
        self.applying = Applying(self)
        self._batches = FollowerBatches(settings.apply_interval_ms)
        self._prepare_turns(now_ms)
        if self.raft.standing is Standing.DIVERGED:
            self.fence.close()

    def _prepare_turns(self, now_ms: int) -> None:
        """Initializes what one turn passes on to the next."""
        self._inbox: deque[Event] = deque()
        self._heartbeat_responses: list[HeartbeatResponse] = []
        self._next_write = PendingWrite()
        self._current_write: PendingWrite | None = None
        self._leaderless_since_ms: int | None = now_ms
        self._checks_due_ms = now_ms
        self._applies_after_write = False
        """Whether applying waits until the log write that has just begun is durable (`_handle_ready`)."""
        self.is_amid_ready = False
        """Whether a `Ready` has not reached the log yet. Raft cannot continue if an exception loses it."""
        self._has_released = False
        """Whether the last turn has released commands from the backlog, which the next one proposes."""
        self._leader_lag_ms = 0
        self.general_turns = self.short_turns = 0
        """The numbers of turns since the node started."""

    # --- incoming events ----------------------------------------------------------------------

    def submit(
        self,
        command: bytes,
        *,
        grows_state: bool,
        now_ms: int,
        on_answer: OnAnswer,
        work: int = 0,
        traces: tuple[str, ...] = (),
        stream: object = None,
        requester: Requester | None = None,
    ) -> None:
        """Accepts a client's write. `on_answer` is called once, now or in a later turn. `work` is its
        estimated cost, or 0 to estimate it here. See `Waiter` for the others."""
        if self.stopping:
            on_answer(errors.shutting_down())
        elif self.fence.refusal is not None:
            on_answer(self.fence.refusal)
        elif (refusal := size_refusal(command) or self.growth.refusal() or self.health.refusal) is not None:
            on_answer(refusal)
        else:
            if not self.proposals.in_flight:  # otherwise timeouts are checked often already
                self._expect_requests(now_ms)
            self._batches.note_request(now_ms)
            work = work or estimate(self.state, command) or 1
            self.proposals.accept(
                Waiter(command, grows_state, now_ms, on_answer, work, traces, stream, requester)
            )

    def read(self, *, now_ms: int, on_fresh: OnFresh) -> None:
        """Accepts a client's linearizable read. `on_fresh(None)` is called when the state may be read."""
        self._batches.note_request(now_ms)
        if self.stopping:
            on_fresh(errors.shutting_down())
        elif (refusal := self.fence.refusal or self.health.refusal) is not None:
            on_fresh(refusal)
        else:
            self._expect_requests(now_ms)
            self.reads.accept(Reader(now_ms, on_fresh))

    def is_fresh(self, boot_ms: int) -> bool:
        """Returns whether the leader's lease allows a linearizable read at once, without `read`. The clock
        must be read after the request has arrived: the process may have been paused since the last turn."""
        return (
            self.raft.has_lease(boot_ms)
            # A follower may already have acknowledged a committed write that is not applied here.
            and self.state.applied.index >= self.raft.commit_index
            and not self.stopping
            and (self.fence.refusal or self.health.refusal) is None
        )

    def read_at_least(self, revision: int, *, now_ms: int, on_fresh: OnFresh) -> None:
        """Accepts a read that must see `revision`. It needs no read index, and so no leader."""
        self._batches.note_request(now_ms)
        if self.stopping:
            on_fresh(errors.shutting_down())
        elif self.fence.refusal is not None:
            on_fresh(self.fence.refusal)
        elif revision <= self.machine.revision:
            on_fresh(None)
        elif self.health.refusal is not None:
            on_fresh(self.health.refusal)
        else:
            self._expect_requests(now_ms)
            self.reads.wait_for_revision(revision, Reader(now_ms, on_fresh))

    def _expect_requests(self, now_ms: int) -> None:
        """Checks timeouts more often, because a request is waiting."""
        self._checks_due_ms = min(self._checks_due_ms, now_ms + 100)

    def receive(self, message: Message) -> None:
        """Queues a peer's Raft message for the next turn."""
        # It also carries the follower's clock and free space, which Raft ignores (`_note_followers`).
        if isinstance(message, HeartbeatResponse):
            self._heartbeat_responses.append(message)
        elif isinstance(message, Heartbeat):
            self.leader_transfers.leader_delay_ms = message.delay_ms
            self.health.latency.note_heartbeat(message)
            self._leader_lag_ms = message.lag_ms
        self._inbox.append(Received(message))

    def receive_snapshot(self, message: InstallSnapshot, generation: int, on_installed: OnInstalled) -> None:
        """Offers Raft a snapshot that is verified and durable in the directory of `generation`."""
        if self.maintenance.stage(message, generation, on_installed):
            self._inbox.append(Received(message))

    def receive_forwarded(self, follower: NodeId, request: ForwardRequest) -> None:
        """Queues a request that a follower has forwarded for its clients."""
        self._leading.accept(follower, request)

    def receive_answer(self, answer: ForwardAnswer) -> None:
        """Handles the leader's response to a forwarded request."""
        self._leading.receive_answer(answer)

    def refuse_peer(self, peer: NodeId, why: str, now_ms: int) -> None:
        """Records that a peer's message violated the protocol and was dropped. `why` completes a sentence
        that begins with the peer's name."""
        count = self.refusals.note(peer, why, now_ms)
        if count:
            self._peers.log_refused(peer, why, count)

    def enqueue(self, event: Event) -> None:
        """Queues any other event for Raft, such as `Unreachable`."""
        self._inbox.append(event)

    def enqueue_first(self, event: Event) -> None:
        """Queues an event for Raft ahead of all others."""
        self._inbox.appendleft(event)

    def change_membership(
        self, change: MembershipChange, on_changed: OnChanged, *, heard_after_ms: int = LONG_AGO_MS
    ) -> None:
        """Proposes a membership change, if this node leads. `on_changed` is called once. Voters that have not
        responded since `heard_after_ms` count as down."""
        if self.stopping:
            on_changed(errors.shutting_down())
            return
        ticket = self._leading.new_ticket()
        self.membership.track(ticket, on_changed)
        self._inbox.append(ChangeMembership(ticket=ticket, change=change, heard_after_ms=heard_after_ms))

    def fail_requests(self) -> None:
        """Fails all requests because the node is stopping."""
        self.stopping = True
        self.reject_clients(errors.shutting_down(), "this node is stopping")

    def close(self) -> bool:
        """Releases the read snapshot after the last turn. Returns whether the state may be flushed: a partly
        applied entry must not reach the disk, because the next start applies it again."""
        is_whole = not self.is_amid_entry and not self.fence.damage
        self.applying.forget()
        return is_whole

    def stop_applying(self) -> None:
        """Drops the committed entries, because the state is damaged."""
        self.applying.forget()
        self.applying.hand_out_views()  # whose callers find the damage, and would otherwise wait forever

    def reject_clients(self, refusal: RequestError, why: str) -> None:
        """Ends all requests, watches and deliveries of this node's clients."""
        # A command that never reached a leader is certainly not applied. The others have an unknown outcome.
        self.proposals.fail_waiting(refusal)
        self.proposals.give_up(why)
        self.membership.give_up(why)
        self.reads.fail_all(refusal)
        self.watches.shut_down(why)
        self.deliveries.shut_down(why)
        self.queue_waiters.wake_all()

    # --- completed I/O ------------------------------------------------------------------------

    def log_written(self) -> None:
        """Handles the completion of the log write: sends the messages that had to wait until it was durable,
        and notifies Raft."""
        write, self._current_write = self._current_write, None
        assert write is not None
        self._applies_after_write = False
        if write.snapshot is not None:
            self._install(write.snapshot)
        self._send_all(write.messages)
        last = write.entries[-1] if write.entries else None
        if last is not None:
            self.entry_traces.log_written(last.index)
        persisted = Persisted(
            hard_state=write.hard_state,
            last_index=None if last is None else last.index,
            last_term=None if last is None else last.term,
        )
        # The common write has only entries. It needs no turn, unless it commits some (`has_work`).
        if write.hard_state is None and write.snapshot is None:
            self.raft.step(persisted, self.now_ms)
            self._start_write()
        else:
            self._inbox.append(persisted)

    def snapshot_sent(self, target: NodeId, *, succeeded: bool) -> None:
        """Reports the end of a snapshot transfer to Raft."""
        if succeeded:
            self.maintenance.snapshot_sent(target)
        self._inbox.append(SnapshotReported(target=target, succeeded=succeeded))

    # --- turns --------------------------------------------------------------------------------

    @property
    def deadline_ms(self) -> int:
        """When the next turn is due if no event arrives earlier."""
        if self.raft.has_unapplied and self._defers_applying():
            return min(self._timers_due_ms(), self._batches.due_ms)
        return self._timers_due_ms()

    def _timers_due_ms(self) -> int:
        return min(
            self.raft.deadline_ms,
            self._checks_due_ms,
            self.health.due_ms,
            self._expiry.due_ms,
            self.deliveries.deadline_ms,
        )

    @property
    def has_work(self) -> bool:
        """Whether another turn is due at once."""
        may_apply = self.applying.may_proceed or (
            self.raft.has_unapplied and not self._defers_applying() and self.has_memory
        )
        return bool(self._inbox) or self._has_released or (may_apply and not self._applies_after_write)

    def _defers_applying(self) -> bool:
        """Returns whether committed entries wait for later ones (`follower_batches`)."""
        return (
            not self._batches.is_due(self.now_ms)
            and self.raft.leader_id is not None
            and not self.reads.in_flight
            and not self._has_waiters()
        )

    def _has_waiters(self) -> bool:
        """Returns whether a client's response or event may depend on the next entry that is applied here."""
        return self.raft.leads or self.proposals.in_flight > 0 or self._follows_commits()

    def _follows_commits(self) -> bool:
        """Returns whether watches, long polls or reads here wait for commits. The leader then sends each
        commit index at once, instead of with its next entries or heartbeat."""
        return self.watches.is_used or bool(self.queue_waiters) or self.reads.waits

    @property
    def has_memory(self) -> bool:
        """Whether more entries may be applied before the next flush ends. This bounds the unflushed rows when
        the disk is slow or full."""
        return self.store.memory_bytes < self.settings.memory_bytes_max or bool(self.fence.damage)

    @property
    def awaited_write(self) -> object:
        """Identifies the disk write that holds up this node, if any: a flush once the memory is used up, or
        else the log write in flight."""
        has_entries = bool(self.applying) or self.raft.has_unapplied
        is_blocked = has_entries and not self.has_memory and not self.applying.may_proceed
        return self.store.applied.index if is_blocked else self._current_write

    @property
    def damage(self) -> str:
        """See `Fence.damage`."""
        return self.fence.damage

    @property
    def scan_results(self) -> ScanResults:
        return self.fence.scans

    @property
    def is_amid_entry(self) -> bool:
        """Whether an entry is partly applied, so that the state matches no log index."""
        return self.applying.is_amid_entry

    @property
    def leader_id(self) -> NodeId | None:
        """The leader of the term, if it is known."""
        return self.raft.leader_id

    @property
    def leads(self) -> bool:
        return self.raft.leads

    @property
    def knows_all_committed(self) -> bool:
        """Whether this node leads and has applied all commits of earlier leaders. They precede every entry of
        its own term, so applying one of those proves it."""
        return self.raft.leads and self.state.applied.term == self.raft.term

    def turn(self, now_ms: int, wall_ms: int, take_requests: bool = True) -> None:
        """Steps Raft through all pending events and timers, and handles the results.

        `now_ms` is monotonic. `wall_ms` is Unix time, from which a new leader sets its `LeaderClock`. Without
        `take_requests`, client requests wait for a larger batch. Any exception, such as a storage error or a
        broken invariant, must stop the node. With lease reads, call `raft.set_boot_clock` first.
        """
        self.general_turns += 1
        self._step_events(now_ms, wall_ms)
        # After the events, so that a heartbeat that has already arrived prevents an election timeout.
        self._run_timers(now_ms, wall_ms)
        self._advance(now_ms, wall_ms, take_requests)
        self._maintain_state(now_ms)
        if now_ms >= self._checks_due_ms:
            self._run_periodic_checks(now_ms)

    def short_turn(self, now_ms: int, wall_ms: int, take_requests: bool = True) -> None:
        """Like `turn`, if only requests, Raft messages and log writes have happened since the last one."""
        if now_ms >= self._timers_due_ms():
            self.turn(now_ms, wall_ms, take_requests)
            return
        self.short_turns += 1
        self._step_events(now_ms, wall_ms)
        if self._advance(now_ms, wall_ms, take_requests):
            self._maintain_state(now_ms)

    def _step_events(self, now_ms: int, wall_ms: int) -> None:
        self.now_ms, self._wall_ms = now_ms, wall_ms
        if self._heartbeat_responses:
            self._note_followers(now_ms)
        while self._inbox:
            self.raft.step(self._inbox.popleft(), now_ms)

    def start_broadcasts(self) -> None:
        """Makes the expiry check due if a channel has something to deliver."""
        if self.leads and any(channel_rows.busy(self.state)):
            self._expiry.due_ms = 0

    def _run_timers(self, now_ms: int, wall_ms: int) -> None:
        """Runs those that are due. The commands of the expiry share this turn's entry."""
        if now_ms >= self.raft.deadline_ms:
            self.raft.step(TimePassed(), now_ms)
        if now_ms >= self._expiry.due_ms:
            self._clock.pending, self._clock.is_reviewed = None, False
            stamp_ms = self._stamp_ms(now_ms, wall_ms) if self.leads else None
            level = self.store.applied.configuration.level
            self._expiry.tick(
                self,
                now_ms,
                stamp_ms or 0,
                leaps=self._clock.leaps,
                corrects=self._clock.pending is not None,
                answers_before=self.maintenance.erasures.sweep_revision(self.state, self.time_ms(now_ms)),
                level=level,
                is_paused=0 < level < self.settings.expiry_level,
                slack_ms=self.health.latency.slack_ms,
            )
        if now_ms >= self.health.due_ms:
            self.health.check(now_ms)

    def _advance(self, now_ms: int, wall_ms: int, take_requests: bool) -> bool:
        """Passes the requests to Raft, and performs its effects. Returns whether there were entries to
        apply."""
        raft = self.raft
        # Acknowledgements submit commands, so they come first and share this turn's entry.
        self.deliveries.tick(now_ms, has_proposals=take_requests and self.proposals.has_waiting)
        if take_requests and self._leading.has_requests(now_ms):
            self._dispatch_requests(now_ms, wall_ms)
        had_held, was_applying = self.proposals.has_held, bool(self.applying)
        may_apply = raft.has_unapplied and not self._defers_applying()
        if may_apply and (was_applying or not self.has_memory):
            may_apply = False
            self.applying.withhold(now_ms)
        ready = raft.take_ready(may_apply)
        self._batches.note_ready(ready, now_ms)
        self._handle_ready(ready, now_ms)
        self._has_released = self.proposals.advance(
            max(now_ms, self.applying.applied_ms), self.applying.committed_ms, self._leader_lag_ms
        )
        # Applying a group may have released the next commands of its stream (`Proposals.must_forward`).
        if had_held and take_requests and not raft.leads:
            self._dispatch_requests(now_ms, wall_ms)
        return was_applying or may_apply

    def _maintain_state(self, now_ms: int) -> None:
        """Does the work that applied entries may have made due."""
        self._clock.follow(self.machine.clock_ms, now_ms)
        self.fence.answer_digest()
        self.maintenance.flush_if_due(now_ms)

    def _dispatch_requests(self, now_ms: int, wall_ms: int) -> None:
        """Proposes the waiting commands and requests read indexes, or forwards both to the leader."""
        leads = self.raft.leads
        if leads and not self.growth.takes_writes:
            # Reads need no disk space. Writes wait until `_run_periodic_checks` rejects them.
            self._leading.request_forwarded_reads(now_ms)
            self._leading.request_local_reads(now_ms)
            return
        if leads:
            stamp_ms = self._stamp_ms(now_ms, wall_ms)
            # Otherwise requests wait until a majority of the voters has reported its clocks, and a new
            # cluster's log has its feature level.
            if stamp_ms is not None and not self.members.must_set_first_level:
                self._leading.propose(now_ms, stamp_ms, self._clock.pending)
                self._leading.request_local_reads(now_ms)
            return
        self._leading.refuse_forwarded()
        if self.raft.leader_id is not None:
            self._leading.forward_requests(self.raft.leader_id, now_ms)

    def _stamp_ms(self, now_ms: int, wall_ms: int) -> int | None:
        """Returns the timestamp for this leader's next batch, or None while too few voters have reported
        their clocks. Also refreshes the batch's clock correction, which reads the state and is therefore
        cached."""
        clock, configuration = self._clock, self.raft.configuration
        stamp_ms = clock.read(self.raft.term, configuration, now_ms=now_ms, wall_ms=wall_ms)
        if stamp_ms is not None and not clock.is_reviewed:
            clock.is_reviewed = True
            if levels.is_served(self.store.applied.configuration.level):
                clock.pending = clock.correction(configuration, self.state, now_ms=now_ms, wall_ms=wall_ms)
        return stamp_ms

    def _note_followers(self, now_ms: int) -> None:
        """Records the clocks and free space that followers have reported in heartbeat responses."""
        for answer in self._heartbeat_responses:
            # A response from another term is a rejection or is stale, and must not set this leader's clock.
            if answer.wall_ms is not None and answer.term == self.raft.term:
                self._clock.note_clock(answer.sender, answer.wall_ms, now_ms)
                self.growth.note_fullness(answer.sender, answer.fullness)
                self.health.note_report(answer)
        self._heartbeat_responses.clear()

    def time_ms(self, now_ms: int) -> int:
        """Returns replicated time in Unix milliseconds. It keeps advancing between entries."""
        return max(self.machine.clock_ms, self._clock.running_ms(self.raft.term, now_ms))

    def clock_skews(self) -> dict[NodeId, int]:
        """Returns the offsets of the voters' clocks that were too far from the median in the last turn. Only
        a leader knows them."""
        if not self.leads:
            return {}
        return self._clock.skews(self.raft.configuration, now_ms=self.now_ms, wall_ms=self._wall_ms)

    def time_ahead_ms(self) -> int:
        """Returns how far replicated time is ahead of the voters' clocks, or 0 unless this node leads and
        knows those clocks."""
        if not self.leads or self._stamp_ms(self.now_ms, self._wall_ms) is None:
            return 0
        return self._clock.replicated_ahead_ms(
            self.raft.configuration, now_ms=self.now_ms, wall_ms=self._wall_ms
        )

    def _handle_ready(self, ready: Ready, now_ms: int) -> None:
        """Performs the effects of a `Ready`, in the order that `kvraft.raft.ready` prescribes."""
        self.is_amid_ready = True
        if ready.role_change is not None:
            self._leaderless_since_ms = now_ms if ready.role_change.leader is None else None
            self._leader_lag_ms = 0
            self._clock.forget_others()
            self.growth.forget_others()
            self.health.note_role_change()
            self._on_role_change(ready.role_change)
            if self.members.must_set_first_level:
                self._expect_requests(now_ms)
            if self.leads:
                self.entry_traces.forget()
            else:
                self.deliveries.lose_leadership(ready.role_change.leader or 0)
        # Before any message is sent, because it may be for a new member.
        self.members.update_peers()
        for invalid in ready.invalid_messages:
            self.refuse_peer(invalid.peer, invalid.error, now_ms)
        has_outcomes = ready.proposed or ready.refused
        if has_outcomes:
            self._leading.trace_proposals(ready)
        # Before the log write, so that the followers write in parallel with the leader.
        self._send_all(ready.messages)
        self._collect_write(ready)
        was_idle = self._current_write is None
        self._start_write()
        self.is_amid_ready = False
        # The leader waits for that write, and applying would delay its start or its acknowledgement.
        self._applies_after_write = was_idle and self._current_write is not None and not self._has_waiters()
        if has_outcomes:
            self._leading.report_proposals(ready)
            self.membership.report(ready)
        if self.fence.damage:
            return
        self.applying.add(ready.committed, now_ms)
        for order in ready.send_snapshots:
            if not self.scan_results.may_send_snapshot:
                self.snapshot_sent(order.target, succeeded=False)
                continue
            # A snapshot must be the state at a log index, so it waits for the committed entries.
            self.applying.when_applied(partial(self._peers.send_snapshot, order), survives_snapshot=False)
        if not self._applies_after_write:
            self.applying.apply_some(now_ms)
        if ready.confirmed_reads or ready.failed_reads:
            self._leading.report_reads(ready)
        if self.reads.in_flight:
            self.reads.run(self.state.applied.index, self.machine.revision)

    def _send_all(self, messages: list[Message]) -> None:
        """Sends Raft messages. Adds to heartbeats and their responses what Raft cannot know, as it has no
        clock or I/O."""
        for message in messages:
            if isinstance(message, HeartbeatResponse):
                self._complete_response(message)
            elif isinstance(message, Heartbeat):
                self._complete_heartbeat(message)
            self._peers.send(message)

    def _complete_response(self, response: HeartbeatResponse) -> None:
        response.wall_ms, response.fullness = self._wall_ms, self.growth.own
        response.follows_commits, response.disk_ms = self._follows_commits(), self.health.latency.own_ms
        response.fault, response.delay_ms = self.health.fault, self.leader_transfers.delay_ms

    def _complete_heartbeat(self, heartbeat: Heartbeat) -> None:
        latency = self.health.latency
        heartbeat.delay_ms = self.leader_transfers.delay_ms
        heartbeat.disk_ms, heartbeat.fastest_disk_ms = latency.own_ms, latency.fastest_ms
        heartbeat.lag_ms = self.now_ms - self.applying.committed_ms if self.applying else 0

    def _collect_write(self, ready: Ready) -> None:
        """Adds a `Ready` to the next log write. A snapshot goes first, because it discards earlier
        entries."""
        snapshot = self.maintenance.unstage(ready.install_snapshot)
        if snapshot is not None:
            self._next_write.install(snapshot)
        self._next_write.add(ready)

    def _start_write(self) -> None:
        """Starts the next log write, if none is in flight. The state cannot be replaced during a flush, so a
        snapshot and whatever depends on it then wait."""
        if self._current_write is not None or not self._next_write:
            return
        if self._next_write.snapshot is not None and self.maintenance.holds_back_snapshot:
            write = self._next_write.take_hard_state()
        else:
            write, self._next_write = self._next_write, PendingWrite()
        if write.is_durable_already:
            # These messages waited only for the previous write, which is durable.
            self._send_all(write.messages)
            return
        self._current_write = write
        self._disk.write_log(write.record(self.raft.hard_state))

    def _install(self, snapshot: InstalledSnapshot) -> None:
        """Replaces the state with a received snapshot, once the log's record of it is durable."""
        self.applying.forget()
        self.state = self.store = self._disk.open_state(snapshot.generation)
        self.machine = Machine(self.store)
        self.store.history.begin(self.machine.revision, self.settings.history_limits)
        self.watches.replace_state(self.store, self.machine.revision)
        self.queue_waiters.wake_all()
        # The snapshot may include pending requests, but their results cannot be read from it.
        self.proposals.skipped()
        self.membership.give_up("a snapshot replaced the log entries that contained the result")
        self.fence.open()  # a diverged state has been replaced
        self._inbox.append(SnapshotInstalled(index=snapshot.metadata.index))
        self.maintenance.installed()

    def _run_periodic_checks(self, now_ms: int) -> None:
        """Runs the checks that depend on time rather than on an event: request timeouts, automatic membership
        changes, leadership transfers, the digest comparison and state rewrites."""
        self.members.tick(now_ms)
        # Requests have no timers of their own, so this interval is the precision of their timeouts.
        idle = self.proposals.in_flight == 0 and self.reads.in_flight == 0 and not self.members.waits
        self._checks_due_ms = now_ms + (500 if idle else 100)
        since_ms = self._leaderless_since_ms
        leaderless_ms = 0 if since_ms is None else now_ms - since_ms
        self.proposals.expire(now_ms, leaderless_ms)
        self.reads.expire(now_ms, leaderless_ms, self.machine.revision)
        self.growth.tick()
        self.leader_transfers.tick(now_ms)
        # `_dispatch_requests` leaves forwarded requests queued while the leader cannot write. With NO_LEADER
        # the follower retries, because another voter can take over. NO_SPACE fails the writes.
        if self.leads and not self.growth.takes_writes:
            self._leading.refuse_forwarded(Reason.NO_LEADER if self.growth.can_commit else Reason.NO_SPACE)
        self.fence.compare_if_due(now_ms)
        self.maintenance.rewrite_if_due(now_ms)

"""A machine and the process on it: a real `Replica` between a simulated network, disk and clock.

The process may be killed between any two effects of a turn (`fuse`), paused, and started again from
what its disk holds. While it is paused nothing it is told is lost; it happens on resumption.
"""

from __future__ import annotations

import math
import random
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, replace
from itertools import count
from operator import attrgetter

from kvraft.api.errors import RequestError
from kvraft.node.protocols import levels
from kvraft.node.protocols.divergence import DigestAnswer, DigestMessage, DigestQuestion, DivergenceFound
from kvraft.node.protocols.forwarding import ForwardAnswer, ForwardedGroup, ForwardedRead, ForwardRequest
from kvraft.node.protocols.levels import FeatureLevelError
from kvraft.node.replica.replica import Replica
from kvraft.node.replica.turn_timer import TURN_S, TurnTimer
from kvraft.node.settings import NodeSettings
from kvraft.node.watches import watched_keys
from kvraft.raft.configuration import NOBODY, Configuration
from kvraft.raft.events import Unreachable
from kvraft.raft.messages import Message, RequestVote, RequestVoteResponse
from kvraft.raft.ready import RoleChange, SendSnapshot
from kvraft.raft.settings import Settings
from kvraft.raft.types import Index, NodeId, Term
from kvraft.rpc.commands import forwarded_commands
from kvraft.storage.errors import DamagedStateError
from kvraft.storage.interfaces import (
    Cleaned,
    Identity,
    InstalledSnapshot,
    LogStorage,
    LogWrite,
    StateStore,
    StateView,
)
from tests.sim import monitor
from tests.sim.checkers.durability import check_persisted, check_promise, check_state_behind_log
from tests.sim.checkers.invariants import ClusterChecker
from tests.sim.checkers.states import StateAgreement
from tests.sim.disk import SimulatedDisk
from tests.sim.network import Network
from tests.sim.raft_safety import Journal, WatchedRaft
from tests.sim.report import Report
from tests.sim.timeline import MS_US, Timeline
from tests.sim.transfers import Reception, send_snapshot
from tests.sim.upgrades import NEW

NEVER_US = 1 << 62
GATHER_US = 2 * MS_US
"""How long a process lets things gather before it takes a turn."""
COMMAND_WORK_MAX = 2 * 250
"""What the last command of a turn may cost, unless the run sets `World.command_work_max`. Half is for the
unflushed tombstones that its scans skip, which the node charges to the turn too."""
EPOCH_MS = 1_700_000_000_000
CLOCKS_AHEAD_MS_MAX = 200_000
"""Further than most clocks are ever set, and than quick ones come in a run."""


def _may_propose(group: ForwardedGroup) -> bool:
    """As the service asks."""
    try:
        forwarded_commands.check_commands(group.commands, group.term)
    except RequestError:
        return False
    return True


class Killed(Exception):
    """The process ends in the middle of what it was doing."""


@dataclass(slots=True)
class Clock:
    """A machine's clocks: the monotonic one runs a little fast or slow, the other is set now and then."""

    rate: float
    wall_ahead_ms: int


class World:
    """What all machines share."""

    def __init__(
        self,
        *,
        timeline: Timeline,
        network: Network,
        report: Report,
        journal: Journal,
        invariants: ClusterChecker | None,
        agreement: StateAgreement | None,
        settings: NodeSettings,
        raft_settings: Settings,
        members: Configuration,
        transfer_cuts: float,
    ) -> None:
        self.timeline = timeline
        self.network = network
        self.report = report
        self.journal = journal
        self.invariants = invariants
        """None, as the agreement may be: only what clients see is checked."""
        self.agreement = agreement
        self.settings = settings
        self.raft_settings = raft_settings
        self.members = members
        """Of the cluster when it begins."""
        self.transfer_cuts = transfer_cuts
        """How likely a snapshot's transfer breaks at each of its steps."""
        self.contended: random.Random | None = None
        """The nodes' chance, where elections are to collide."""
        self.new_build = NEW
        """The version that an upgrade installs."""
        self.command_work_max = COMMAND_WORK_MAX
        watched_keys.PRIORITIES.seed(0)
        self.work_us = 0
        """What a unit of work takes a node."""
        self.machines: dict[NodeId, Host] = {}
        """All there are: also those whose nodes are yet to join, or were removed."""
        self.hosts: dict[NodeId, Host] = {}
        """Those of the members."""
        self.on_crash: Callable[[Host], None] = lambda _: None
        self.on_snapshot_waiting: Callable[[Host], None] = lambda _: None
        """Told of the sender of a snapshot that has arrived and has to wait for a flush."""
        self.on_elected: Callable[[Host, Term], None] = lambda _, __: None
        """Told of each node that begins to lead."""
        self.on_clock_set: Callable[[], None] = lambda: None
        """Called after each fault of the kind "clock set"."""
        self.on_heard: Callable[[Host, NodeId], None] = lambda _, __: None
        """Told of each node that hears another one."""
        self.on_health_change: Callable[[Host], None] = lambda _: None
        self.cpu_delay_s: Callable[[Host], float] = lambda _: 0.0

    def holders(self, index: Index, term: Term) -> list[NodeId]:
        """The machines on whose disks this entry is."""
        return [node_id for node_id, host in self.machines.items() if host.disk.log.holds(index, term)]


class Host:
    """Implements `kvraft.node.ports.Peers` and stands before the disk as `kvraft.node.ports.Disk`."""

    def __init__(self, world: World, identity: Identity, chance: random.Random, clock: Clock) -> None:
        self.world = world
        self.node_id = NodeId(identity.node_id)
        self.name = f"n{identity.node_id}"
        self.chance = chance
        self.clock = clock
        members = world.members if self.node_id in world.members.members else NOBODY
        self.disk = SimulatedDisk(world.timeline, chance, world.report, identity, members)
        self.disk.process = self
        self.build = levels.OWN
        """The program that is started here."""
        self.own_settings: dict[str, int] = {}
        """The Raft settings that differ from the world's."""
        self.life: int = 0
        self.replica: Replica | None = None
        self.may_be_damaged, self.damage, self.damaged_term = False, "", 0
        """Whether `damage.py` has struck; what the node has found, and in which term."""
        self.reseeded_at = (0, 0)
        """The term and index of the last reseed. A shorter log names the disk that this node has lost."""
        self.is_paused = False
        self.fuse: int | None = None
        """After so many effects the process dies."""
        self.trap: Callable[[Message], bool] | None = None
        """The process dies once it has sent such a message."""
        self.reception: Reception | None = None
        """The snapshot that is being received."""
        self.on_death: list[Callable[[], None]] = []
        """What the clients of this life learn from its end."""
        self._backlog: deque[Callable[[], None]] = deque()
        self._vote_deadlines_ms: dict[tuple[NodeId, bool], int] = {}
        """Of the latest RequestVote RPCs, as in `PeerNetwork.vote`."""
        self._booted_us = 0
        self._boot_clock_zero_us = 0
        self._suspended_us: int | None = None
        self._origin_ms = 0
        self._turn_due_us = NEVER_US
        self._is_steady = False
        """As in `Node`, but everything that clients do counts as steady."""
        self._busy_until_us = 0
        """A turn has taken so long, by the work it did."""
        self.slowdown = 1
        """How many times as long as `World.work_us` this node takes."""
        world.network.receivers[self.node_id] = self._receive

    # --- the process --------------------------------------------------------------------------

    @property
    def is_up(self) -> bool:
        return self.replica is not None

    @property
    def leads(self) -> bool:
        return self.replica is not None and self.replica.leads

    @property
    def is_applying(self) -> bool:
        """Whether the work of the last turn still occupies the CPU."""
        return self.world.timeline.now_us < self._busy_until_us

    def boot(self) -> None:
        """Starts a process from what the disk holds."""
        assert self.replica is None
        world = self.world
        self._booted_us = world.timeline.now_us
        self._suspended_us = None
        self._origin_ms = self.chance.randrange(1_000_000)
        self._turn_due_us, self._is_steady = NEVER_US, False
        log, state = self.disk.boot(self._told_by_disk)
        try:
            replica = self._replica(log, state)
        except FeatureLevelError:
            world.report.events["too old a program refused to start"] += 1
            self.build = self.world.new_build
            replica = self._replica(log, state)
        replica.raft = WatchedRaft(replica.raft, world.journal, world.invariants, world.holders)
        self.replica = replica
        monitor.start(self)
        if self.damage:
            replica.fence.close_damaged(self.damage)
        replica.fence.on_damage = self._on_damage
        if world.agreement is not None:
            world.agreement.booted(self.node_id, replica)
        if world.report.is_traced:
            recovered = log.recovered
            self.say(
                f"starts: term {recovered.hard_state.term}, log {recovered.base_index + 1}.."
                f"{recovered.last_index}, state {state.applied.index}"
            )
        self.wake()

    def _replica(self, log: LogStorage, state: StateStore) -> Replica:
        settings = replace(self.world.raft_settings, **self.own_settings)
        if self.build.level_max < settings.lease_level:
            if log.recovered.hard_state.promise_ms:
                raise FeatureLevelError("an older version cannot read this log")
            settings = replace(settings, lease_reads=False)
        replica = Replica(
            node_id=self.node_id,
            settings=replace(self.world.settings, build=self.build, expiry_level=1),
            raft_settings=settings,
            log=log,
            state=state,
            peers=self,
            disk=self,
            on_role_change=self._on_role_change,
            rng=self.world.contended or self.chance,
            now_ms=self.now_ms(),
        )
        if self.node_id == 2 and replica.settings.turn_work_max > 5:
            # Each step of this node waits 2 ms for a page, so it pauses where the others do not.
            replica.applying.timer = TurnTimer(count(step=0.002).__next__, count().__next__)
            replica.settings = replace(replica.settings, flush_replay_ms=200)
        replica.pacer.start(
            lambda: self.world.timeline.after(MS_US, self.post, self.life, self._resume_fanouts)
        )
        return replica

    def _resume_fanouts(self) -> None:
        """As `Node._resume`."""
        self.world.report.events["fan-out continues"] += 1
        try:
            self.replica.pacer.resume()
        except DamagedStateError as error:
            self.find_damage(error)
        self._schedule(self._time_of(self.replica.deadline_ms))

    def find_damage(self, error: DamagedStateError) -> None:
        """As `Node.fail`."""
        if self.replica is not None:
            self.replica.fence.report(error)
            self._is_steady = False
            self.wake()

    def _on_damage(self, finding: str) -> None:
        assert self.may_be_damaged, f"{self.name} has damage of another node or time: {finding}"
        self.world.report.events["damage found"] += 1
        self.damage, self.damaged_term = finding, self.replica.raft.term

    def is_too_old(self) -> None:
        """The program stops, and somebody starts the new one."""
        self.build = self.world.new_build
        self.crash("of too old a program")
        self.world.timeline.after(100 * MS_US, lambda: self.is_up or self.boot())

    def crash(self, why: str) -> None:
        """The process is gone at once, and with it whatever was not durable."""
        if self.replica is None:
            return
        self.world.report.fault(f"crash {why}", self.name)
        self.replica = None
        self.life += 1
        self.is_paused = False
        self.fuse = self.trap = None
        self._backlog.clear()
        if self.reception is not None:
            self.reception.receiver_died()
            self.reception = None
        self.disk.crash()
        self.world.network.node_died(self.node_id)
        tell, self.on_death = self.on_death, []
        for each in tell:
            each()
        self.world.on_crash(self)

    def stop(self, why: str) -> None:
        """As a node that cannot go on does."""
        self.crash(why)

    def post(self, life: int, action: Callable[[], None]) -> None:
        """Does something in this life of the process, later if it is paused."""
        if life != self.life or self.replica is None:
            return
        if self.is_paused:
            self._backlog.append(action)
        else:
            action()

    def pause(self) -> None:
        self.is_paused = True

    def suspend(self) -> None:
        """Pauses the machine, whose monotonic clock stops too."""
        self.pause()
        self._suspended_us = self.world.timeline.now_us

    def resume(self) -> None:
        """Everything that came meanwhile happens now."""
        if not self.is_paused:
            return
        self.is_paused = False
        if self._suspended_us is not None:
            self._booted_us += self.world.timeline.now_us - self._suspended_us
            self._suspended_us = None
        life = self.life
        while self._backlog and self.life == life:
            self._backlog.popleft()()
        if self.life == life:
            self.wake()

    def say(self, what: str) -> None:
        self.world.report.say(self.name, what)

    # --- clocks -------------------------------------------------------------------------------

    def now_ms(self) -> int:
        elapsed_us = self.world.timeline.now_us - self._booted_us
        return self._origin_ms + int(elapsed_us * self.clock.rate) // 1000

    def boot_ms(self) -> int:
        return int((self.world.timeline.now_us - self._boot_clock_zero_us) * self.clock.rate) // 1000

    def set_clock_rate(self, rate: float) -> None:
        """Changes the rate of the monotonic clock and the boot clock, without a step in either."""
        now_us, ratio = self.world.timeline.now_us, self.clock.rate / rate
        running_until_us = self._suspended_us or now_us
        self._booted_us = running_until_us - math.ceil((running_until_us - self._booted_us) * ratio)
        self._boot_clock_zero_us = now_us - math.ceil((now_us - self._boot_clock_zero_us) * ratio)
        self.clock.rate = rate
        if self.is_up:
            self.wake()  # the next turn was scheduled at the old rate

    def wall_ms(self) -> int:
        return EPOCH_MS + self.world.timeline.now_us // 1000 + self.clock.wall_ahead_ms

    def _time_of(self, local_ms: int) -> int:
        due_us = self._booted_us + int((local_ms - self._origin_ms) * 1000 / self.clock.rate) + 2
        return max(due_us, self.world.timeline.now_us)

    # --- turns --------------------------------------------------------------------------------

    def wake(self) -> None:
        """A turn is due soon."""
        self._schedule(self.world.timeline.now_us + 1 + int(self.chance.random() * GATHER_US))

    def _schedule(self, due_us: int) -> None:
        due_us = max(due_us, self._busy_until_us)
        if due_us < self._turn_due_us:
            self._turn_due_us = due_us
            self.world.timeline.at(due_us, self._turn_if_due, self.life, due_us)

    def _turn_if_due(self, life: int, due_us: int) -> None:
        if life != self.life or due_us != self._turn_due_us:
            return
        self._turn_due_us = NEVER_US
        if not self.is_paused:
            self.turn()

    def turn(self) -> None:
        """One turn of the replica, and what is known of it checked."""
        replica = self.replica
        assert replica is not None
        replica.raft.set_boot_clock(self.boot_ms())
        replica.machine.allowance = self.world.settings.turn_work_max  # a turn may apply nothing
        turn, self._is_steady = replica.short_turn if self._is_steady else replica.turn, True
        try:
            turn(self.now_ms(), self.wall_ms())
        except Killed:
            self.crash("in a turn")
            return
        except FeatureLevelError:
            self.is_too_old()
            return
        except DamagedStateError as error:
            if not replica.fence.survives(error):
                raise
            self.wake()
            return
        work = self.world.settings.turn_work_max - replica.machine.allowance
        assert work <= self.world.settings.turn_work_max + self.world.command_work_max, (
            f"a turn was {work} units of work"
        )
        busy_us = work * self.world.work_us * self.slowdown
        if self.node_id == 2 and self.world.settings.turn_work_max > 5:
            busy_us = min(busy_us, int(TURN_S * 1e6))  # its timer forfeits the rest of the allowance
        self._busy_until_us = self.world.timeline.now_us + busy_us
        if self.world.agreement is not None and not self.damage:
            self.world.agreement.observe(self.node_id, replica)
            ahead_ms = replica.machine.clock_ms - EPOCH_MS - self.world.timeline.now_us // 1000
            assert ahead_ms < CLOCKS_AHEAD_MS_MAX, f"{self.name}: replicated time is {ahead_ms} ms ahead"
            check_state_behind_log(replica.state.applied, self.disk.log)
            check_persisted(replica.raft, self.disk.log)
        if replica.has_work:
            self.wake()
        self._schedule(self._time_of(replica.deadline_ms))

    def _effect(self) -> None:
        """Before each effect: the fuse may have burnt down."""
        if self.fuse is not None:
            self.fuse -= 1
            if self.fuse < 0:
                raise Killed

    def _told_by_disk(self, what: str) -> None:
        replica = self.replica
        assert replica is not None
        self._is_steady &= what == "log_written"
        try:
            attrgetter(what)(replica)()
        except Killed:
            self.crash("in a turn")
            return
        self.wake()

    # --- Peers --------------------------------------------------------------------------------

    def send(self, message: Message) -> None:
        self._effect()
        if self.world.report.is_traced:
            self.say(f"-> n{message.target} {message}")
        if self.world.invariants is not None and self.replica is not None:
            check_promise(message, self.replica.raft, self.disk.log)
        if isinstance(message, RequestVoteResponse) and self._is_late(message):
            self.world.report.events["vote too late"] += 1
            return
        self.world.network.send(self.node_id, message.target, message)
        if self.trap is not None and self.trap(message):
            raise Killed

    def _is_late(self, vote: RequestVoteResponse) -> bool:
        return self.now_ms() > self._vote_deadlines_ms[vote.target, vote.pre_vote]

    def forward(self, leader: NodeId, request: ForwardRequest) -> bool:
        self._effect()
        sent = self.world.network.forward(self.node_id, leader, request)
        if sent and self.world.report.is_traced:
            self.say(f"=> n{leader} {request}")
        return sent

    def answer(self, follower: NodeId, answer: ForwardAnswer) -> None:
        self._effect()
        if self.world.report.is_traced:
            self.say(f"=> n{follower} {answer}")
        self.world.network.answer(self.node_id, follower, answer)

    def log_refused(self, peer: NodeId, why: str, count: int) -> None:
        self.say(f"refuses n{peer}, which {why}")

    def send_digest(self, peer: NodeId, message: DigestMessage) -> None:
        self.world.network.send(self.node_id, peer, message)

    def disconnect(self, node_id: NodeId) -> None:
        """Whoever was removed is shut down."""

    def follow(self, members: Configuration) -> None:
        pass

    def log_diverged(self, node: NodeId, index: Index) -> None:
        assert self.world.agreement is None, f"the state of n{node} differs from the others' at {index}"

    def send_snapshot(self, order: SendSnapshot, view: StateView) -> None:
        self._effect()
        if self.world.report.is_traced:
            self.say(f"=> n{order.target} snapshot {order.snapshot}")
        send_snapshot(self, order, view)

    # --- Disk ---------------------------------------------------------------------------------

    def write_log(self, write: LogWrite) -> None:
        self._effect()
        if self.world.report.is_traced:
            entries = write.entries
            span = f"{entries[0].index}..{entries[-1].index}" if entries else "none"
            self.say(f"writes {write.hard_state} entries {span} {write.installed_snapshot or ''}")
        self.disk.write_log(write)

    def note_write(self, latency_ms: int) -> None:
        self.replica.health.latency.note_write(latency_ms, self.replica.now_ms)

    def flush_state(self, state: StateStore) -> None:
        self._effect()
        self.disk.flush_state(state)

    def compact_log(self, base_index: Index) -> None:
        if self.world.report.is_traced:
            self.say(f"compacts up to {base_index}")
        self.disk.compact_log(base_index)

    def rewrite_state(self, cleaned: Cleaned) -> None:
        self.disk.rewrite_state(cleaned)

    def abandon_rewrite(self) -> None:
        self.disk.abandon_rewrite()

    def rebase_log(self, snapshot: InstalledSnapshot) -> None:
        self._effect()
        if self.world.report.is_traced:
            self.say(f"begins its log anew after {snapshot.metadata.index}")
        self.disk.rebase_log(snapshot)

    def exchange_state(self, generation: int, revision: int, time_ms: int) -> None:
        self.disk.exchange_state(generation, revision, time_ms)

    @property
    def log_is_stalled(self) -> bool:
        return self.disk.log_is_stalled

    @property
    def is_tidy(self) -> bool:
        return self.disk.is_tidy

    def open_state(self, generation: int) -> StateStore:
        self.damage = ""
        return self.disk.open_state(generation)

    def discard_snapshot(self, generation: int) -> None:
        self.disk.discard_snapshot(generation)

    # --- what arrives -------------------------------------------------------------------------

    def _receive(self, source: NodeId, payload: object) -> None:
        self.post(self.life, lambda: self.take(source, payload))

    def take(self, source: NodeId, payload: object) -> None:
        """Something from another node has come."""
        replica = self.replica
        assert replica is not None
        self.world.on_heard(self, source)
        if isinstance(payload, RequestVote):
            if (payload.last_log_term, payload.last_log_index) < self.reseeded_at:
                return  # `RaftServicer` refuses a request for another data directory
            due_ms = self.now_ms() + self.world.raft_settings.vote_timeout_ms
            self._vote_deadlines_ms[payload.sender, payload.pre_vote] = due_ms
        match payload:
            case DigestQuestion() | DigestAnswer() | DivergenceFound():
                replica.fence.receive(source, payload)
                self._is_steady = False
                assert not replica.fence.digests.undecided or self.world.agreement is None, (
                    f"digests of {self.name} and others differ: {replica.fence.digests.undecided}"
                )
                self.world.report.events["digest compared"] += isinstance(payload, DigestAnswer)
            case ForwardedGroup() if not _may_propose(payload):
                self.world.report.events["forwarded group refused"] += 1
            case ForwardedGroup() | ForwardedRead():
                replica.receive_forwarded(source, payload)
            case Unreachable():
                replica.enqueue(payload)
            case _ if isinstance(payload, Message):
                replica.receive(payload)
            case _:
                replica.receive_answer(payload)  # type: ignore[arg-type]
        self.wake()

    def _on_role_change(self, change: RoleChange) -> None:
        if change.role.value == "leader":
            self.world.report.events["leader elected"] += 1
            self.world.on_elected(self, change.term)
        if self.world.report.is_traced:
            self.say(f"is {change.role.value} in term {change.term}, leader {change.leader}")

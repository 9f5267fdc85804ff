"""Cells and their nodes. Each node has its own state and machine, and runs the production cell tasks."""

from __future__ import annotations

import asyncio
import random
from collections import Counter
from collections.abc import Callable, Coroutine
from types import SimpleNamespace

from kvraft.api import errors
from kvraft.api.limits import DAY_MS
from kvraft.internal.v1.command_pb2 import ClockCorrection, Command, CommandBatch
from kvraft.machine import features, leases
from kvraft.machine.machine import BATCH_VERSION, Machine
from kvraft.machine.results import Answer
from kvraft.machine.users.accounts import gateway_leases
from kvraft.machine.work import ENDLESS
from kvraft.node.cells import leading, router
from kvraft.node.cells.cells import Cells
from kvraft.node.disk.erasures import Erasures
from kvraft.node.replica.expiry import CHECK_INTERVAL_MS, Expiry
from kvraft.node.settings import NodeSettings
from kvraft.node.writes.overload import Overload
from kvraft.node.writes.proposals import size_refusal
from kvraft.raft.settings import SLOW_FACTOR
from kvraft.storage.errors import DamagedStateError
from kvraft.storage.interfaces import StateReader
from kvraft.storage.shard_digests import ShardDigests
from tests.sim.cells import damage
from tests.sim.cells.links import Links
from tests.unit.machine.plain_state import PlainState

NODES = 2
"""Of each cell: enough for a follower that lags, and a deposed leader beside a new one."""
OTHER_NODE = 1
"""Not the origin of any entry."""
_LOOK_S = 0.15
"""Makes the shortest disturbance last until the checker has looked."""
_MIDNIGHT_MS = 20_000 * DAY_MS


class Rows(PlainState):
    """A state that reports its writes, and also serves as a view."""

    def __init__(self) -> None:
        super().__init__()
        self.applied = SimpleNamespace(term=0)
        self.shard_digests: ShardDigests | None = None
        self.on_write: Callable[[bytes, bytes | None, bytes | None], None] | None = None

    def put(self, key: bytes, value: bytes, previous: bytes | None) -> None:
        super().put(key, value, previous)
        if self.shard_digests:
            self.shard_digests.replace(key, value, previous)
        if self.on_write:
            self.on_write(key, value, previous)

    def delete(self, key: bytes, previous: bytes) -> None:
        super().delete(key, previous)
        if self.shard_digests:
            self.shard_digests.replace(key, None, previous)
        if self.on_write:
            self.on_write(key, None, previous)

    def view(self) -> Rows:
        view = Rows()
        view.rows = self.rows.copy()
        return view

    def close(self) -> None:
        self.rows = None


def apply_entry(machine: Machine, data: bytes, term: int, level: int, *, is_origin: bool = True) -> Answer:
    """Applies an entry with one command. Only the node that has proposed it computes the whole response."""
    machine.node_id = None if is_origin else OTHER_NODE
    machine.allowance = 2 * ENDLESS - 1  # so that it never pauses
    (group,) = machine.apply(data, term, level)
    return group.answers[0]


class World:
    """Everything in one run."""

    def __init__(
        self,
        seed: int,
        show: Callable[[str], None] | None,
        *,
        cells: int = 0,
        level: int = features.LATEST,
        is_new: bool = False,
    ) -> None:
        """`cells`: how many, or 0 for 3 or 4. `level`: their feature level. A cluster that `is_new` has the
        default quotas, which an upgraded one lacks."""
        self.seed, self.level = seed, level
        self.chance = chance = random.Random(seed)
        self.loop = asyncio.get_running_loop()
        self.show = show
        self.failure: asyncio.Future[BaseException] = self.loop.create_future()
        self.events = Counter[str]()
        self.fault_rate = 0.0
        """The probability of each fault of a call or proposal."""
        self.duplicates_calls = True
        """Whether a call that is safe to repeat may arrive twice, as if some caller had retried it."""
        self.epoch_ms = _MIDNIGHT_MS - chance.randrange(20_000)
        """Replicated time at the start. Most runs cross midnight, where deduplication begins a generation."""
        self.cut_until_s = Counter()
        """By calling and called cell: until when every call is lost."""
        self.erasure_delay_ms = 2_000 if seed % 3 == 0 else DAY_MS
        self.network = None
        """A `network.Network`, with which nodes use the production links instead of `links.Links`."""
        self.observers = []
        """Each has `begin(cell, command)`, `write(key, row, previous)` and `end(answer)` for every entry."""
        self.replaced: list[Cell] = []
        """Earlier incarnations that run again, and get some of the calls to their cell."""
        first = Rows()
        if is_new:
            Machine(first).initialize(level)
        self.cells = [Cell(self, cell_id, first) for cell_id in range(cells or chance.choice((3, 4)))]

    def note(self, event: str, detail: object = "") -> None:
        self.events[event] += 1
        if self.show:
            self.show(f"{self.loop.time():9.4f} {event} {detail}")

    def fail(self, error: BaseException) -> None:
        if not self.failure.done():
            self.failure.set_result(error)

    def spawn(self, call: Coroutine) -> asyncio.Task:
        """Starts a task whose exception fails the run."""
        task = self.loop.create_task(call)
        task.add_done_callback(
            lambda _: task.cancelled() or not task.exception() or self.fail(task.exception())
        )
        return task

    def strikes(self, fault: str) -> bool:
        """Decides whether a fault happens now."""
        if is_struck := self.chance.random() < self.fault_rate:
            self.note(fault)
        return is_struck

    def latency_s(self) -> float:
        return self.chance.uniform(0.001, 0.02)

    def any_node(self) -> Node:
        """Returns a node that a client may know."""
        joined = [cell for cell in self.cells if cell.leader.machine.shards and not cell.is_removed]
        return self.chance.choice(self.chance.choice(joined or self.cells[:1]).nodes)


class Cell:
    """A Raft group, reduced to its committed log. The leader applies each entry first."""

    def __init__(self, world: World, cell_id: int, first: Rows) -> None:
        """`first`: the state with which it begins."""
        self.world = world
        self.first = first
        self.cell_id = cell_id
        self.log: list[tuple[bytes, int]] = []
        self.term = 1
        self.skew_ms = 0
        self.clock = None
        """A `clocks.Clock`, which then replaces `skew_ms`."""
        self.down_until_s = self.full_until_s = self.overloaded_until_s = 0.0
        self.elected_s = self.disturbed_until_s = 0.0
        """When the current leader began to serve, and until when a fault excuses late work."""
        self.fsync_s = 0.0
        self.is_removed = False
        self.nodes = [Node(self, node_id) for node_id in range(1, NODES + 1)]
        self.leader = self.nodes[0]

    @property
    def state(self) -> Rows:
        return self.leader.store

    @property
    def is_up(self) -> bool:
        return not self.is_removed and self.world.loop.time() >= self.down_until_s

    def time_ms(self) -> int:
        if self.clock:
            return self.clock.stamp_ms()
        return self.world.epoch_ms + int(self.world.loop.time() * 1_000) + self.skew_ms

    def correction(self) -> ClockCorrection | None:
        return self.clock and self.clock.correction()

    def commit(self, command: bytes) -> Answer:
        world, leader = self.world, self.leader
        batch = CommandBatch(
            version=BATCH_VERSION,
            time_ms=self.time_ms(),
            correction=self.correction(),
            groups=[{"commands": [command]}],
        )
        self.log.append((batch.SerializeToString(), self.term))
        parsed = Command.FromString(command)
        for observer in world.observers:
            observer.begin(self, parsed)
        leader.store.on_write = self._on_write
        answer = leader.catch_up(len(self.log), is_origin=True)
        leader.store.on_write = None
        if self.clock:
            self.clock.applied()
        if world.show:
            text = " ".join(str(parsed).split())
            world.note("entry", f"cell {self.cell_id}: {text[:400]} -> {str(answer)[:300]!r}")
        for observer in world.observers:
            observer.end(answer)
        for node in self.nodes:
            if node is not leader:
                lag_s = world.chance.uniform(0, 1) if world.strikes("lagging follower") else world.latency_s()
                world.loop.call_later(lag_s, node.follow, len(self.log))
        return answer

    def _on_write(self, key: bytes, row: bytes | None, previous: bytes | None) -> None:
        for observer in self.world.observers:
            observer.write(key, row, previous)

    def disturb(self, duration_s: float) -> None:
        self.disturbed_until_s = max(self.disturbed_until_s, self.world.loop.time() + duration_s + _LOOK_S)

    def elect(self, election_s: float) -> None:
        """Makes the other node the leader."""
        self.term += 1
        self.down_until_s = max(self.down_until_s, self.world.loop.time() + election_s)
        self.elected_s = self.down_until_s
        self.disturb(self.down_until_s - self.world.loop.time())
        self.leader = self.nodes[self.leader.node_id % NODES]
        self.leader.isolated_until_s = 0.0
        self.leader.catch_up(len(self.log))


class SimulatedCells(Cells):
    """`Cells` with the run's clock and randomness."""

    def now_s(self) -> float:
        return self._node.world.loop.time()

    def random_key(self) -> bytes:
        return self._node.world.chance.randbytes(16)

    def report(self, error: Exception):
        if not isinstance(error, errors.RequestError | DamagedStateError):
            self._node.world.fail(error)
        return super().report(error)

    async def track(self, moving: range):
        view, *rest = await super().track(moving)
        damage.may_strike(self._node, view, moving)
        return view, *rest

    def cancel(self) -> None:
        for task in sorted(self._tasks, key=lambda each: int(each.get_name().rpartition("-")[2])):
            task.cancel()


class Node:
    """What `kvraft.node.cells` uses of a node and of its replica."""

    refusal, stopping, is_stopping, room = None, False, False, None
    was_damaged = False

    def __init__(self, cell: Cell, node_id: int) -> None:
        self.world, self.cell, self.node_id = cell.world, cell, node_id
        self.feature_level = cell.world.level
        self.members = SimpleNamespace(records=(), level=self.feature_level, origin=b"")
        self.store = cell.first.view()
        self.index = 0
        self.isolated_until_s = 0.0
        """Until then it reaches only other cells, and does not learn of an election in its own."""
        self.isolated_term = 0
        """The term in which it then believes to lead, or 0."""
        self.replica = self.applying = self.maintenance = self
        self.on_cells_changed, self._is_collecting = None, False
        self.deliveries = SimpleNamespace(reaction_devices={})
        self.proposals = SimpleNamespace(is_full=False, overload=Overload())
        self.settings = NodeSettings()
        self.health = SimpleNamespace(refusal=None)
        self._start()

    def _start(self) -> None:
        self.machine = Machine(self.store)
        self.cells = SimulatedCells(self)
        self.cells.cell_id, self.cells.links = self.cell.cell_id, Links(self)
        self.cells.frames.check_commands = lambda commands, _: self.cells.links.check(
            self.cell.cell_id, commands
        )
        self.cells.identity.is_rejoin_approved = True  # as if `kvctl cell rejoin` were running
        if self.world.network is not None:
            self.world.network.attach(self)
        self._erasures = Erasures(self.world.erasure_delay_ms)
        self._tasks = [self.world.spawn(leading.run(self)), self.world.spawn(self._expire())]

    def stop(self) -> None:
        """Ends every task at its current await."""
        for task in self._tasks:
            task.cancel()
        self.cells.cancel()
        self.cells.frames.close()

    def restart(self) -> None:
        """Loses everything but the state."""
        self.stop()
        self._start()

    @property
    def state(self) -> StateReader:
        return self.machine.reader(self.store)

    @property
    def is_isolated(self) -> bool:
        return self.world.loop.time() < self.isolated_until_s

    @property
    def term(self) -> int:
        return self.isolated_term if self.is_isolated else self.cell.term

    @property
    def knows_all_committed(self) -> bool:
        return bool(self.isolated_term) if self.is_isolated else self is self.cell.leader and self.cell.is_up

    leads = knows_all_committed

    @property
    def leader_id(self) -> int | None:
        return self.cell.leader.node_id if self.world.network and self.cell.is_up else None

    @property
    def revision(self) -> int:
        return self.machine.revision

    def now_ms(self) -> int:
        return int(self.world.loop.time() * 1_000)

    def time_ms(self) -> int:
        return self.cell.time_ms()

    def fail(self, error: BaseException) -> None:
        if not damage.is_repaired(self, error):
            self.world.fail(error)

    async def digest_shards(self) -> None:
        self.store.shard_digests = digests = ShardDigests()
        for key, row in self.store.rows.items():
            digests.replace(key, row, None)
        digests.is_complete = True

    async def confirm_state(self) -> None:
        """The nodes' states are equal by construction."""

    def gather(self, *, arrived: int = 1) -> None:
        """Proposals are not batched."""

    def collect(self, submit: Callable[[], None], **_: int) -> None:
        if not self._is_collecting:
            self._is_collecting = True
            self.world.loop.call_soon(self._take_collected, submit)

    def _take_collected(self, submit: Callable[[], None]) -> None:
        self._is_collecting = False
        submit()

    @property
    def is_busy(self) -> bool:
        return self.world.seed % 2 == 0

    @property
    def slack_s(self) -> float:
        return SLOW_FACTOR * self.cell.fsync_s

    def follow(self, index: int) -> None:
        if not self.is_isolated:
            self.catch_up(index)

    def catch_up(self, index: int, *, is_origin: bool = False) -> Answer | None:
        """Applies the log through an index. Returns the result of the last entry applied."""
        answer = None
        while self.index < index:
            answer = apply_entry(
                self.machine, *self.cell.log[self.index], self.feature_level, is_origin=is_origin
            )
            self.index += 1
            touched = self.machine.touched
            if touched.erased:
                self._erasures.applied(touched.erased, self.machine.clock_ms)
            if touched.cells or touched.posted or touched.received or touched.receipts:
                self.on_cells_changed(touched)
        return answer

    async def fresh(self) -> None:
        if self.health.refusal:
            raise self.health.refusal
        index, is_served = len(self.cell.log), self.cell.is_up and not self.is_isolated
        await asyncio.sleep(self.world.latency_s() / 4)
        if not is_served or self.is_isolated:
            await asyncio.sleep(0.1)
            raise errors.no_leader(100)
        self.catch_up(index)

    async def moment(self, at_that_moment: Callable[[], None] = lambda: None) -> Rows:
        await asyncio.sleep(self.world.latency_s() / 10)
        at_that_moment()
        view = self.store.view()
        await asyncio.sleep(self.world.latency_s() / 10)
        return view

    def submit(self, command: bytes, *, grows_state: bool, on_answer: Callable, **_: object) -> None:
        """Proposes a command in this cell, like `Replica.submit`."""
        world, cell, later = self.world, self.cell, self.world.loop.call_later
        if refusal := size_refusal(command) or self.health.refusal:
            on_answer(refusal)
        elif self.is_isolated or not cell.is_up:
            later(0.1, on_answer, errors.no_leader(100))
        elif grows_state and world.loop.time() < cell.full_until_s:
            later(world.latency_s(), on_answer, errors.no_space())
        elif world.loop.time() < cell.overloaded_until_s:
            later(world.latency_s(), on_answer, errors.overloaded("too many commands are pending"))
        elif world.strikes("proposal with unknown outcome"):
            cell.disturb(0.3)
            later(world.chance.uniform(0, 0.3), on_answer, errors.outcome_unknown("the leader changed"))
            if world.chance.random() < 0.7:
                later(world.chance.uniform(0, 2) ** 2, cell.commit, command)
        else:
            later(world.latency_s() + cell.fsync_s, self._commit, command, on_answer)

    def _commit(self, command: bytes, on_answer: Callable) -> None:
        answer = self.cell.commit(command)
        self.world.loop.call_later(
            self.world.latency_s() / 4, self._answer, len(self.cell.log), answer, on_answer
        )

    def _answer(self, index: int, answer: Answer, on_answer: Callable) -> None:
        self.follow(index)
        on_answer(answer if self.index >= index else errors.outcome_unknown("the leader changed"))

    def write(
        self, command: bytes, on_answer: Callable, *, grows_state: bool = True, **routing: object
    ) -> None:
        """Accepts a client's write, like `kvraft.node.node.Node`."""
        cells = self.cells

        def on_local_answer(answer: object) -> None:
            if (
                cells.is_sharded
                and isinstance(answer, Answer)
                and router.is_numbered_and_moved(command, answer)
            ):
                cells.submit(command, grows_state=grows_state, work=0, on_answer=on_answer, **routing)
            else:
                on_answer(answer)

        if cells.refusal:
            self.world.loop.call_later(0.1, on_answer, cells.refusal)
        elif cells.is_sharded:
            cells.submit(command, grows_state=grows_state, work=0, on_answer=on_answer, **routing)
        else:
            self.submit(command, grows_state=grows_state, on_answer=on_local_answer)

    async def _expire(self) -> None:
        expiry = Expiry(self.now_ms())
        while True:
            await asyncio.sleep(CHECK_INTERVAL_MS / 1_000)
            self._look(expiry)
            while self._has_due_leases():  # a replica looks again as soon as its proposal is applied
                await asyncio.sleep(0.05)
                if expiry.due_ms:
                    break
                self._look(expiry)

    def _has_due_leases(self) -> bool:
        return any(any(each.due(self.store, self.time_ms())) for each in (leases, gateway_leases))

    def _look(self, expiry: Expiry) -> None:
        self.store.applied.term = self.term
        before = self._erasures.sweep_revision(self.store, self.time_ms())
        corrects = self.cell.correction() is not None
        replica = SimpleNamespace(
            state=self.store,
            machine=self.machine,
            knows_all_committed=self.knows_all_committed,
            submit=self.submit,
        )
        expiry.tick(
            replica,
            self.now_ms(),
            self.time_ms(),
            leaps=False,
            corrects=corrects,
            answers_before=before,
            level=self.feature_level,
        )

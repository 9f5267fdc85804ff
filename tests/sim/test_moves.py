"""What a move costs in space, log and scans, on the simulator's cells without faults."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable
from itertools import product

import pytest

from kvraft.api.shards import shard_of
from kvraft.internal.v1.cell_pb2 import CellCommand, ShardCommand
from kvraft.internal.v1.command_pb2 import Command
from kvraft.machine import shards
from kvraft.machine.cells import directory, erasure_notices, moves
from kvraft.machine.results import Answer, Failed
from kvraft.machine.users.core import keys, outbox, rewrites
from kvraft.machine.users.queues import bodies, queues
from kvraft.node.cells import host, mover
from tests.sim.cells.at_rest import check_state
from tests.sim.cells.cluster import Cell, World
from tests.sim.cells.mail import Mail
from tests.sim.cells.nemesis import Operator
from tests.sim.cells.simulation import run
from tests.unit.machine.users.test_row_kinds import declare_reminders, reminder_rows

GROUP = "club"
MEMBERS = [f"member{number}" for number in range(20)]
DEVICES = list(product(MEMBERS, ("phone", "web")))
PAYLOADS = [bytes([number]) * 16_000 for number in range(40)]
SHARDS_PER_MOVE = 16


def first_shard(owner_id: str) -> int:
    """Returns the first shard of the move that includes a user or group."""
    return shard_of(owner_id) - shard_of(owner_id) % SHARDS_PER_MOVE


FIRST_SHARDS = sorted(set(map(first_shard, MEMBERS)))


class OfflineGroup:
    """A group of offline members in cell 0. As an observer, it runs `on_step` after each step of a move."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.home, self.other = world.cells[:2]
        self.on_step: Callable[[Cell, ShardCommand], None] = lambda *_: None
        self.steps = Counter[int]()
        self._current: tuple[Cell, ShardCommand] | None = None

    def begin(self, cell: Cell, command: Command) -> None:
        steps = [each.cell.shard for each in command.list.commands if each.cell.HasField("shard")]
        self._current = (cell, steps[0]) if steps else None

    def write(self, *_: object) -> None:
        """Rows are read from the state."""

    def end(self, _: Answer) -> None:
        if self._current is not None:
            self.steps[self._current[1].step] += 1
            self.world.loop.call_soon(self.on_step, *self._current)

    def do(self, cell: Cell | None = None, **user_data: object) -> None:
        answer = (cell or self.home).commit(Command(user_data=user_data).SerializeToString())
        assert not isinstance(answer.result, Failed), answer

    def create(self, members: list[str] = MEMBERS) -> None:
        for user_id, device_id in product(members, ("phone", "web")):
            self.do(register_device={"user_id": user_id, "device_id": device_id})
        self.do(
            create_group={"group": {"group_id": GROUP}, "owner_id": members[0], "member_ids": members[1:]}
        )

    def send(self, payloads: Iterable[bytes], first: int = 0) -> None:
        for number, payload in enumerate(payloads, first):
            self.do(send_message={"message": name_of(number) | {"content_type": 1, "payload": payload}})

    async def add_cells(self) -> None:
        await Operator(self.world).add_cells()

    async def move(self, first_shards: Iterable[int], destination: int) -> None:
        for first in first_shards:
            move = {"first_shard": first, "shard_count": SHARDS_PER_MOVE, "destination": destination}
            await host.apply(self.home.leader.cells, 0, CellCommand(change_map={"begin": move}))
        await self.settle()

    async def settle(self) -> None:
        def is_settled() -> bool:
            states = [cell.state for cell in self.world.cells]
            is_busy = any(shards.is_moving(each) or next(outbox.waiting(each), None) for each in states)
            return not is_busy and not directory.read(self.home.state).moves

        await until(is_settled)
        for cell in (self.home, self.other):
            check_state(cell)

    def cell_of(self, user_id: str) -> Cell:
        return self.world.cells[directory.read(self.home.state).owners[shard_of(user_id)]]

    def queued(self, user_id: str, device_id: str) -> list[bytes]:
        found = queues.live_after(self.cell_of(user_id).state, user_id, device_id, 0, 0)
        return [each.message.payload for each in found if not each.message.HasField("event")]


def name_of(number: int) -> dict[str, str]:
    return {"message_id": f"m{number}", "sender_id": MEMBERS[0], "group_id": GROUP}


async def until(condition: Callable[[], bool]) -> None:
    async with asyncio.timeout(60):  # simulated
        while not condition():  # noqa: ASYNC110 - the condition spans cells
            await asyncio.sleep(0.05)


def size_of(cell: Cell) -> int:
    """Returns the bytes of the cell's user data and bodies."""
    return sum(len(key) + len(row) for key, row in cell.state.scan(shards.OWNERS, shards.CELL))


def body_count(cell: Cell) -> int:
    return sum(not keys.body_of_row(key)[1] for key, _ in cell.state.scan(*keys.SHARED_BODIES))


def play(story: Callable[[OfflineGroup], Awaitable[None]], seed: int = 1) -> None:
    async def with_site(world: World, mail: Mail) -> None:
        site = OfflineGroup(world)
        world.observers.remove(mail)  # it models the random workload
        world.observers.append(site)
        await story(site)

    if (failure := run(seed, story=with_site).failure) is not None:
        raise failure


@pytest.mark.sampled
@pytest.mark.acceptance
@pytest.mark.parametrize("is_sent_before_sharding", [True, False])
def test_a_group_backlog_moves_in_its_own_size_from_a_full_cell(is_sent_before_sharding: bool) -> None:
    async def story(site: OfflineGroup) -> None:
        home, other = site.home, site.other
        if not is_sent_before_sharding:
            await site.add_cells()
        site.create()
        site.send(PAYLOADS)
        await site.add_cells()
        before, logged = size_of(home), len(home.log)
        home.full_until_s = float("inf")

        def check_sizes(cell: Cell, _: ShardCommand) -> None:
            assert size_of(cell) <= before

        site.on_step = check_sizes
        await site.move(FIRST_SHARDS[1:], 1)
        assert body_count(home) == body_count(other) == len(PAYLOADS)
        assert sum(len(entry[0]) for entry in other.log) < 1.5 * before
        assert sum(len(entry[0]) for entry in home.log[logged:]) < before / 10

        home.full_until_s = 0
        await site.move(FIRST_SHARDS[1:3], 0)
        assert body_count(home) == len(PAYLOADS), "the bodies that come back are recognized"
        await site.move(FIRST_SHARDS[:3], 1)
        assert size_of(home) < before / 50
        assert all(site.queued(*device) == PAYLOADS for device in DEVICES)

    play(story)


def test_the_outbox_delivers_one_copy_of_a_group_message_to_a_cell() -> None:
    async def story(site: OfflineGroup) -> None:
        site.create()
        await site.add_cells()
        await site.move([each for each in FIRST_SHARDS if each != first_shard(GROUP)], 1)
        site.send(PAYLOADS[:5])
        await site.settle()
        assert body_count(site.other) == 5
        assert all(site.queued(*device) == PAYLOADS[:5] for device in DEVICES)

    play(story)


@pytest.mark.parametrize("is_aborted", [False, True])
def test_references_survive_changes_during_the_copy(is_aborted: bool) -> None:
    """Each change is made in the source after another chunk. `kvctl check` passes after every step."""
    user_id = MEMBERS[1]
    first = first_shard(user_id)

    async def story(site: OfflineGroup) -> None:
        mover.CHUNK_ROWS, moves.SWEEP_WORK_MAX = 2, 4  # the simulator restores them
        site.create(MEMBERS[:3])
        site.send(PAYLOADS[:6])
        await site.add_cells()
        abort = Command(cell={"change_map": {"abort": first}}).SerializeToString()
        changes = [
            lambda: site.do(edit_message=name_of(2) | {"payload": PAYLOADS[20]}),
            lambda: site.do(
                acknowledge_messages={"user_id": user_id, "device_id": "phone", "through_seq": 2}
            ),
            lambda: site.do(delete_message=name_of(3)),
            lambda: site.send(PAYLOADS[6:7], 6),
            lambda: site.do(remove_device={"user_id": user_id, "device_id": "web"}),
            lambda: is_aborted and site.home.commit(abort),
        ]

        def on_step(cell: Cell, command: ShardCommand) -> None:
            check_state(cell)
            if command.step == ShardCommand.STEP_IMPORT and command.chunk > 2 and changes:
                changes.pop(0)()

        site.on_step = on_step
        await site.move([first], 1)
        assert not changes
        assert site.steps[ShardCommand.STEP_OPEN] == 1, "the first attempt is verified"
        assert site.cell_of(user_id) is (site.home if is_aborted else site.other)
        assert site.queued(user_id, "phone") == [PAYLOADS[20], *PAYLOADS[4:7]]
        assert bool(size_of(site.other) > 1_000) != is_aborted

    play(story)


def test_bodies_with_the_same_id_stay_apart(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(bodies, "_first_id", lambda _: (1 << 64) - 2)  # which also wraps around

    async def story(site: OfflineGroup) -> None:
        site.create(MEMBERS[:3])
        await site.add_cells()
        firsts = [first_shard(each) for each in MEMBERS[1:3]]
        await site.move(firsts[:1], 1)
        site.send(PAYLOADS[:3])
        await site.settle()
        site.do(site.other, purge_queue={"user_id": MEMBERS[1], "device_id": "phone"})
        site.do(site.other, purge_queue={"user_id": MEMBERS[1], "device_id": "web"})
        site.send(PAYLOADS[3:5], 3)  # these take the IDs that the first two have in cell 0
        await site.settle()
        await site.move(firsts[1:], 1)
        assert site.queued(MEMBERS[1], "web") == PAYLOADS[3:5]
        assert site.queued(MEMBERS[2], "web") == PAYLOADS[:5]
        assert body_count(site.other) == 5

    play(story)


def test_a_body_that_changes_on_its_way_fails_the_verification(monkeypatch: pytest.MonkeyPatch) -> None:
    async def story(site: OfflineGroup) -> None:
        site.create(MEMBERS[:2])
        site.send(PAYLOADS[:1])
        await site.add_cells()

        async def corrupting(cells: host.Host, cell_id: int, *commands: CellCommand) -> None:
            for body in commands[0].shard.bodies if site.steps[ShardCommand.STEP_OPEN] == 1 else ():
                body.message = body.message.replace(bytes(100), b"!" * 100, 1)
            await host.apply(cells, cell_id, *commands)

        monkeypatch.setattr(mover, "apply", corrupting)
        await site.move([first_shard(MEMBERS[1])], 1)
        assert site.steps[ShardCommand.STEP_VERIFY] == 2
        assert site.queued(MEMBERS[1], "web") == PAYLOADS[:1]

    play(story)


@pytest.mark.parametrize(
    ("erasure", "is_rewritten"),
    [("none", False), ("completed", False), ("pending", True), ("during the copy", True)],
)
def test_the_destination_rewrites_its_files_only_for_an_erased_user(erasure: str, is_rewritten: bool) -> None:
    async def story(site: OfflineGroup) -> None:
        site.create(MEMBERS[:3])
        site.send(PAYLOADS[:3])
        await site.add_cells()
        if erasure in ("completed", "pending"):
            site.do(erase_user={"user_id": MEMBERS[1]})
            await until(lambda: erasure_notices.notice(site.other.state).revision > 0)
            await asyncio.sleep(2 * site.world.erasure_delay_ms / 1_000 if erasure == "completed" else 0)
        noted = []

        def on_step(_: Cell, command: ShardCommand) -> None:
            if command.chunk == 1 and erasure == "during the copy":
                site.do(erase_user={"user_id": MEMBERS[1]})
            elif command.step == ShardCommand.STEP_ADOPT and not noted:
                noted.append(rewrites.latest(site.other.state)[0] == site.other.leader.revision)

        site.on_step = on_step
        await site.move([first_shard(MEMBERS[1])], 1)
        assert noted == [is_rewritten]

    play(story, seed=3)  # which has a short erasure delay


def test_a_newly_declared_kind_of_row_moves_with_its_timer_and_index(monkeypatch: pytest.MonkeyPatch) -> None:
    declare_reminders(monkeypatch)

    async def story(site: OfflineGroup) -> None:
        def held_by(cell: Cell) -> dict[bytes, bytes]:
            return {key: row for key in rows if (row := cell.state.get(key)) is not None}

        site.create()
        rows = reminder_rows(MEMBERS[0], site.home.time_ms() + 600_000)
        for node in site.home.nodes:
            node.state.rows.update(rows)
        await site.add_cells()
        await site.move([first_shard(MEMBERS[0])], 1)
        assert (held_by(site.home), held_by(site.other)) == ({}, rows)
        site.other.skew_ms += 600_000
        await until(lambda: not held_by(site.other))

    play(story)

"""A run in which single cells are destroyed and restored, under the random workload, faults and moves.

The workload only has to leave consistent rows. Messages are tracked in a separate group, whose shards stay in
their cells until the last restore, so that the model knows whose loss is excused.

R1  At most one running cell serves a shard, and at rest it is the one in the map.
R2  A message that is sent after a loss arrives once and in order, and no healthy user gets any twice.
R3  Revisions never go back, and the devices of a restored user are told to synchronize.
R4  Erased users stay erased, newer auth rows win, and at rest all references agree.
R5  The restored cells rejoin, and every channel and repair finishes.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from contextlib import suppress
from itertools import count, pairwise, product

import pytest

from kvraft.api.errors import RequestError
from kvraft.api.shards import SHARDS, shard_of
from kvraft.internal.v1.cell_pb2 import CellCommand
from kvraft.internal.v1.command_pb2 import Command
from kvraft.machine import shards
from kvraft.machine.cells import copies, directory, moves, restores
from kvraft.machine.results import Answer
from kvraft.machine.users.auth import revocations
from kvraft.machine.users.core import group_rows, keys, outbox, pending_effects
from kvraft.machine.users.history import conversations, history_rows
from kvraft.machine.users.queues import queues
from kvraft.node.cells import host
from tests.sim.cells import at_rest, rollbacks
from tests.sim.cells.cluster import Cell, Rows, World
from tests.sim.cells.nemesis import Nemesis, Operator
from tests.sim.cells.ownership import shard_of_row
from tests.sim.cells.site import succeeded
from tests.sim.cells.workload import GROUPS, USED_SHARDS, USERS, Workload, named, role
from tests.sim.history import Violation

CELLS = 3
READERS = tuple(named("reader", 100 + cell_id) for cell_id in range(CELLS))
ROOMS = tuple(named("room", 200 + cell_id) for cell_id in range(CELLS))
DOOMED = tuple(named("doomed", 100 + cell_id) for cell_id in range(CELLS))
"""One of each for the cells 0 to 2. All readers are in all rooms."""
WRITER = named("writer", 100)
_REST_S_MAX, _LATE_S, _DEADLINE_S = 60, 5, 6


class Run:
    """Also observes every log entry."""

    def __init__(self, world: World) -> None:
        self._world, self._chance, self._now_s = world, world.chance, world.loop.time
        self._workload = Workload(world.chance, world.cells[0].time_ms)
        self._keys = count()
        self._sent: dict[str, list[tuple[float, int]]] = defaultdict(list)
        """By room: when each acknowledged message was first sent, and its revision."""
        self._received: dict[tuple[str, str], list[int]] = defaultdict(list)
        """By reader and room: the positions of the messages that a device with a cursor has read."""
        self._cursors, self._synchronized = dict.fromkeys(READERS, 0), dict.fromkeys(READERS, 0.0)
        self._lost_s = [0.0] * CELLS
        """When each cell was last destroyed."""
        self._erased: list[str] = []

    async def run(self) -> None:
        world, operator = self._world, Operator(self._world)
        world.observers[:] = [self]
        await self._set_up(operator)
        faults = [world.spawn(each) for each in (Nemesis(world).run(), operator.keep_moving(), self._load())]
        sending = [world.spawn(self._post(each)) for each in ROOMS]
        reading = world.spawn(self._read())
        await self._lose_cells()
        for owner_id in self._chance.sample((*READERS, *ROOMS), 2):
            await self._move(owner_id, self._chance.randrange(CELLS))
        await asyncio.sleep(2)
        for task in (*faults, *sending):
            task.cancel()
        await asyncio.sleep(_LATE_S)
        world.replaced.clear()
        with pytest.MonkeyPatch.context() as patch:
            for second in range(_REST_S_MAX):
                await asyncio.sleep(1)
                if not (unfinished := self._unfinished()):
                    break
                if second == _REST_S_MAX // 2:
                    at_rest.confirm_at_once(patch)
            else:
                raise Violation(f"R5: {_REST_S_MAX} s after the last fault, {unfinished}")
        await asyncio.sleep(1)
        reading.cancel()
        await self._check_at_rest()

    async def _set_up(self, operator: Operator) -> None:
        await self._attempt(Command(list={"commands": self._workload.setup()}))
        for user_id in (*READERS, *DOOMED, WRITER):
            await self._write(register_device={"user_id": user_id, "device_id": "phone"})
        for room in ROOMS:
            await self._write(
                create_group={"group": {"group_id": room}, "owner_id": WRITER, "member_ids": READERS + DOOMED}
            )
        await operator.add_cells()
        for cell_id in range(1, CELLS):
            for owner_id in (READERS[cell_id], ROOMS[cell_id], USERS[2 * cell_id]):
                await self._move(owner_id, cell_id)
        await asyncio.sleep(3)

    async def _lose_cells(self) -> None:
        world, chance = self._world, self._chance
        await asyncio.sleep(chance.uniform(0.5, 2))
        lost = chance.sample(range(CELLS), chance.choice((1, 1, 2)))
        backups = {}
        for cell_id in lost:
            backups[cell_id] = rollbacks.back_up(world, cell_id)
            await asyncio.sleep(chance.choice((0.05, 1, 2)))
        await self._write(update_role={"role": role("later")})
        await self._replicated(keys.role_key("later"))
        if chance.random() < 0.5:
            await self._erase(DOOMED[lost[0]])
        for cell_ids in (lost, lost[:1]) if chance.random() < 0.4 else (lost,):
            old = [rollbacks.destroy(world, cell_id) for cell_id in cell_ids]
            for cell_id in cell_ids:
                self._lost_s[cell_id] = self._now_s()
            for cell_id in cell_ids:
                await asyncio.sleep(chance.uniform(2, 4))  # longer than it takes the last entry to arrive
                rollbacks.restore(world, cell_id, backups[cell_id])
            while any(restores.is_waiting(world.cells[cell_id].state) for cell_id in cell_ids):
                if self._now_s() > max(self._lost_s) + rollbacks.REJOIN_S_MAX:
                    raise Violation(f"R5: the cells {cell_ids} have not rejoined")
                await asyncio.sleep(0.5)
            if chance.random() < 0.4:
                await rollbacks.rejoined(world, cell_ids[0])  # so that every cell has fenced it
                rollbacks.revive(world, old[0])
            await asyncio.sleep(chance.uniform(0, 2))

    async def _erase(self, user_id: str) -> None:
        await self._write(erase_user={"user_id": user_id})
        await self._replicated(keys.REVOCATION + revocations.digest(user_id))
        self._erased.append(user_id)

    async def _replicated(self, row_key: bytes) -> None:
        while not all(cell.state.get(row_key) for cell in self._world.cells):  # noqa: ASYNC110
            await asyncio.sleep(0.1)

    async def _move(self, owner_id: str, cell_id: int) -> None:
        move = {"first_shard": shard_of(owner_id), "shard_count": 1, "destination": cell_id}
        with suppress(RequestError):
            await host.apply(self._world.cells[0].leader.cells, 0, CellCommand(change_map={"begin": move}))

    async def _attempt(self, command: Command) -> Answer | RequestError | None:
        done = self._world.loop.create_future()
        self._world.any_node().write(
            command.SerializeToString(), lambda each: done.done() or done.set_result(each)
        )
        with suppress(TimeoutError):
            async with asyncio.timeout(_DEADLINE_S):
                return await done
        return None

    async def _write(self, **user_data: object) -> Answer:
        key = b"" if "send_message" in user_data else b"%16d" % next(self._keys)
        while True:
            if succeeded(answer := await self._attempt(Command(user_data=user_data, idempotency_key=key))):
                return answer
            await asyncio.sleep(0.2)

    async def _load(self) -> None:
        async def write(part: Command) -> None:
            if isinstance(answer := await self._attempt(part), Answer):
                self._workload.note(part, answer)

        while True:
            await asyncio.sleep(self._chance.expovariate(10))
            for part in self._workload.next():
                self._world.spawn(write(part))

    async def _post(self, room: str) -> None:
        """The writer's devices are not checked, so a send needs only the room's cell."""
        for position in count():
            started_s, sent = self._now_s(), self._sent[room]
            message = {"message_id": str(position), "sender_id": WRITER, "group_id": room, "content_type": 1}
            answer = await self._write(send_message={"message": message, "keep_history": True})
            if sent and answer.revision <= sent[-1][1]:
                raise Violation(f"R3: revision {answer.revision} follows {sent[-1][1]} in {room}")
            sent.append((started_s, answer.revision))
            await asyncio.sleep(self._chance.uniform(0, 0.6))

    async def _read(self) -> None:
        while True:
            await asyncio.sleep(0.1)
            for cell, reader in product(self._world.cells, READERS):
                if cell.is_up and cell.leader.cells.serves(reader):
                    for seq, _, message in queues.live_after(
                        cell.state, reader, "phone", self._cursors[reader], 0
                    ):
                        self._cursors[reader] = seq
                        if message.event.HasField("synchronize"):
                            self._synchronized[reader] = self._now_s()
                        else:
                            self._received[reader, message.group_id].append(int(message.message_id))

    def begin(self, cell: Cell, _: Command) -> None:
        self._cell, self._table = cell, cell.leader.machine.shards

    def write(self, *_: object) -> None:
        """Rows are checked at rest."""

    def end(self, _: Answer) -> None:
        cell, world = self._cell, self._world
        if cell.leader.machine.shards == self._table or cell not in world.cells:
            return
        running = [each.leader.machine.shards for each in world.cells if not each.is_removed]
        for shard in (*USED_SHARDS, *map(shard_of, READERS + ROOMS)):
            if sum(table[shard] in shards.SERVED for table in running if table) > 1:
                raise Violation(f"R1: two cells serve shard {shard}")
        for user_id in self._erased:
            if cell.leader.cells.serves(user_id) and cell.state.get(keys.user_key(user_id)):
                raise Violation(f"R4: {user_id} was erased, and cell {cell.cell_id} serves them")

    def _unfinished(self) -> str:
        home = self._world.cells[0].state
        for cell in self._world.cells:
            state = cell.state
            if (
                directory.read(state).moves
                or any(moves.scan(state))
                or directory.read(state) != directory.read(home)
            ):
                return f"cell {cell.cell_id} has a move or an old map"
            if channel := next(outbox.waiting(state), None):
                return f"cell {cell.cell_id} has entries in channel {channel}"
            if restores.generation(state) != restores.generation(home) or restores.unrepaired_shards(state):
                return f"cell {cell.cell_id} has not repaired its references"
            if list(state.scan(*copies.AUTH_ROWS)) != list(home.scan(*copies.AUTH_ROWS)):
                return f"cell {cell.cell_id} has other auth rows"
        return ""

    async def _check_at_rest(self) -> None:
        world, merged = self._world, Rows()
        owners = directory.read(world.cells[0].state).owners
        for cell in world.cells:
            expected = bytes(shards.OWNED if each == cell.cell_id else shards.ABSENT for each in owners)
            if cell.state.get(shards.TABLE)[:SHARDS] != expected:
                raise Violation(f"R1: cell {cell.cell_id} does not serve the shards that the map gives it")
            merged.rows.update(
                {key: row for key, row in cell.state.rows.items() if shard_of_row(key) is not None}
            )
            if cell.state.get(keys.role_key("later")) is None:
                raise Violation(f"R4: cell {cell.cell_id} has lost a role that all cells had")
            at_rest.check_state(cell)
            at_rest.check_replay(cell)
        for (cell_id, reader), (room_cell_id, room) in product(enumerate(READERS), enumerate(ROOMS)):
            self._check_messages(reader, room, self._lost_s[cell_id], self._lost_s[room_cell_id])
            _check_view(merged, reader, room)
        for user_id, group_id in (*product(USERS, GROUPS), *product(DOOMED, ROOMS)):
            member, listed = (
                group_rows.member(merged, group_id, user_id),
                merged.get(keys.user_group_key(user_id, group_id)),
            )
            if (member and member.join_revision) != (listed and int.from_bytes(listed)):
                raise Violation(f"R4: {user_id} lists {group_id} as {listed!r}, but is the member {member}")
        if left := [
            each for cell in world.cells for each in USERS if pending_effects.of_user(cell.state, each)
        ]:
            raise Violation(f"R4: {left} still have pending effects")
        if findings := await rollbacks.findings(world):
            raise Violation(f"R4: {findings}")

    def _check_messages(self, reader: str, room: str, reader_lost_s: float, room_lost_s: float) -> None:
        received, sent = self._received[reader, room], self._sent[room]
        lost_s = max(reader_lost_s, room_lost_s)
        later = [position for position, (started_s, _) in enumerate(sent) if started_s > lost_s]
        if (found := [each for each in received if each in later]) != later:
            raise Violation(f"R2: {reader} has received {found} in {room} since the loss, not {later}")
        if not reader_lost_s:
            for first, second in pairwise(received):
                if second <= first:
                    raise Violation(f"R2: {reader} has received {second} after {first} in {room}")
        if self._synchronized[reader] < reader_lost_s:
            raise Violation(f"R3: {reader} was not told to synchronize")


def _check_view(merged: Rows, reader: str, room: str) -> None:
    """A reader has read nothing, and sees all that the room has."""
    place = history_rows.group_log(room)
    log = history_rows.decode_thread(merged.get(place.thread()) or b"")
    expected = [
        each.revision for each in conversations.Conversation(merged, place, log, place, log).entries()
    ]
    view = conversations.find(merged, history_rows.group_view(reader, room))
    found = ([each.revision for each in view.entries()], view.unread_count()) if view else ([], 0)
    if found != (expected, len(expected)):
        raise Violation(f"R4: {reader} sees and counts {found} in {room}, which has {expected}")


async def story(world: World, _: object) -> None:
    """For `simulation.run`."""
    await Run(world).run()

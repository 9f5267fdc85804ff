"""Faults of nodes and cells, and an operator who uses the production `CellServicer` at any node."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from types import SimpleNamespace

from kvraft.api.errors import RequestError
from kvraft.internal.v1.cell_pb2 import ShardCommand
from kvraft.machine import shards
from kvraft.machine.cells import directory, moves
from kvraft.rpc.cluster.cell_service import CellServicer
from kvraft.v1 import cell_pb2
from tests.sim.cells.cluster import Cell, Node, World
from tests.sim.cells.workload import USED_SHARDS

_HEADERS = SimpleNamespace(at=lambda _: None)
_REPEATED_S = {ShardCommand.STEP_IMPORT: 0.3, ShardCommand.STEP_SWEEP: 4.0}
"""How late a step may be repeated: a chunk within its attempt, and a sweep after the shards have returned."""


class Nemesis:
    """Strikes at random times, and right after steps of moves."""

    def __init__(self, world: World) -> None:
        self._world, self._chance = world, world.chance
        self._step_rate = world.chance.choice((0.01, 0.03, 0.06))

    async def run(self) -> None:
        world, chance = self._world, self._chance
        world.fault_rate = chance.choice((0.003, 0.01, 0.03))
        world.observers.append(self)
        faults = (
            self.change_leader,
            self._outage,
            self._fill_disk,
            self._skew,
            self._kill_follower,
            self._cut,
        )
        try:
            if world.seed % 7 == 3:
                world.spawn(self._slow_disks())
            while True:
                await asyncio.sleep(chance.expovariate(1.0))
                chance.choices(faults, (5, 1, 1, 2, 1, 3))[0](chance.choice(world.cells))
        finally:
            world.observers.remove(self)
            world.fault_rate = 0.0
            for cell in world.cells:
                cell.skew_ms = 0

    def begin(self, cell: Cell, command) -> None:
        parts = command.list.commands
        is_step = parts and parts[0].cell.WhichOneof("command") in ("shard", "change_map")
        if is_step and self._chance.random() < self._step_rate:
            victim = self._chance.choice((cell, self._world.cells[parts[0].cell.shard.move.source]))
            self._world.loop.call_later(self._chance.uniform(0, 0.02), self.change_leader, victim)
        if is_step and (late_s := _REPEATED_S.get(parts[0].cell.shard.step)) and self._chance.random() < 0.15:
            self._world.note("step repeated")
            delay_s = self._chance.uniform(0, late_s)
            self._world.loop.call_later(delay_s, cell.commit, command.SerializeToString())

    def write(self, *_: object) -> None:
        """Rows do not influence the faults."""

    end = write

    def change_leader(self, cell: Cell) -> None:
        old, term = cell.leader, cell.term
        kind = self._chance.choice(("leader killed", "leader isolated", "leadership transferred"))
        self._world.note(kind, cell.cell_id)
        for row in moves.scan(cell.state):
            self._world.note(f"leader change in {cell_pb2.MovePhase.Name(row.phase)}")
        cell.elect(0 if kind == "leadership transferred" else self._chance.uniform(0, 0.4))
        if kind == "leader killed":
            old.restart()
        elif kind == "leader isolated":
            old.isolated_until_s = self._world.loop.time() + self._chance.uniform(0.3, 2)
            old.isolated_term = term

    def _cut(self, cell: Cell) -> None:
        """Cuts the calls to a cell, mostly those of cell 0, which leaves it with a stale map."""
        caller = self._chance.choice((0, 0, self._chance.randrange(len(self._world.cells))))
        self._world.note("one-way partition", f"{caller} to {cell.cell_id}")
        self._world.cut_until_s[caller, cell.cell_id] = self._world.loop.time() + self._chance.uniform(1, 4)

    def _kill_follower(self, cell: Cell) -> None:
        self._world.note("follower killed", cell.cell_id)
        next(node for node in cell.nodes if node is not cell.leader).restart()

    def _outage(self, cell: Cell) -> None:
        self._world.note("cell down", cell.cell_id)
        cell.elect(self._chance.uniform(1, 5))

    def _fill_disk(self, cell: Cell) -> None:
        self._world.note("disk full", cell.cell_id)
        cell.full_until_s = self._world.loop.time() + self._chance.uniform(0.2, 2)

    async def _slow_disks(self) -> None:
        await asyncio.sleep(self._chance.uniform(1, 7))
        fsync_s, duration_s = self._chance.choice((0.15, 0.4, 0.7)), self._chance.uniform(1, 4)
        self._world.note("all disks slow", fsync_s)
        for cell in self._world.cells:
            cell.fsync_s = fsync_s
            cell.disturb(duration_s + fsync_s)
        await asyncio.sleep(duration_s)
        for cell in self._world.cells:
            cell.fsync_s = 0.0

    def _skew(self, cell: Cell) -> None:
        cell.skew_ms = self._chance.choice((0, 80, -80, 170, -170, 400))
        self._world.note("clock step", f"{cell.cell_id}: {cell.skew_ms} ms")


class Operator:
    """Adds the cells, then moves, aborts, drains and holds."""

    def __init__(self, world: World) -> None:
        self._world, self._chance = world, world.chance
        self._paused_until_s = 0.0
        """A hold is refused while shards move, so no move begins before it."""

    async def add_cells(self, first: int = 1) -> None:
        for cell in self._world.cells[first:]:
            request = cell_pb2.AddCellRequest(cell_id=cell.cell_id, peer_addresses=[f"cell{cell.cell_id}:1"])
            while not await self._call("AddCell", request, self._chance.choice(self._world.cells[0].nodes)):
                self._world.note("AddCell failed")

    async def run(self) -> None:
        actions = (self._move, self._abort, self._hold, self._drain)
        while True:
            await asyncio.sleep(self._chance.expovariate(5))
            self._world.spawn(self._chance.choices(actions, (24, 3, 0.7, 1))[0]())

    async def keep_moving(self) -> None:
        """Like `run`, but keeps all cells."""
        while True:
            await asyncio.sleep(self._chance.expovariate(2))
            self._world.spawn(self._chance.choices((self._move, self._abort, self._hold), (12, 2, 1))[0]())

    async def _call(self, method: str, request, node: Node | None = None) -> bool:
        servicer = CellServicer(node or self._world.any_node(), _HEADERS)
        with suppress(RequestError):
            await getattr(servicer, method)(request, None)
            self._world.note(method, " ".join(str(request).split()))
            return True
        return False

    def _map(self) -> cell_pb2.ShardMap:
        return directory.read(self._world.cells[0].state)

    async def _move(self) -> None:
        chance, owners = self._chance, self._map().owners
        if self._world.loop.time() < self._paused_until_s:
            return
        first = chance.choice(USED_SHARDS)
        wanted = owners[first : first + chance.choice((1, 1, 2, 3))]
        count = len(wanted) if len(set(wanted)) == 1 else 1
        others = [each for each in range(len(self._world.cells)) if each != owners[first]]
        request = {"first_shard": first, "shard_count": count, "destination": chance.choice(others)}
        await self._call("MoveShards", cell_pb2.MoveShardsRequest(**request))

    async def _abort(self) -> None:
        if moving := self._map().moves:
            await self._call("AbortMove", cell_pb2.AbortMoveRequest(shard=moving[0].first_shard))

    async def _hold(self) -> None:
        hold_id = self._chance.randrange(1, 1 << 32)
        request = cell_pb2.HoldCellsRequest(hold_id=hold_id, duration={"seconds": 1})
        for _ in range(10):
            self._paused_until_s = self._world.loop.time() + 0.3
            if await self._call("HoldCells", request):
                break
            await asyncio.sleep(0.2)
        await asyncio.sleep(self._chance.uniform(0, 1))
        if self._chance.random() < 0.7:
            await self._call("HoldCells", cell_pb2.HoldCellsRequest(hold_id=hold_id))

    async def _drain(self) -> None:
        """Drains the fourth cell, if there is one, and shuts it down as soon as it is removed."""
        if len(self._world.cells) < 4 or not await self._call(
            "DrainCell", cell_pb2.DrainCellRequest(cell_id=3)
        ):
            return
        cell = self._world.cells[3]
        for _ in range(8):
            for shard in [shard for shard, owner in enumerate(self._map().owners) if owner == 3]:
                request = cell_pb2.MoveShardsRequest(first_shard=shard, destination=self._chance.randrange(3))
                await self._call("MoveShards", request)
            await self._call("RemoveCell", cell_pb2.RemoveCellRequest(cell_id=3))
            if directory.find_cell(self._map(), 3).state == cell_pb2.CELL_STATE_REMOVED:
                assert not set(shards.COMPLETE).intersection(cell.leader.machine.shards[: shards.HOME])
                cell.is_removed = True
                for node in cell.nodes:
                    node.stop()
                return
            await asyncio.sleep(0.5)

"""A run in which the real library writes across cells, and every outcome that it reports must be true.

Besides the faults of `nemesis`, connections break and cells refuse writes. Then comes one that never ends.
"""

from __future__ import annotations

import asyncio
import math
from itertools import count

from kvraft.client.errors import KvraftError
from kvraft.client.wire.pipeline import Pipeline
from kvraft.internal.v1.command_pb2 import Command
from kvraft.machine.results import Answer
from kvraft.node.cells.router import answers_of
from kvraft.v1.pipeline_pb2 import WriteCommand
from tests.sim.cells import library
from tests.sim.cells.cluster import Cell, World
from tests.sim.cells.nemesis import Nemesis
from tests.sim.cells.site import CELLS, USERS_PER_CELL, ThreeCells, send, succeeded
from tests.sim.history import Violation

LASTING_FAULTS = ("cell lost for good", "link cut for good", "disk full for good")
BURSTS_PER_S = 6
_BEFORE_S, _AFTER_S = 5, 6
"""Around the lasting fault. The second is long enough for the circuit breakers to open."""
_LATE_S = 18
"""Covers a call's timeout, a node's retries and the delay of its last attempt."""


def _name(command: Command | WriteCommand) -> str:
    """Returns what identifies a write of this run, or "" for another command."""
    data = command.user_data
    return command.put.key.decode() or data.send_message.message.message_id or data.block_user.blocked_id


class Ledger:
    """Compares what callers were told with the logs of all cells."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._applied: set[str] = set()
        self._refused: dict[str, KvraftError] = {}

    async def call(self, pipeline: Pipeline, command: WriteCommand) -> None:
        try:
            await pipeline.write(command, "Write")
        except KvraftError as error:
            self._world.note(f"library: applied {error.applied}", f"{_name(command)}: {error}")
            if error.reason == "INTERNAL":
                raise
            if error.applied == "no":
                self._refused[_name(command)] = error
        else:
            self._world.note("library: applied yes", _name(command))
            if _name(command) not in self._applied:
                raise Violation(f"5: {_name(command)} was acknowledged, but is in no log")

    def begin(self, _cell: Cell, command: Command) -> None:
        self._commands = command.list.commands or [command]

    def write(self, *_: object) -> None:
        """The results show what was applied."""

    def end(self, answer: Answer) -> None:
        results = zip(self._commands, answers_of(answer), strict=False)  # a list can fail as a whole
        self._applied.update(_name(command) for command, result in results if succeeded(result))

    def check(self) -> None:
        if name := min(self._applied & self._refused.keys(), default=""):
            raise Violation(f"5: {name} was applied, but its caller was told: {self._refused[name]}")


class _Callers:
    """One client for each cell. The last has no request IDs."""

    def __init__(self, site: ThreeCells, ledger: Ledger) -> None:
        self._site, self._ledger = site, ledger
        self._world, self._chance = site.world, site.world.chance
        self._numbers = count()
        self._endpoints = [list(map(library.Endpoint, cell.nodes)) for cell in site.world.cells[:CELLS]]
        self._pipelines = [
            library.connect(each, self._chance, registers=each is not self._endpoints[-1])
            for each in self._endpoints
        ]
        self.calls: list[asyncio.Task] = []

    async def run(self) -> None:
        world, chance = self._world, self._chance
        while True:
            await asyncio.sleep(chance.expovariate(BURSTS_PER_S))
            client = chance.randrange(CELLS)
            self.burst(client, chance.randint(1, 5))
            if chance.random() < 0.4:
                world.loop.call_later(chance.uniform(0, 0.05), self._interrupt, client)

    def burst(self, client: int, writes: int) -> None:
        for _ in range(writes):
            self.calls.append(self._world.spawn(self._ledger.call(self._pipelines[client], self._command())))

    def _command(self) -> WriteCommand:
        chance, name = self._chance, f"write-{next(self._numbers)}"
        user_id = self._site.user(chance.randrange(CELLS), chance.randrange(USERS_PER_CELL))
        match chance.choice(("put", "block", "send", "send", "early send")):
            case "put":
                return WriteCommand(put={"key": name.encode()})
            case "block":
                return WriteCommand(user_data={"block_user": {"user_id": user_id, "blocked_id": name}})
            case "early send":  # refused by the state machine until its recipient exists
                user_id = f"recipient-of-{name}"
                register = Command(user_data={"register_device": {"user_id": user_id, "device_id": "phone"}})
                self._world.loop.call_later(chance.uniform(0, 0.6), self._site.write, 0, register)
        return WriteCommand(user_data=send(user_id, name).user_data)

    def _interrupt(self, client: int) -> None:
        """Breaks a client's connection, and makes a cell refuse the retry."""
        self._world.note("library: connection broken", client)
        for endpoint in self._endpoints[client]:
            endpoint.disconnect()
        cell = self._chance.choice(self._world.cells)
        cell.overloaded_until_s = self._site.now_s() + self._chance.uniform(0, 0.3)


async def _strike_for_good(world: World, callers: _Callers) -> None:
    """Begins the lasting fault while writes wait for a disk, which stalls until their attempts time out."""
    fault = LASTING_FAULTS[world.seed % len(LASTING_FAULTS)]
    caller, cell = world.chance.sample(world.cells[:CELLS], 2)
    cell.fsync_s = 5.0
    for client in range(CELLS):
        callers.burst(client, 8)
    await asyncio.sleep(world.chance.uniform(0.1, 0.5))
    cell.fsync_s = 0.0
    world.note(fault, cell.cell_id)
    if fault == "cell lost for good":
        cell.elect(math.inf)
    elif fault == "link cut for good":
        world.cut_until_s[caller.cell_id, cell.cell_id] = math.inf
    else:
        cell.full_until_s = math.inf


async def story(world: World, _mail: object) -> None:
    site, ledger = ThreeCells(world), Ledger(world)
    world.observers[:] = [ledger]  # the others know only the main workload
    world.duplicates_calls = False  # every retry is a real one, of which its caller knows
    await site.set_up()
    callers = _Callers(site, ledger)
    calling, nemesis = world.spawn(callers.run()), world.spawn(Nemesis(world).run())
    await asyncio.sleep(_BEFORE_S)
    nemesis.cancel()  # it would end the lasting fault
    await asyncio.wait((nemesis, *callers.calls))
    await _strike_for_good(world, callers)
    await asyncio.sleep(_AFTER_S)
    calling.cancel()
    await asyncio.sleep(_LATE_S)
    if not all(each.done() for each in callers.calls):
        raise Violation("5: a call has outlasted its timeout")
    ledger.check()

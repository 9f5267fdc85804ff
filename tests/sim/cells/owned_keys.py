"""Invariant 10: a run in which the clients write keys with an owner, and a model of those keys."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass
from itertools import count

from kvraft.api.shards import shard_of
from kvraft.internal.v1.command_pb2 import Command
from kvraft.machine import kv
from kvraft.machine.cells import directory
from kvraft.machine.results import Answer, Failed
from kvraft.machine.users.core.owned_keys import OwnerRows
from tests.sim.cells.clients import WRITES_PER_S, Clients
from tests.sim.cells.cluster import Cell, World
from tests.sim.cells.mail import Mail, parts_of
from tests.sim.cells.simulation import under_faults
from tests.sim.cells.workload import USERS, named
from tests.sim.history import Violation

OWNERS = (*USERS[:4], named("no-user", 2))
_TOTAL, _WINDOW, _SESSION = b"total", b"window", b"session"
"""A counter without a TTL, one with a TTL, and a key that is put and touched."""
_TTLS_MS = (0, 1_000, 3_000, 600_000)
"""A command's number, which stays below 1,000, is added."""
_OVERDUE_MS = 2_000


@dataclass
class _Key:
    value: bytes
    expire_ms: int
    """0 if it has no TTL."""

    def is_live(self, clock_ms: int) -> bool:
        return not self.expire_ms or clock_ms < self.expire_ms


class Model:
    """Observes the entries, and executes each command once, at the replicated time of its first entry."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._keys: dict[tuple[str, bytes], _Key] = {}
        self._executed: set[bytes] = set()

    def begin(self, cell: Cell, command: Command) -> None:
        self._cell = cell
        self._parts = list(command.list.commands) or [command]

    def write(self, *_: object) -> None:
        """The rows are compared at rest."""

    def end(self, answer: Answer) -> None:
        """Raises Violation."""
        for part, each in zip(self._parts, parts_of(answer), strict=False):
            if not part.HasField("of_owner") or isinstance(each.result, Failed):
                continue
            name = part.of_owner.SerializeToString(deterministic=True)
            if part.of_owner.command.HasField("touch"):  # a retry may renew the key again
                name += each.revision.to_bytes(8)
            if name not in self._executed:
                self._executed.add(name)
                self._execute(part.of_owner.owner_id, part.of_owner.command, each.result)

    def _execute(self, owner_id: str, command: Command, result) -> None:
        kind, clock_ms = command.WhichOneof("command"), self._cell.leader.machine.clock_ms
        request = getattr(command, kind)
        name = owner_id, request.key
        key = self._keys.pop(name, None)
        if key and not key.is_live(clock_ms):
            key = None
            self._world.events["command for an expired key"] += 1
        self._world.events[f"{kind} of an owner's key"] += 1
        expire_ms = clock_ms + request.ttl_ms if request.ttl_ms else 0
        match kind:
            case "put":
                key, found, expected = _Key(request.value, expire_ms), None, None
            case "touch":
                key = key and _Key(key.value, expire_ms)
                found, expected = result.record and _Key(result.record.value, result.record.expire_ms), key
            case "increment":
                key = key or _Key(b"0", expire_ms)
                key.value = b"%d" % (int(key.value) + request.delta)
                found, expected = _Key(b"%d" % result.value, result.expire_ms), key
        if found != expected:
            raise Violation(f"10: the {kind} of {name} returned {found} instead of {expected}")
        if key:
            self._keys[name] = key

    def check_at_rest(self) -> None:
        """Raises Violation. The row of a key that has just expired may be left."""
        owners = directory.read(self._world.cells[0].state).owners
        for owner_id in OWNERS:
            cell = self._world.cells[owners[shard_of(owner_id)]]
            for name in (_TOTAL, _WINDOW, _SESSION):
                record = kv.get(OwnerRows(cell.state, owner_id), name)
                found, key = record and _Key(record.value, record.expire_ms), self._keys.get((owner_id, name))
                allowed = [key] if key and key.is_live(cell.time_ms() - _OVERDUE_MS) else []
                if not key or not key.is_live(cell.time_ms()):
                    allowed.append(None)
                if found not in allowed:
                    raise Violation(f"10: the key {name} of {owner_id} is {found}, and was written as {key}")


def _command(world: World, number: int) -> Command:
    """Returns a random command, which its number makes unique."""
    chance = world.chance
    ttl_ms = chance.choice(_TTLS_MS) + number
    choices = (
        {"increment": {"key": _TOTAL, "delta": number}},
        {"increment": {"key": _WINDOW, "delta": number, "ttl_ms": ttl_ms}},
        {"put": {"key": _SESSION, "value": b"%d" % number, "ttl_ms": ttl_ms}},
        {"touch": {"key": _SESSION, "ttl_ms": ttl_ms}},
    )
    return Command(of_owner={"owner_id": chance.choice(OWNERS), "command": chance.choice(choices)})


async def _write_keys(world: World, clients: Clients) -> None:
    numbers = count(1)
    while True:
        await asyncio.sleep(world.chance.expovariate(WRITES_PER_S))
        parts = [_command(world, next(numbers)) for _ in range(world.chance.choice((1, 1, 2, 4)))]
        if world.chance.random() < 0.08:  # with a request ID, the list then passes through cell 0
            parts.append(Command(put={"key": b"%d" % next(numbers)}))
        world.spawn(clients.write(parts))


async def story(world: World, mail: Mail) -> None:
    """Has the faults and moves of the main run."""
    model = Model(world)
    world.observers.append(model)
    await under_faults(world, mail, lambda clients: _write_keys(world, clients))
    model.check_at_rest()

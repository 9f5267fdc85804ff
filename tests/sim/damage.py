"""Damaged pages, on one node at a time. A row is either missing from scans of the whole state, which only its
digest shows, or unreadable when a command needs it. A few seconds later, an operator repairs the node."""

from __future__ import annotations

import random
from collections.abc import Callable, Iterator
from contextlib import suppress

from kvraft.api.errors import RequestError
from kvraft.machine.machine import Machine
from kvraft.storage.errors import DamagedStateError
from tests.sim.history import Violation
from tests.sim.host import Host, World
from tests.sim.timeline import MS_US, SECOND_US
from tests.support.fakes.memory_engine import MemoryReader


def has_damage(seed: int) -> bool:
    return seed % 11 in (0, 7)


def _knows_a_mismatch(host: Host) -> bool:
    """Returns whether a leader has yet to learn of a repair. It would take a second mismatch for one that the
    voters share, which `lasting` simulates."""
    return host.leads and any(each.offset for each in host.replica.scan_results.reported.values())


class _Reader:
    """A reader of an engine whose damage may come and go."""

    def __init__(self, reader: MemoryReader, faults: DamageFaults, engine: object) -> None:
        self._reader, self._faults, self._engine = reader, faults, engine

    def __getattr__(self, name: str) -> object:
        return getattr(self._reader, name)

    def walk(self, start: bytes, end: bytes | None) -> Iterator[tuple[bytes, bytes]]:
        hidden = self._faults.hidden if self._faults.engine is self._engine else None
        return (row for row in self._reader.walk(start, end) if row[0] != hidden)


class _FailingTimer:
    """Stands in for a `TurnTimer`, which the state machine calls after each step of a command."""

    def __init__(self, host: Host, after: int) -> None:
        self._host, self._timer, self._after = host, host.replica.applying.timer, after

    def __getattr__(self, name: str) -> object:
        return getattr(self._timer, name)

    def begin(self, machine: Machine, scan_work: Callable[[], int]) -> None:
        self._timer.begin(machine, scan_work)
        machine.local_work = self._local_work

    def _local_work(self) -> int:
        self._after -= 1
        if self._after == -1 and self._host.may_be_damaged:
            raise DamagedStateError(self._host.name, "a row is unreadable")
        return self._timer.local_work()


class DamageFaults:
    """Injects the damage until `healed_us`, and checks how each node reacts."""

    def __init__(self, world: World, chance: random.Random, healed_us: int) -> None:
        self._world, self._chance, self._healed_us = world, chance, healed_us
        self.engine: object = None
        self.hidden: bytes | None = None
        self._begin_later()

    def _begin_later(self) -> None:
        self._world.timeline.after(self._chance.randrange(500, 4_000) * MS_US, self._begin)

    def _begin(self) -> None:
        world, chance = self._world, self._chance
        if world.timeline.now_us + 5 * SECOND_US > self._healed_us:
            return
        hosts = list(world.hosts.values())
        host = chance.choice([each for each in hosts if each.leads and chance.random() < 0.6] or hosts)
        engine = host.disk.generations.get(host.disk.generation)
        is_usable = host.replica is not None and not host.is_paused and engine is not None and engine._rows
        if not is_usable or any(map(_knows_a_mismatch, hosts)):
            self._begin_later()
            return
        host.may_be_damaged = True
        if chance.random() < 0.5:
            world.report.fault("row hidden", host.name)
            self.engine, self.hidden = engine, chance.choice(engine._rows.keys())
            engine.reader = lambda: _Reader(type(engine).reader(engine), self, engine)
            if chance.random() < 0.7:
                with suppress(RequestError):
                    host.replica.maintenance.want_rewrite()
        else:
            world.report.fault("row unreadable", host.name)
            self._fail_a_write(host, chance.randrange(10))
        world.timeline.after(chance.randrange(2_000, 4_500) * MS_US, self._repair, host)

    @staticmethod
    def _fail_a_write(host: Host, after: int) -> None:
        """Makes a later command fail after its writes, before its entry counts as applied."""
        host.replica.applying.timer = _FailingTimer(host, after)

    def _repair(self, host: Host) -> None:
        if host.damage and host.leads and host.replica.raft.term > host.damaged_term:
            raise Violation(f"{host.name} was elected although it is damaged")
        host.crash("to repair it")
        self.engine, host.damage, host.may_be_damaged = None, "", False
        self._begin_later()


def check_states(world: World) -> None:
    """Raises DamagedStateError if a node has kept a copy of damage."""
    for host in world.hosts.values():
        if host.replica is not None and not host.replica.is_amid_entry:
            host.replica.store.verify()

"""A run of clients that write, read and watch keys with deadlines."""

from __future__ import annotations

import random
from collections.abc import Callable

from kvraft.machine import kv
from tests.sim.checkers.watches import check_watch
from tests.sim.expiring_keys.model import Model, check_timers
from tests.sim.expiring_keys.readers import Reader
from tests.sim.expiring_keys.writers import LONG_TTL_MS, TOTAL, Writer
from tests.sim.history import Violation
from tests.sim.host import Host, World
from tests.sim.leases.clocks import ClockSetter
from tests.sim.leases.lifetimes import check_answered
from tests.sim.leases.story import Story
from tests.sim.raft_safety import Journal
from tests.sim.timeline import MS_US, SECOND_US
from tests.sim.watchers import Watcher

_READ_PACE_US = 40 * MS_US
_TIMER_CHECK_US = 200 * MS_US


class ExpiryWorkload:
    """Implements `tests.sim.workload.Workload`."""

    rest_us = 9 * SECOND_US

    def __init__(self, world: World, stream: Callable[[str], random.Random], *, pace_us: int) -> None:
        self._world, self._story = world, Story()
        self._writers = [Writer(world, self._story, stream(f"writer {each}"), pace_us) for each in range(4)]
        self._reader = Reader(world, stream("reader"), _READ_PACE_US)
        self._watchers = [Watcher(each, world, stream(f"watcher {each}")) for each in (1, 2)]
        self._clock_setter = ClockSetter(world, stream("clocks"))
        self._check_timers()

    def _check_timers(self) -> None:
        """Runs throughout, because a stale timer leaves no trace once it has fired."""
        if self._reader.is_stopped:
            return
        for host in self._world.hosts.values():
            if host.replica is not None:
                check_timers(host.name, host.replica.state)
        self._world.timeline.after(_TIMER_CHECK_US, self._check_timers)

    def stop(self) -> None:
        for actor in (*self._writers, self._reader, *self._watchers, self._clock_setter):
            actor.is_stopped = True

    def check_is_told_all(self, revision: int) -> None:
        check_answered(self._story)
        for watcher in self._watchers:
            watcher.check_is_told_all(revision)
        for host in self._world.hosts.values():
            self._check_total(host)
            _check_swept(host)

    def _check_total(self, host: Host) -> None:
        """Needs no log: each increment has been retried until it had a response, and counts once."""
        increments = (ask.command.increment for ask in self._story.asks.values())
        expected = sum(each.delta for each in increments if each.key == TOTAL)
        record = kv.get(host.replica.state, TOTAL)
        if (total := int(record.value) if record else 0) != expected:
            raise Violation(f"the counter is {total} at {host.name}, but its increments add up to {expected}")

    def check(self, journal: Journal) -> None:
        model, asks = Model(journal), self._story.asks.values()
        self._world.report.events.update(model.events)
        model.check_answers(asks)
        model.check_reads(self._reader.reads, asks)
        for host in self._world.hosts.values():
            model.check_state(host.name, host.replica.state)
            check_timers(host.name, host.replica.state)
        for watcher in self._watchers:
            for story in watcher.stories:
                check_watch(story, model.changes)


def _check_swept(host: Host) -> None:
    """Raises Violation if a key with a short TTL is still stored, long after the last write."""
    for key, record in kv.scan(host.replica.state, b"", b""):
        if 0 < record.expire_ms < host.replica.machine.clock_ms + LONG_TTL_MS // 2:
            raise Violation(f"{key!r} has expired, but {host.name} still stores it: {record}")

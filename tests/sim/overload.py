"""Floods of writes at a multiple of the nodes' capacity, and mutants of the bound that contains them.

The random faults include floods. `test_overload.py` measures what callers get, and catches the other mutants.
"""

from __future__ import annotations

import random
from collections import Counter
from collections.abc import Callable, Sequence
from functools import partial
from typing import TYPE_CHECKING

from kvraft.api.errors import RequestError
from kvraft.internal.v1 import command_pb2
from kvraft.machine.results import Answer
from kvraft.node.writes.waiter import NO_DEADLINE_MS, Requester
from tests.sim.checkers.ledger import NO_OPERATION, mark
from tests.sim.history import Violation
from tests.sim.timeline import MS_US, SECOND_US

if TYPE_CHECKING:
    from tests.sim.host import Host, World

FACTOR = 6


class Calls:
    """Calls of one connection that change nothing, and cost `work` each."""

    def __init__(self, world: World, name: str, work: int, timeout_ms: int | None = 2_000) -> None:
        self._world, self._name, self._timeout_ms = world, name, timeout_ms
        commands = [command_pb2.Command(delete={"key": b"-"})] * work
        self._command = mark(command_pb2.Command(list={"commands": commands}), NO_OPERATION)
        self.cost_us = work * world.work_us
        self.outcomes = Counter[str]()
        """By reason, or "served" or "late" for a result before or after the deadline."""
        self.latencies_ms: dict[str, list[int]] = {}

    def call(self, host: Host, on_end: Callable[[], None] = lambda: None) -> None:
        host.post(host.life, partial(self._submit, host, on_end))

    def flood(self, hosts: Sequence[Host], duration_us: int) -> None:
        """Calls the hosts in turn, at `FACTOR` times the rate at which a node applies the calls."""
        for number, delay_us in enumerate(range(0, duration_us, self.cost_us // FACTOR)):
            self._world.timeline.after(delay_us, partial(self.call, hosts[number % len(hosts)]))

    def _submit(self, host: Host, on_end: Callable[[], None]) -> None:
        replica, began_ms = host.replica, host.now_ms()
        assert replica is not None
        deadline_ms = NO_DEADLINE_MS if self._timeout_ms is None else began_ms + self._timeout_ms

        def on_answer(answer: Answer | RequestError) -> None:
            if isinstance(answer, RequestError):
                outcome = answer.reason.name
            elif replica.proposals.given_ms >= deadline_ms:
                raise Violation(f"{host.name} proposed a command after its deadline")
            else:
                outcome = "served" if host.now_ms() < deadline_ms else "late"
            self.outcomes[outcome] += 1
            self.latencies_ms.setdefault(outcome, []).append(host.now_ms() - began_ms)
            self._world.timeline.after(1 if outcome == "served" else 200 * MS_US, on_end)

        requester = Requester(self._name, deadline_ms)
        replica.submit(
            self._command, grows_state=True, now_ms=began_ms, on_answer=on_answer, requester=requester
        )
        host.wake()


def add_floods(world: World, chance: random.Random, until_us: int) -> None:
    """Schedules up to two floods, of one node or of all."""

    def begin(duration_us: int) -> None:
        hosts = list(world.hosts.values())
        hosts = chance.choice((hosts, [chance.choice(hosts)]))
        world.report.fault("overload", [host.name for host in hosts])
        Calls(world, "flood", 40, chance.choice((100, 500, 2_000, None))).flood(hosts, duration_us)

    for _ in range(chance.randrange(3) if world.work_us else 0):
        duration_us = chance.randrange(200, 1_500) * MS_US
        if (latest_us := until_us - duration_us - SECOND_US) > 0:
            world.timeline.after(chance.randrange(latest_us), partial(begin, duration_us))

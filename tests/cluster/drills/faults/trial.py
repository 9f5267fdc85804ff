"""Injects one fault while all callers work, and compares the result with its targets."""

from __future__ import annotations

import asyncio
import math
import re
import signal
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field

from tests.cluster.drills.faults.callers import DEVICES, GENERATED, LIBRARY, Callers
from tests.cluster.drills.faults.deployment import Deployment
from tests.cluster.drills.faults.etcd import ETCD, Etcd
from tests.cluster.drills.faults.flows import QUIET_S, Flow
from tests.cluster.drills.faults.network import NODES
from tests.cluster.drills.faults.scenarios import Fault
from tests.cluster.support.harness import PATIENCE_S

HOLD_S = 20.0
"""The least duration of a fault. It outlasts keepalive timeouts and sessions' leases."""
NAMED = "Alarm or alert"
COLUMNS = (DEVICES, LIBRARY, GENERATED, NAMED, ETCD)


@dataclass
class Result:
    fault: Fault
    held_s: float = 0
    seconds: dict[str, float] = field(default_factory=dict)
    """By column; infinite if it did not happen while the fault lasted."""
    violations: list[str] = field(default_factory=list)

    @property
    def targets(self) -> dict[str, float]:
        targets = self.fault.targets
        named = {NAMED: targets.named_s} if self.fault.signal else {}
        return {DEVICES: targets.served_s, LIBRARY: targets.served_s, GENERATED: targets.generated_s, **named}

    def is_decided(self) -> bool:
        pending = [target for column, target in self.targets.items() if self.seconds[column] == math.inf]
        return self.held_s >= max(HOLD_S, max(pending, default=0) + QUIET_S)

    def show(self, seconds: float | None) -> str:
        if seconds is None:
            return ""
        if seconds == math.inf:
            return f">{int(self.held_s - QUIET_S)}"
        return "<1" if seconds < 1 else f"{seconds:.1f}"

    def failures(self) -> list[str]:
        missed = [
            f"{column}: {self.show(self.seconds[column])} s, but the target is {target} s"
            for column, target in self.targets.items()
            if self.seconds[column] > target
        ]
        return [f"{self.fault.title}. {each}" for each in (*missed, *self.violations)]


def table(results: Sequence[Result]) -> str:
    rows = [f"| Fault | {' | '.join(COLUMNS)} |", f"|---|{'--:|' * len(COLUMNS)}"]
    for each in results:
        cells = [each.show(each.seconds.get(column)) for column in COLUMNS]
        rows.append(f"| {each.fault.title} | {' | '.join(cells)} |")
    return "\n".join(rows)


async def run(fault: Fault, host: str, deployment: Deployment, etcd: Etcd | None) -> Result:
    """The faulty host is the clients' first endpoint."""
    hosts = sorted(NODES, key=lambda each: each != host)
    systems = [deployment, etcd] if etcd and not fault.needs_cells else [deployment]
    names_it = re.compile(fault.signal.format(NODES.index(host) + 1)).fullmatch

    async def appoint_leader() -> None:
        for system in systems:
            await system.lead(host if fault.on_leader else hosts[1])

    await appoint_leader()
    async with asyncio.TaskGroup() as tasks, Callers(deployment, tasks) as callers:
        await callers.start(hosts)
        if etcd in systems:
            await etcd.call(callers, deployment.new_id(), hosts)
        await _warm_up(callers.flows, deployment, names_it)
        await appoint_leader()  # a busy machine can cause an election
        print(f"\n{time.strftime('%X')} {fault.title} ({host})", flush=True)
        term = await deployment.term()
        with deployment.network.partition(host, fault.unreachable), _impair(fault, host, systems):
            result = await _measure(fault, callers.flows, deployment, names_it)
        result.violations = await _verify([flow for flow in callers.flows if flow.caller != ETCD])
        if fault.on_all_disks and not fault.hangs and await deployment.term() > term:
            result.violations.append("there was an election")
    return result


async def _warm_up(flows: Sequence[Flow], deployment: Deployment, names_it: Callable[[str], object]) -> None:
    deadline_s = time.monotonic() + PATIENCE_S
    while True:
        unserved = [str(flow) for flow in flows if len(flow.arrivals) < 3]
        early = list(filter(names_it, await deployment.signals()))
        if not unserved and not early:
            return
        assert time.monotonic() < deadline_s, f"before the fault, not served: {unserved}; raised: {early}"
        await asyncio.sleep(0.5)


@contextmanager
def _impair(fault: Fault, host: str, systems: Sequence[Deployment | Etcd]) -> Iterator[None]:
    with ExitStack() as stack:
        for system in systems:
            for each in NODES if fault.on_all_disks else [host] if fault.disk_delay_s else []:
                stack.enter_context(system.slow_disk(each, fault.disk_delay_s, fault.disk_period))
            if fault.hangs:
                system.nodes[host].send_signal(signal.SIGSTOP)
                stack.callback(system.nodes[host].send_signal, signal.SIGCONT)
        yield


async def _measure(
    fault: Fault, flows: Sequence[Flow], deployment: Deployment, names_it: Callable[[str], object]
) -> Result:
    began_s, earlier = time.monotonic(), await deployment.signals()
    signals: dict[str, float] = {}
    while True:
        await asyncio.sleep(0.5)
        active, now_s = await deployment.signals(), time.monotonic()
        result = Result(fault, held_s=now_s - began_s)
        signals |= dict.fromkeys(active - earlier - signals.keys(), result.held_s)
        if fault.signal:
            result.seconds[NAMED] = min(map(signals.get, filter(names_it, signals)), default=math.inf)
        recoveries = [(flow, flow.recovery_s(began_s, now_s, fault.normal)) for flow in flows]
        for flow, seconds in recoveries:
            result.seconds[flow.caller] = max(seconds, result.seconds.get(flow.caller, 0))
        if result.is_decided():
            break
    for flow, seconds in recoveries:
        print(f"{result.show(seconds):>7} s  {flow}")
    for name, seconds in signals.items():
        print(f"{result.show(seconds):>7} s  {name}")
    return result


async def _verify(flows: Sequence[Flow]) -> list[str]:
    """The flows continue after the repair, when the faulty node could replay what it held."""
    await asyncio.sleep(2)
    for flow in flows:
        flow.is_stopped = True
    deadline_s = time.monotonic() + PATIENCE_S
    while True:
        found = [f"{flow.caller}: {flow.name}: {each}" for flow in flows for each in flow.violations()]
        if not found or time.monotonic() > deadline_s:
            count = sum(each.is_acknowledged for flow in flows for each in flow.operations)
            print(
                f"{count:>7} operations acknowledged: {found or 'each arrived once and in order'}", flush=True
            )
            return found
        await asyncio.sleep(0.1)

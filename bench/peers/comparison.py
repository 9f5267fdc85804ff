"""Measures the contenders of one workload in interleaved rounds."""

from __future__ import annotations

import json
import subprocess
import tempfile
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from pathlib import Path

from bench.load import machine
from bench.peers.contenders import Contender
from bench.peers.results import Comparison, Measured, Round
from bench.peers.system import NODES, Nodes, System
from bench.peers.workloads import Workload
from bench.processes import cpu_seconds

Say = Callable[[str], None]
KEYS = 1_000
"""As in the generator."""


@dataclass(slots=True, kw_only=True)
class Bench:
    """Runs comparisons, and keeps the clusters that they share until `close`."""

    runs: int
    seconds: float
    say: Say
    _stack: ExitStack = field(default_factory=ExitStack)
    _running: dict[System, Nodes] = field(default_factory=dict)
    _warm: set[str] = field(default_factory=set)

    def close(self) -> None:
        """Stops the shared clusters."""
        self._running.clear()
        self._warm.clear()
        self._stack.close()

    def compare(self, contenders: Sequence[Contender], workload: Workload) -> Comparison:
        """Measures each contender `runs` times. Raises CalledProcessError if a load generator fails."""
        for contender in contenders:
            self._warm_up(contender)
        rounds: dict[str, list[Round]] = {each.name: [] for each in contenders}
        for number in range(self.runs):
            first = number % len(contenders)
            for contender in (*contenders[first:], *contenders[:first]):
                nodes = self._running[contender.system]
                found = measure(nodes, contender.command(nodes, workload, self.seconds))
                rounds[contender.name].append(found)
                failures = f", {found.measured.failures} FAILED" if found.measured.failures else ""
                place = f"{workload.operation}, callers: {workload.concurrency}, {number + 1}/{self.runs}"
                self.say(f"{place}, {contender.name}: {found.measured.operations_per_s:,.0f}/s{failures}")
        return Comparison(
            operation=workload.operation,
            callers=workload.callers,
            connections=workload.connections,
            seconds=self.seconds,
            machine=machine(),
            versions=sorted({each.system.title for each in contenders}),
            rounds=rounds,
        )

    def _warm_up(self, contender: Contender) -> None:
        """Starts the cluster and runs a first load: nodes import code on first use, and gets
        need every key to exist."""
        system = contender.system
        if system not in self._running:
            self.say(f"starting {system.title}")
            self._running[system] = self._stack.enter_context(_cluster(system))
        if contender.key in self._warm:
            return
        nodes = self._running[system]
        workload = Workload(contender.operations[0], 64)
        for seconds in (1.0, 2.0, 4.0):
            if measure(nodes, contender.command(nodes, workload, seconds)).measured.operations >= KEYS:
                break
        self._warm.add(contender.key)


@contextmanager
def _cluster(system: System) -> Iterator[Nodes]:
    with tempfile.TemporaryDirectory(prefix="kvraft-bench-") as place, system.nodes(Path(place)) as nodes:
        yield nodes


def measure(nodes: Nodes, command: Sequence[str]) -> Round:
    """Runs a load and reads the nodes' CPU time for it, without the setup of the connections. Raises
    CalledProcessError."""
    cpu, result = {}, {}
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as load:
        assert load.stdout is not None
        try:
            for line in load.stdout:
                if line.startswith("{"):
                    result = json.loads(line)
                else:
                    cpu[line.strip()] = [cpu_seconds(pid) for pid in nodes.pids]
        except BaseException:
            load.kill()
            raise
    if load.returncode:
        raise subprocess.CalledProcessError(load.returncode, command)
    measured = Measured(**result)
    used_s = [end - begin for begin, end in zip(cpu["begin"], cpu["end"], strict=True)]
    each_us = 1e6 / max(1, measured.operations)
    leader_s = used_s[measured.leader]
    return Round(
        measured=measured,
        client_us=measured.cpu_s * each_us,
        leader_us=leader_s * each_us,
        follower_us=(sum(used_s) - leader_s) / (NODES - 1) * each_us,
    )

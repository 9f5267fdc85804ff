"""Measures the contenders of one workload in interleaved rounds."""

from __future__ import annotations

import json
import subprocess
import tempfile
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from pathlib import Path

from bench.load import Measured, machine
from bench.peers.contenders import Contender
from bench.peers.results import Comparison, Round
from bench.peers.system import NODES, Nodes, System
from bench.peers.workloads import Workload
from bench.processes import cpu_seconds, resident_bytes
from bench.python_load import KEYS

Say = Callable[[str], None]


class IncompleteError(Exception):
    """A contender did not finish its setup within the time limit."""


@dataclass(slots=True, kw_only=True)
class Bench:
    """Runs comparisons, and keeps the clusters that they share until `close`."""

    runs: int
    seconds: float
    setup_seconds: float
    say: Say
    _stack: ExitStack = field(default_factory=ExitStack)
    _running: dict[System, Nodes] = field(default_factory=dict)
    _idle_bytes: dict[System, int] = field(default_factory=dict)
    _warm: set[str] = field(default_factory=set)

    def close(self) -> None:
        """Stops the shared clusters."""
        self._running.clear()
        self._warm.clear()
        self._stack.close()

    def compare(self, contenders: Sequence[Contender], workload: Workload) -> Comparison:
        """Measures each contender `runs` times. Raises CalledProcessError if a load generator fails."""
        if workload.mailboxes:
            self.close()
        else:
            for contender in contenders:
                self._warm_up(contender)
        rounds: dict[str, list[Round]] = {each.name: [] for each in contenders}
        incomplete: dict[str, str] = {}
        for number in range(self.runs):
            first = number % len(contenders)
            for contender in (*contenders[first:], *contenders[:first]):
                if contender.name in incomplete:
                    continue
                try:
                    rounds[contender.name].append(found := self._round(contender, workload))
                except IncompleteError as error:
                    incomplete[contender.name] = f"round {number + 1}: {error}"
                    outcome = f"INCOMPLETE: {error}"
                else:
                    failures = f", {found.measured.failures} FAILED" if found.measured.failures else ""
                    outcome = f"{found.measured.operations_per_s:,.0f}/s{failures}"
                place = f"{workload.operation}, callers: {workload.concurrency}, {number + 1}/{self.runs}"
                self.say(f"{place}, {contender.name}: {outcome}")
        return Comparison(
            operation=workload.operation,
            callers=workload.callers,
            connections=workload.connections,
            mailboxes=workload.mailboxes,
            seconds=self._seconds(workload),
            machine=machine(),
            versions=sorted({each.system.title for each in contenders}),
            rounds={name: found for name, found in rounds.items() if found},
            incomplete=incomplete,
            idle_bytes={
                each.name: self._idle_bytes[each.system]
                for each in contenders
                if each.system in self._running
            },
        )

    def _seconds(self, workload: Workload) -> float:
        return 2 * self.seconds if workload.mailboxes else self.seconds

    def _round(self, contender: Contender, workload: Workload) -> Round:
        if not workload.mailboxes:
            nodes = self._running[contender.system]
            return measure(nodes, contender.command(nodes, workload, self.seconds))
        with _cluster(contender.system) as nodes:
            command = contender.command(nodes, workload, self._seconds(workload))
            return measure(nodes, [*command, "--phases", f"--setup-seconds={self.setup_seconds}"])

    def _warm_up(self, contender: Contender) -> None:
        """Starts the cluster and runs a first load: nodes import code on first use, queues elect leaders, and
        gets need every key to exist."""
        system = contender.system
        if system not in self._running:
            self.say(f"starting {system.title}")
            self._running[system] = self._stack.enter_context(_cluster(system))
            self._idle_bytes[system] = max(map(resident_bytes, self._running[system].pids))
        if contender.key in self._warm:
            return
        nodes = self._running[system]
        workload = Workload("put" if "put" in contender.operations else "send", 64)
        for seconds in (1.0, 2.0, 4.0):
            if measure(nodes, contender.command(nodes, workload, seconds)).measured.operations >= KEYS:
                break
        self._warm.add(contender.key)


@contextmanager
def _cluster(system: System) -> Iterator[Nodes]:
    with tempfile.TemporaryDirectory(prefix="kvraft-bench-") as place, system.nodes(Path(place)) as nodes:
        yield nodes


def measure(nodes: Nodes, command: Sequence[str]) -> Round:
    """Runs a load and reads the nodes' CPU time for it. Raises IncompleteError, CalledProcessError."""
    pids = [*nodes.pids, *([] if nodes.front_pid is None else [nodes.front_pid])]
    # CPU times by phase. A load that announces no phases is charged from its start to its result.
    cpu = {"begin": [cpu_seconds(pid) for pid in pids]}
    result = {}
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as load:
        assert load.stdout is not None
        try:
            for line in load.stdout:
                now = [cpu_seconds(pid) for pid in pids]
                if line.startswith("{"):
                    result = json.loads(line)
                    cpu.setdefault("end", now)
                else:
                    cpu[line.strip()] = now
        except BaseException:
            load.kill()
            raise
    if load.returncode:
        raise subprocess.CalledProcessError(load.returncode, command)
    if "incomplete" in result:
        raise IncompleteError(result["incomplete"])
    measured = Measured(**result)
    used_s = [end - begin for begin, end in zip(cpu["begin"], cpu["end"], strict=True)]
    each_us = 1e6 / max(1, measured.operations)
    leader_s = used_s[measured.leader]
    return Round(
        measured=measured,
        client_us=measured.cpu_s * each_us,
        leader_us=leader_s * each_us,
        follower_us=(sum(used_s[:NODES]) - leader_s) / (NODES - 1) * each_us,
        front_us=sum(used_s[NODES:]) * each_us,
    )

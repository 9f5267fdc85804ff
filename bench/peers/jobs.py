"""`make bench-jobs`: compares worker pools with JetStream's, in interleaved rounds.

A job counts once it is sent, leased and acknowledged. `bench/generator/jobs` is the load.
"""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
import tempfile
from collections.abc import Mapping, Sequence
from contextlib import ExitStack
from pathlib import Path
from statistics import median
from typing import NamedTuple

import click

from bench.peers.jetstream import JETSTREAM
from bench.peers.kvraft import KVRAFT
from bench.peers.system import Nodes, System
from bench.processes import cpu_seconds

_KILLED_WORKER = ("--jobs=200", "--workers=4", "--duration=50ms", "--lease=2s", "--kill")
_COUNT = click.IntRange(1)


class Outcome(NamedTuple):
    """One round of one system."""

    seconds: float
    runs: int
    cpu_s: float
    """Of the nodes and the generator."""


def _cpu_s(nodes: Nodes) -> float:
    """Returns the CPU time of the nodes, and of the generators that have exited."""
    times = os.times()
    return sum(map(cpu_seconds, nodes.pids)) + times.children_user + times.children_system


def _measure(system: System, nodes: Nodes, flags: Sequence[str]) -> Outcome:
    """Runs the load once. Raises CalledProcessError."""
    target = f"--system={system.name.lower()}", f"--endpoints={','.join(nodes.endpoints)}"
    before_s = _cpu_s(nodes)
    printed = subprocess.run(["jobs-generator", *target, *flags], check=True, stdout=subprocess.PIPE).stdout
    return Outcome(**json.loads(printed), cpu_s=_cpu_s(nodes) - before_s)


def _compare(
    clusters: Mapping[System, Nodes], flags: Sequence[str], rounds: int
) -> dict[System, list[Outcome]]:
    """Returns the outcomes of each system. They take turns at beginning a round."""
    outcomes: dict[System, list[Outcome]] = {system: [] for system in clusters}
    for number in range(rounds):
        for system in reversed(outcomes) if number % 2 else outcomes:
            outcomes[system].append(_measure(system, clusters[system], flags))
    return outcomes


def _summary(outcomes: Mapping[System, Sequence[Outcome]], jobs: int) -> str:
    """Returns each system's median throughput and CPU time per job, and the ratio of the throughputs."""
    rates, parts = {}, []
    for system, found in outcomes.items():
        rates[system] = jobs / median(each.seconds for each in found)
        cpu_us = median(each.cpu_s for each in found) / jobs * 1e6
        parts.append(f"{system.name} {rates[system]:,.0f} jobs/s ({cpu_us:,.0f} µs of CPU time each)")
    return f"{', '.join(parts)}, ratio {rates[KVRAFT] / rates[JETSTREAM]:.2f}"


@click.command(context_settings={"show_default": True})
@click.option("--workers", "pools", multiple=True, default=(4, 64), type=_COUNT, help="Workers in the pool.")
@click.option("--batch", "batches", multiple=True, default=(1, 64), type=_COUNT, help="Jobs in one lease.")
@click.option("--jobs", default=15_000, type=_COUNT, help="Jobs in each round.")
@click.option("--runs", "rounds", default=3, type=_COUNT, help="Number of rounds.")
def main(*, pools: Sequence[int], batches: Sequence[int], jobs: int, rounds: int) -> None:
    """Prints the median throughput of each pool, and the recovery from a killed worker."""
    # Raise an exception, as Ctrl-C does, so that the nodes are stopped.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(128 + signal.SIGTERM))
    with ExitStack() as stack:
        clusters = {}
        for system in (KVRAFT, JETSTREAM):
            click.echo(f"starting {system.title}")
            directory = stack.enter_context(tempfile.TemporaryDirectory(prefix="kvraft-bench-"))
            clusters[system] = stack.enter_context(system.nodes(Path(directory)))
        _compare(clusters, ["--jobs=500", "--batch=8"], 1)  # nodes import code on first use
        for workers in pools:
            for batch in batches:
                flags = [f"--jobs={jobs}", f"--workers={workers}", f"--batch={batch}"]
                summary = _summary(_compare(clusters, flags, rounds), jobs)
                click.echo(f"{workers} workers, {batch} per lease: {summary}")
        for system, found in _compare(clusters, _KILLED_WORKER, rounds).items():
            seconds, runs = max(each.seconds for each in found), max(each.runs for each in found)
            click.echo(f"killed worker, {system.name}: 200 jobs in at most {seconds:.2f} s and {runs} runs")


if __name__ == "__main__":
    main()

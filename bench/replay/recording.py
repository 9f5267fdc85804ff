"""Runs a workload on a real secured cluster, and keeps the log of each cell's leader."""

from __future__ import annotations

import json
import time
from collections.abc import Callable, Sequence
from contextlib import nullcontext
from dataclasses import asdict, dataclass
from itertools import chain
from pathlib import Path

import click

from bench.chat import generator, kvraft
from bench.chat.report import VIOLATIONS
from bench.chat.servers import Servers
from bench.peers.system import NODES

USERS, IN_FLIGHT = 200, 50
WARM_UP_MESSAGES = 1_000
_SETTLE_S = 1.5
"""Until the workers have drained their feeds and the cells have confirmed their effects."""


def _shuffled(_servers: Servers) -> list[str]:
    return generator.user_ids(USERS)


def _alternating(servers: Servers) -> list[str]:
    """Returns users whose neighbours are in the other cell."""
    candidates = generator.user_ids(4 * USERS)
    by_cell = ([each for each in candidates if servers.cell_of(each) == cell] for cell in (0, 1))
    return list(chain.from_iterable(zip(*by_cell, strict=False)))[:USERS]


@dataclass(frozen=True, slots=True, kw_only=True)
class Workload:
    """Chat as in `bench.chat`."""

    cells: int = 1
    users: Callable[[Servers], list[str]] = _shuffled
    is_mixed: bool = False
    messages: int = 1_000
    """Those that are counted. They share one flush, as they do on a busy node."""
    budget: int
    """The instructions per message above which the benchmark fails. Lower it after an improvement."""


WORKLOADS = {
    "one-cell": Workload(budget=320_000),
    "across-cells": Workload(cells=2, users=_alternating, budget=600_000),
    "mixed": Workload(is_mixed=True, messages=400, budget=2_200_000),
}


@dataclass(frozen=True, slots=True)
class Log:
    """A node's data directory, and the entries that are counted."""

    directory: str
    after_index: int
    through_index: int


def record(workload: Workload, directory: Path, program: Sequence[str], load_program: Path) -> list[Log]:
    """Returns the logs in a directory, after recording them unless they exist."""
    listing = directory / "logs.json"
    if not listing.exists():
        directory.mkdir(parents=True)
        logs = _run(workload, directory, program, load_program)
        listing.write_text(json.dumps(list(map(asdict, logs))))
    return [Log(**each) for each in json.loads(listing.read_text())]


def _run(workload: Workload, directory: Path, program: Sequence[str], load_program: Path) -> list[Log]:
    with (
        kvraft.cluster(directory, [NODES] * workload.cells, program) as cluster,
        cluster.gateway(USERS, 1) as servers,
    ):
        users, marks = workload.users(servers), []
        with (
            cluster.mixed(users) if workload.is_mixed else nullcontext(),
            generator.running([str(load_program), "--system=kvraft-device"], servers, users) as load,
        ):
            load.do("connect", users=USERS)
            if workload.is_mixed:
                load.do("teams")
            for count in (WARM_UP_MESSAGES, workload.messages):
                load.do("run", count=count, in_flight=IN_FLIGHT, is_mixed=workload.is_mixed)
                time.sleep(_SETTLE_S)
                marks.append(list(cluster.leaders().values()))
            verdict = load.take_verdict()
    if any(map(verdict.get, VIOLATIONS)):
        raise click.ClickException(f"the recording failed its verification: {verdict}")
    return [
        Log(str(directory / f"node{last.header.member_id}"), first.commit_index, last.commit_index)
        for first, last in zip(*marks, strict=True)
    ]

"""Runs a workload on a real secured cluster, and keeps the log of each cell's leader."""

from __future__ import annotations

import json
import time
from abc import ABC, abstractmethod
from collections.abc import Callable, Sequence
from contextlib import nullcontext
from dataclasses import asdict, dataclass
from functools import partial
from itertools import chain
from pathlib import Path

import click

from bench.chat import generator, kvraft, offline
from bench.chat.report import VIOLATIONS
from bench.chat.servers import Servers
from bench.peers.system import NODES
from kvraft.client.status_results import Status

USERS, IN_FLIGHT = 200, 50
OFFLINE_USERS = 100
WARM_UP_MESSAGES = 1_000
_SETTLE_S = 1.5
"""Until the workers have drained their feeds and the cells have confirmed their effects."""

Mark = list[Status]
"""The status of each cell's leader."""


def _shuffled(_servers: Servers) -> list[str]:
    return generator.user_ids(USERS)


def _alternating(servers: Servers) -> list[str]:
    """Returns users whose neighbours are in the other cell."""
    candidates = generator.user_ids(4 * USERS)
    by_cell = ([each for each in candidates if servers.cell_of(each) == cell] for cell in (0, 1))
    return list(chain.from_iterable(zip(*by_cell, strict=False)))[:USERS]


@dataclass(frozen=True, slots=True, kw_only=True)
class Workload(ABC):
    """A warm-up, and the messages that are counted."""

    cells: int = 1
    messages: int = 1_000
    """Those that are counted. They share one flush, as they do on a busy node."""
    budget: int
    """The instructions per message above which the benchmark fails, with the Python of `.python-version`.
    Lower it after an improvement."""

    @abstractmethod
    def run(self, cluster: kvraft.Cluster, load_program: Path) -> tuple[Mark, Mark]:
        """Returns the positions before and after the counted messages."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Chat(Workload):
    """Chat as in `bench.chat`."""

    users: Callable[[Servers], list[str]] = _shuffled
    is_mixed: bool = False

    def run(self, cluster: kvraft.Cluster, load_program: Path) -> tuple[Mark, Mark]:
        with cluster.gateway(USERS, 1) as servers:
            users = self.users(servers)
            with (
                cluster.mixed(users) if self.is_mixed else nullcontext(),
                generator.running([str(load_program), "--system=kvraft-device"], servers, users) as load,
            ):
                load.do("connect", users=USERS)
                if self.is_mixed:
                    load.do("teams")
                load.do("run", count=WARM_UP_MESSAGES, in_flight=IN_FLIGHT, is_mixed=self.is_mixed)
                before = _settled(cluster)
                load.do("run", count=self.messages, in_flight=IN_FLIGHT, is_mixed=self.is_mixed)
                after = _settled(cluster)
                verdict = load.take_verdict()
        if any(map(verdict.get, VIOLATIONS)):
            raise click.ClickException(f"the recording failed its verification: {verdict}")
        return before, after


@dataclass(frozen=True, slots=True, kw_only=True)
class Backlog(Workload):
    """Sends to groups whose members' devices are offline."""

    messages: int = 200
    depth: int
    """The messages that already wait in each queue."""

    def run(self, cluster: kvraft.Cluster, _load_program: Path) -> tuple[Mark, Mark]:
        users = generator.user_ids(OFFLINE_USERS)
        cluster.run(partial(offline.fill, users=users, depth=self.depth))
        before = _settled(cluster)
        cluster.run(partial(offline.send_to_groups, users=users, count=self.messages))
        return before, _settled(cluster)


def _settled(cluster: kvraft.Cluster) -> Mark:
    time.sleep(_SETTLE_S)
    return list(cluster.leaders().values())


WORKLOADS: dict[str, Workload] = {
    "one-cell": Chat(budget=370_000),
    "across-cells": Chat(cells=2, users=_alternating, budget=690_000),
    "mixed": Chat(is_mixed=True, messages=400, budget=3_100_000),
    "short-queues": Backlog(depth=20, budget=760_000),
    "deep-queues": Backlog(depth=offline.DEEP_QUEUE_MESSAGES, budget=1_060_000),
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
    with kvraft.cluster(directory, [NODES] * workload.cells, program) as cluster:
        marks = workload.run(cluster, load_program)
    return [
        Log(str(directory / f"node{last.header.member_id}"), first.commit_index, last.commit_index)
        for first, last in zip(*marks, strict=True)
    ]

"""kvraft, three nodes on loopback, and a gateway in front of them."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Iterator, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path

from bench import kvraft_cluster
from bench.kvraft_cluster import PROGRAM
from bench.peers.system import Nodes, System
from kvraft.client import Client

MAILBOXES = 1_000
"""Of one user each. A queue holds 10,000 messages, and nobody receives meanwhile."""


@contextlib.contextmanager
def _nodes(directory: Path) -> Iterator[Nodes]:
    with (
        _bare_nodes(PROGRAM, directory) as nodes,
        kvraft_cluster.gateway(directory, nodes.endpoints) as (front, front_pid),
    ):
        yield replace(nodes, front=front, front_pid=front_pid)


@contextlib.contextmanager
def _bare_nodes(program: Sequence[str], directory: Path) -> Iterator[Nodes]:
    with kvraft_cluster.cluster(directory, program=program) as cluster:
        asyncio.run(_register(cluster.addresses))
        yield Nodes(endpoints=cluster.addresses, pids=cluster.pids)


def before(program: str) -> System:
    """Returns another version, by its `kvraft` command."""
    return System(
        name="kvraft before", version_command=[program, "--version"], nodes=partial(_bare_nodes, [program])
    )


async def _register(endpoints: list[str]) -> None:
    await kvraft_cluster.leader_address(endpoints)
    async with Client(",".join(endpoints), timeout_s=30) as client:
        await kvraft_cluster.register(client, [f"user{number}" for number in range(MAILBOXES)])


KVRAFT = System(name="kvraft", version_command=[*PROGRAM, "--version"], nodes=_nodes)

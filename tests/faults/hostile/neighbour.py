"""A well-behaved client beside a flood: which of its calls fail, and how large the node gets."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass, field
from pathlib import Path

from kvraft.client import Client, KvraftError
from tests.cluster.support.harness import Cluster
from tests.faults.hostile.floods import LARGE_KEY, Attack, Flood

CALLERS = 4
PACE_S = 0.02


def resident_mib(process_id: int) -> float:
    """Returns how much memory a process has."""
    (line,) = (
        line
        for line in Path(f"/proc/{process_id}/status").read_text().splitlines()
        if line.startswith("VmRSS")
    )
    return int(line.split()[1]) / 1024


@dataclass
class Measured:
    """What the neighbour saw."""

    failures: list[KvraftError] = field(default_factory=list)
    most_mib: float = 0.0
    """Of the leader, while the flood went on."""


async def measure(cluster: Cluster, flood: Flood, *, calls: int) -> Measured:
    """Floods the leader until the neighbour has made so many calls, each a put and a get."""
    leader = await cluster.leader()
    process_id = cluster.processes[leader].pid
    measured = Measured()
    async with cluster.client() as client:
        await client.kv.put(LARGE_KEY, bytes(1 << 20))
        attack = Attack(flood, cluster.members[leader].client_address)
        await asyncio.to_thread(attack.__enter__)
        try:
            await _call(client, measured, calls, process_id)
        finally:
            await asyncio.to_thread(attack.__exit__)
    assert cluster.processes[leader].poll() is None, cluster.log(leader)[-2_000:]
    return measured


async def _call(client: Client, measured: Measured, calls: int, process_id: int) -> None:
    async def caller(number: int) -> None:
        for each in range(calls // CALLERS):
            key = b"%d/%d" % (number, each)
            try:
                await client.kv.put(key, b"value")
                found = (await client.kv.get(key)).kv
                assert found is not None
                assert found.value == b"value"
            except KvraftError as error:
                measured.failures.append(error)
            measured.most_mib = max(measured.most_mib, resident_mib(process_id))
            await asyncio.sleep(PACE_S)

    await asyncio.gather(*(caller(number) for number in range(CALLERS)))

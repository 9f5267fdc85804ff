"""python -m tests.cluster.drills.soak [MINUTES]    checks that memory stays flat under load and faults

Three nodes run with mTLS and RBAC. One of them receives all calls and is never killed. The others are killed
in turn, as followers and as leaders, and leadership is then transferred back. The first quarter of the run is
warm-up. The run fails if the median anonymous RSS of the last quarter exceeds that of the second by more than
`GROWTH_MIB_MAX`, if descriptors accumulate, or if the node logs an error.
"""

from __future__ import annotations

import asyncio
import itertools
import os
import re
import sys
import tempfile
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from statistics import median

from kvraft.client import KvraftError
from tests.cluster.drills.soak_load import SoakLoad
from tests.cluster.support.harness import Cluster, eventually

MINUTES = 30
SURVIVOR = 1
GROWTH_MIB_MAX = 5.0
"""In 30 minutes, this is a leak of about 30 bytes per call."""
DESCRIPTOR_GROWTH_MAX = 5
KILL_INTERVAL_S = 45.0
DOWN_S = 5.0
FLAGS = (
    f"--log-retained-bytes={16 << 20}",
    f"--history-bytes-max={8 << 20}",
    "--history-revisions-max=2000",
    "--log-format=json",
)
"""Small enough for the log and the history to reach their limits during warm-up."""


def anonymous_mib(process_id: int) -> float:
    """Excludes the pages of the state file, which the kernel can reclaim."""
    status = Path(f"/proc/{process_id}/status").read_text()
    return int(re.search(r"RssAnon:\s*(\d+)", status)[1]) / 1024


def growth(samples: Sequence[float]) -> float:
    """Returns the median of the last quarter minus that of the second."""
    quarter = len(samples) // 4
    return median(samples[-quarter:]) - median(samples[quarter : 2 * quarter])


async def transfer(cluster: Cluster, node_id: int) -> None:
    async def leads() -> bool:
        with suppress(KvraftError):
            async with cluster.admin(timeout_s=5) as client:
                await client.cluster.transfer_leadership(node_id)
        return await cluster.leader() == node_id

    await eventually(leads, f"node {node_id} becomes the leader")


async def kill_in_turn(cluster: Cluster, killed: list[int]) -> None:
    others = [each for each in cluster.node_ids if each != SURVIVOR]
    for as_leader, victim in itertools.cycle(itertools.product((False, True), others)):
        await asyncio.sleep(KILL_INTERVAL_S)
        if as_leader:
            await transfer(cluster, victim)
        await cluster.kill(victim)
        killed.append(victim)
        await asyncio.sleep(DOWN_S)
        cluster.start(victim)
        await transfer(cluster, SURVIVOR)


async def sample(process_id: int, minutes: int) -> tuple[list[float], list[int]]:
    """Returns the memory and the number of descriptors for each second."""
    memory: list[float] = []
    descriptors: list[int] = []
    loop = asyncio.get_running_loop()
    started_s = loop.time()
    for second in range(1, 60 * minutes + 1):
        await asyncio.sleep(started_s + second - loop.time())
        memory.append(anonymous_mib(process_id))
        descriptors.append(len(os.listdir(f"/proc/{process_id}/fd")))
        if second % 60 == 0:
            last = memory[-60:]
            print(
                f"minute {second // 60}: anonymous RSS {median(last):.1f} MiB"
                f" ({min(last):.1f} to {max(last):.1f}), {descriptors[-1]} descriptors",
                flush=True,
            )
    return memory, descriptors


async def soak(cluster: Cluster, minutes: int) -> list[str]:
    """Returns the failures."""
    await transfer(cluster, SURVIVOR)
    load = SoakLoad(cluster, SURVIVOR)
    killed: list[int] = []
    async with asyncio.TaskGroup() as tasks:
        background = [tasks.create_task(load.run()), tasks.create_task(kill_in_turn(cluster, killed))]
        memory, descriptors = await sample(cluster.processes[SURVIVOR].pid, minutes)
        for task in background:
            task.cancel()
    for (name, code), count in sorted(load.outcomes.items()):
        print(f"{name:12}{code:20}{count:9,}")
    transport = (await cluster.status(SURVIVOR)).transport
    print(f"{load.outcomes.total():,} calls on {transport}, {len(killed)} kills")
    print(f"growth: {growth(memory):+.1f} MiB, {growth(descriptors):+.0f} descriptors")
    names = [each.__name__ for each in load.periods_s]
    failures = [f"no call of `{name}` succeeded" for name in names if not load.outcomes[name, "OK"]]
    failures += sorted(set(load.unexpected))[:10]
    lines = cluster.log(SURVIVOR).splitlines()
    failures += [line for line in lines if re.search(r'"level": ?"(error|critical)"|Traceback', line)][:10]
    if growth(memory) > GROWTH_MIB_MAX:
        failures.append(f"anonymous RSS grew by more than {GROWTH_MIB_MAX} MiB")
    if growth(descriptors) > DESCRIPTOR_GROWTH_MAX:
        failures.append(f"descriptors grew by more than {DESCRIPTOR_GROWTH_MAX}")
    return failures


async def main(minutes: int) -> int:
    with tempfile.TemporaryDirectory() as directory:
        async with Cluster(Path(directory), flags=FLAGS, auth=True) as cluster:
            failures = await soak(cluster, minutes)
    for failure in failures:
        print(f"FAILED: {failure}")
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(asyncio.run(main(int(sys.argv[1]) if sys.argv[1:] else MINUTES)))

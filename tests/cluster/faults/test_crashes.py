"""kill -9 and SIGSTOP under load: every acknowledged write stays, no read goes back in time."""

from __future__ import annotations

import asyncio
import signal
from pathlib import Path

import pytest

from tests.cluster.support.harness import Cluster, Load

WRITES = 400


def test_leader_kill_under_load_loses_no_write(tmp_path: Path) -> None:
    async def story() -> None:
        async with Cluster(tmp_path, auth=True) as cluster:
            async with Load(cluster) as load:
                for _ in range(2):
                    await load.more(WRITES)
                    leader = await cluster.leader()
                    await cluster.kill(leader)
                    await cluster.leader(among=[each for each in cluster.node_ids if each != leader])
                    await load.more(WRITES)
                    cluster.start(leader)
                    await load.more(WRITES)
            await load.assert_nothing_lost()

    asyncio.run(story())


@pytest.mark.parametrize("killed", [pytest.param(2, marks=pytest.mark.nightly), 3])
def test_majority_kill_under_load_loses_no_write(tmp_path: Path, killed: int) -> None:
    async def story() -> None:
        async with Cluster(tmp_path, auth=True) as cluster:
            async with Load(cluster) as load:
                await load.more(WRITES)
                victims = ([await cluster.leader(), *await cluster.followers()])[:killed]
                await cluster.kill(*victims)
                for node_id in victims:
                    cluster.start(node_id)
                await load.more(WRITES)
            await load.assert_nothing_lost()

    asyncio.run(story())


@pytest.mark.acceptance
def test_leader_freeze_under_load_loses_no_write(tmp_path: Path) -> None:
    async def story() -> None:
        async with Cluster(tmp_path, auth=True) as cluster:
            async with Load(cluster) as load:
                await load.more(WRITES)
                leader = await cluster.leader()
                cluster.signal(leader, signal.SIGSTOP)
                thaw = asyncio.get_running_loop().call_later(10, cluster.signal, leader, signal.SIGCONT)
                await cluster.leader(among=[each for each in cluster.node_ids if each != leader])
                while not thaw.cancelled() and thaw.when() > asyncio.get_running_loop().time():
                    await load.more(1)
                await load.more(WRITES)
            await load.assert_nothing_lost()

    asyncio.run(story())

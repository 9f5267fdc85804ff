"""The upgrade of an open cluster of which only a gateway listens beyond loopback."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from tests.cluster.support.fronts import front
from tests.cluster.support.harness import Cluster, eventually
from tests.compat.releases import Tree
from tests.compat.upgrading import at_level, finalize, install, kvctl, select


@pytest.mark.needs("releases")
def test_finalization_does_not_lock_out_the_callers_of_a_gateway(tmp_path: Path, last: Tree) -> None:
    async def story() -> None:
        async def has_alarm() -> bool:
            async with cluster.client() as client:
                status = await client.cluster.status()
            return any("cannot be finalized" in each.message for each in status.alarms)

        cluster = Cluster(tmp_path, nodes=1)
        select(cluster, last)
        async with cluster:
            await at_level([cluster], last.level)
            await install(cluster, 1)
            with front(cluster.endpoints, "--insecure", host="0.0.0.0") as gateway:
                assert gateway.ask("GET", "/readyz").status == 200
                assert "gateways" in await kvctl(cluster, "upgrade", "finalize", exit_code=1)
                await eventually(has_alarm, "the node raises an alarm")
                cluster.own_flags[1] = ["--no-require-auth"]
                await install(cluster, 1)
                await finalize(cluster)

    asyncio.run(story())

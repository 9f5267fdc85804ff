"""The upgrade of an open cluster of which only a gateway or a console listens beyond loopback."""

from __future__ import annotations

import asyncio
from functools import partial
from pathlib import Path

import pytest

from kvraft.proxy.auth_check import REQUIRED_INTERVAL_S
from tests.cluster.support.fronts import front
from tests.cluster.support.harness import Cluster, eventually
from tests.compat.releases import Tree
from tests.compat.upgrading import at_level, finalize, install, kvctl, select


@pytest.mark.needs("releases")
@pytest.mark.parametrize(("command", "path"), [("gateway", "/v1/keys/a"), ("console", "/")])
def test_finalization_does_not_lock_out_the_callers_of_a_gateway(
    tmp_path: Path, last: Tree, command: str, path: str
) -> None:
    async def story() -> None:
        async def has_alarm() -> bool:
            async with cluster.client() as client:
                status = await client.cluster.status()
            return any("cannot be finalized" in each.message for each in status.alarms)

        cluster = Cluster(tmp_path, nodes=1)
        select(cluster, last)
        async with cluster:
            await at_level([cluster], last.level)
            await kvctl(cluster, "put", "a", "1")
            await install(cluster, 1)
            start = partial(front, cluster.endpoints, "--insecure", command=command, host="0.0.0.0")
            with start() as proxy:
                assert proxy.ask("GET", path).status == 200
                assert "gateways" in await kvctl(cluster, "upgrade", "finalize", exit_code=1)
                await eventually(has_alarm, "the node raises an alarm")
                cluster.own_flags[1] = ["--no-require-auth"]
                await install(cluster, 1)
                await eventually(has_alarm, "the node's own setting does not suffice")
                assert f":{proxy.port}" in await kvctl(cluster, "upgrade", "finalize", exit_code=1)
            with start("--no-require-auth") as proxy:
                await install(cluster, 1)  # so that it forgets the earlier process at once
                await finalize(cluster)
                await asyncio.sleep(2 * REQUIRED_INTERVAL_S)
                assert proxy.ask("GET", path).status == 200

    asyncio.run(story())

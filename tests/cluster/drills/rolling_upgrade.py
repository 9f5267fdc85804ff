"""A cluster of three is upgraded while clients write, and goes back once before that is finalized; nothing is
lost, and the states are equal. Part of `make nightly`; `test_upgrade` is the short form."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from kvraft.client import Client, RefusedError
from tests.cluster.operations.test_upgrade import (
    assert_no_way_back,
    install,
    reason_of_compare_and_set,
    until_known,
)
from tests.cluster.support.harness import Cluster, Load


async def _upgrade(cluster: Cluster, client: Client) -> None:
    """Replaces the program everywhere, once back and forth, and finalizes."""
    first, *others = cluster.node_ids
    await until_known(cluster, first, 1)
    await install(cluster, first, 2)
    assert await reason_of_compare_and_set(cluster, first) == "FEATURE_LEVEL"
    with pytest.raises(RefusedError, match=r"node 2 \(kvraft 0\.1\.0\), node 3") as refused:
        await client.cluster.finalize_upgrade()
    assert refused.value.reason == "MEMBER_TOO_OLD"
    await install(cluster, first, 1)
    for node_id in (first, *others):
        await install(cluster, node_id, 2)
    raised = await client.cluster.finalize_upgrade()
    assert (raised.previous_level, raised.feature_level) == (1, 2)


def test_a_cluster_is_upgraded_while_clients_write(tmp_path: Path) -> None:
    async def story() -> None:
        cluster = Cluster(tmp_path)
        cluster.programs = {node_id: ["version.py", "1"] for node_id in cluster.node_ids}
        async with cluster, cluster.client() as client:
            async with Load(cluster, writers=4) as load:
                await _upgrade(cluster, client)
                await assert_no_way_back(cluster, cluster.node_ids[0])
                await load.more(20)
            await load.assert_nothing_lost()

    asyncio.run(story())

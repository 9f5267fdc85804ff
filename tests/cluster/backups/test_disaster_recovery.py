"""What is done at three in the morning, on real nodes."""

from __future__ import annotations

import asyncio
from pathlib import Path

from kvraft.api.addresses import MemberAddresses
from kvraft.client import KvraftError
from kvraft.local.child_nodes import loopback_members
from kvraft.restore.terminal import WORDS
from tests.cluster.support.harness import Cluster, eventually, run
from tests.cluster.support.runbooks import follow


def test_new_cluster_recovers_from_quorum_loss(tmp_path: Path) -> None:
    async def story() -> None:
        async with Cluster(tmp_path) as cluster:
            async with cluster.client() as client:
                revision = (await client.kv.put(b"key", b"value")).header.revision
                cluster_id = (await client.cluster.status()).header.cluster_id
            text = await run("kvctl", "--endpoints", cluster.endpoints, "log", "verify")
            assert "members 1, 2, 3: entries 1.." in text
            assert "are equal, states are equal" in text
            await cluster.kill(1, 2, 3)
            cluster.data_directory(1).rename(tmp_path / "lost")

            text = await run("kvraft", "inspect", cluster.data_directory(2), cluster.data_directory(3))
            assert "a majority is readable" in text
            await run("kvraft", "recover", cluster.data_directory(2), "--unsafe-new-cluster", "--yes", WORDS)

            cluster.start(2)
            cluster.start(3)  # by mistake: it is of the old cluster
            async with cluster.client(2) as client:
                got = await client.kv.get(b"key")
                assert got.kv is not None
                assert got.kv.value == b"value"
                assert got.header.revision > revision
                assert got.header.cluster_id != cluster_id

                async def is_refused() -> bool:
                    return f"not cluster {cluster_id:016x}" in cluster.log(2)

                await eventually(is_refused, "node 3 is refused as one of another cluster")
                async with cluster.client(3, timeout_s=0.5) as other:
                    try:
                        await other.kv.get(b"key")
                    except KvraftError:
                        pass
                    else:
                        raise AssertionError("a node of the old cluster serves")
                await cluster.kill(3)

                (addresses,) = loopback_members(1).values()
                added = await client.cluster.add_member(addresses.client_address, addresses.peer_address)
                assert added.member.id == 4
                cluster.members = {
                    2: cluster.members[2],
                    4: MemberAddresses(addresses.client_address, addresses.peer_address),
                }
                cluster.join(4, added.invitation)
                await cluster.assert_equal_states()

    asyncio.run(story())


def test_quorum_loss_runbook_works_verbatim(tmp_path: Path) -> None:
    async def story() -> None:
        async with Cluster(tmp_path) as cluster:
            await cluster.kill(1, 3)
            (new,) = loopback_members(1).values()
            shown = {
                "10.0.0.2:7001": cluster.members[2].client_address,
                "10.0.0.4:7001": new.client_address,
                "10.0.0.4:7002": new.peer_address,
            }
            await follow(cluster, 2, "--unsafe-new-cluster", shown)

    asyncio.run(story())

"""Nodes on either transport form one cluster, and a node without the binding falls back and says so."""

from __future__ import annotations

import asyncio

import pytest

from kvraft.process import exit_codes
from tests.cluster.faults.test_recovery import SMALL_LOG, _await_log_gone
from tests.cluster.support.harness import Cluster, Load, eventually, run
from tests.support.fakes.servers import needs_nghttp2


@pytest.mark.sampled
@needs_nghttp2
@pytest.mark.parametrize(("most", "other"), [("nghttp2", "grpcio"), ("grpcio", "nghttp2")])
def test_a_mixed_secured_cluster_replicates_forwards_and_sends_snapshots(tmp_path, most, other):
    async def story():
        cluster = Cluster(tmp_path, auth=True, flags=SMALL_LOG)
        transports = [most, most, other]
        cluster.own_flags = {node_id: [f"--transport={each}"] for node_id, each in enumerate(transports, 1)}
        async with cluster:
            assert [(await cluster.status(node_id)).transport for node_id in (1, 2, 3)] == transports
            status = await cluster.status(3)
            await cluster.kill(3)
            async with cluster.client(1, 2) as client:
                for number in range(12):
                    await client.kv.put(b"chat/large/%d" % number, bytes(1 << 20))
            await _await_log_gone(cluster, status.last_log_index)
            cluster.start(3)
            await cluster.said(3, "snapshot received")

            async def the_other_leads():
                if await cluster.leader() != 3:
                    async with cluster.admin() as admin:
                        await asyncio.gather(admin.cluster.transfer_leadership(3), return_exceptions=True)
                return await cluster.leader() == 3

            async with Load(cluster, writers=6) as load:
                await load.more(30)
                await eventually(the_other_leads, "node 3 leads")
                await load.more(30)
            await load.assert_nothing_lost()

    asyncio.run(story())


def test_without_the_binding_a_node_uses_grpcio_and_says_so(tmp_path):
    async def story():
        cluster = Cluster(tmp_path, nodes=1, flags=["--transport=auto"])
        cluster.programs[1] = ["without_binding.py"]
        async with cluster:
            await cluster.said(1, "the nghttp2 transport is unavailable")
            shown = await run("kvctl", f"--endpoints={cluster.endpoints}", "status")
            assert f"{cluster.endpoints}: uses the grpcio transport" in shown
            assert "runtime: grpcio transport, " in shown
            await cluster.kill(1)
            cluster.flags = ["--transport=nghttp2"]
            cluster.start(1)
            assert await cluster.ended(1) == exit_codes.USAGE
            assert "--transport is nghttp2, but its extension is not built" in cluster.log(1)

    asyncio.run(story())

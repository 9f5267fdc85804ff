"""Lease reads on real processes: a leader that resumes after SIGSTOP serves nothing stale."""

from __future__ import annotations

import asyncio
import signal
import urllib.request
from contextlib import suppress
from pathlib import Path

import grpc.aio

from kvraft.local.ports import free_ports
from kvraft.v1 import kv_pb2, kv_pb2_grpc
from tests.cluster.support.harness import PATIENCE_S, Cluster, Load, eventually

KEY = b"chat/lease"


async def lease_holder(ports: dict[int, int]) -> int:
    holders: list[int] = []

    def is_held() -> bool:
        for node_id, port in ports.items():
            with suppress(OSError), urllib.request.urlopen(f"http://127.0.0.1:{port}/metrics") as page:
                if b"\nkvraft_raft_has_lease 1" in page.read():
                    holders.append(node_id)
        return bool(holders)

    await eventually(lambda: asyncio.to_thread(is_held), "a leader holds a lease")
    return holders[0]


async def read(stub: kv_pb2_grpc.KvServiceStub, *, is_batched: bool) -> bytes | None:
    """Returns the value, or None if the node has no leader. A Get is batched, and a Range has a task."""
    try:
        if is_batched:
            return (await stub.Get(kv_pb2.GetRequest(key=KEY), timeout=PATIENCE_S)).kv.value
        return (await stub.Range(kv_pb2.RangeRequest(range={"prefix": KEY}), timeout=PATIENCE_S)).kvs[0].value
    except grpc.aio.AioRpcError as error:
        if error.code() is not grpc.StatusCode.UNAVAILABLE:
            raise
        return None


async def depose(cluster: Cluster, ports: dict[int, int]) -> None:
    """Stops the holder of the lease, and overwrites a key that it has. Its socket then receives reads."""
    async with cluster.client() as client:
        await client.kv.put(KEY, b"old")
    leader = await lease_holder(ports)
    others = [each for each in cluster.node_ids if each != leader]
    async with cluster.channel(cluster.members[leader].client_address) as channel:
        stub = kv_pb2_grpc.KvServiceStub(channel)

        async def is_served() -> bool:
            return {await read(stub, is_batched=each) for each in (True, False)} == {b"old"}

        await eventually(is_served, "the leader serves reads")
        cluster.signal(leader, signal.SIGSTOP)
        await cluster.leader(among=others)
        async with cluster.client(*others) as client:
            await client.kv.put(KEY, b"new")
            reads = asyncio.gather(*(read(stub, is_batched=each) for each in (True, False) * 4))
            await client.kv.get(KEY)  # meanwhile, the reads are sent
        cluster.signal(leader, signal.SIGCONT)
        assert set(await reads) <= {b"new", None}


def test_resumed_leader_serves_no_stale_read(tmp_path: Path) -> None:
    async def story() -> None:
        cluster = Cluster(tmp_path, auth=True)
        ports = dict(zip(cluster.node_ids, free_ports(3), strict=True))
        for node_id, port in ports.items():
            cluster.own_flags[node_id] = ["--lease-reads", f"--ops-address=127.0.0.1:{port}"]
        async with cluster:
            await depose(cluster, ports)
            async with Load(cluster) as load:
                await load.more(50)
                leader = await lease_holder(ports)
                await cluster.kill(leader)
                cluster.own_flags[leader].remove("--lease-reads")
                cluster.start(leader)
                await load.more(50)
            await load.assert_nothing_lost()

    asyncio.run(story())

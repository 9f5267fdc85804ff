"""What is asked of three nodes, and of a gateway in front of them."""

from __future__ import annotations

import asyncio
import os
import re
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import grpc.aio

from bench import kvraft_cluster
from bench.cost.measuring import CHANNEL, VALUE, Cost, Operation, Process, measure
from bench.kvraft_cluster import DEVICE
from kvraft.client import Client, KeyRange
from kvraft.v1 import kv_pb2, kv_pb2_grpc, message_pb2, message_pb2_grpc

USERS = [f"user{number}" for number in range(100)]


class _Generated:
    """Unary calls, as a generated client makes them."""

    def __init__(self, channel: grpc.aio.Channel) -> None:
        self._kv: Any = kv_pb2_grpc.KvServiceStub(channel)
        self._messages: Any = message_pb2_grpc.MessageServiceStub(channel)

    async def put(self, n: int) -> None:
        await self._kv.Put(kv_pb2.PutRequest(key=_key(n), value=VALUE))

    async def keyed_put(self, n: int) -> None:
        await self._kv.Put(
            kv_pb2.PutRequest(key=_key(n), value=VALUE, request_id={"idempotency_key": os.urandom(16)})
        )

    async def get(self, n: int) -> None:
        await self._kv.Get(kv_pb2.GetRequest(key=_key(n)))

    async def queue(self, n: int) -> None:
        await self._messages.GetQueue(message_pb2.GetQueueRequest(user_id=_user(n), device_id=DEVICE))


class _Library:
    """Calls that share a pipeline."""

    def __init__(self, client: Client) -> None:
        self._client = client

    async def put(self, n: int) -> None:
        await self._client.kv.put(_key(n), VALUE)

    async def watched_put(self, n: int) -> None:
        await self._client.kv.put(b"watched/" + _key(n), VALUE)

    async def watch(self) -> None:
        async for _ in self._client.kv.watch(KeyRange.prefix(b"watched/")).batches():
            pass

    async def send(self, n: int) -> None:
        await self._client.messages.send("bench", to=_user(n), payload=VALUE)

    async def deliver(self, n: int) -> None:
        await self.send(n)
        pulled = await self._client.messages.pull(_user(n), DEVICE)
        if pulled.deliveries:  # else somebody else has acknowledged it too
            await self._client.messages.acknowledge(_user(n), DEVICE, through_seq=pulled.deliveries[-1].seq)


def _key(n: int) -> bytes:
    return b"key%04d" % (n % 1_024)


def _user(n: int) -> str:
    return USERS[n % len(USERS)]


async def of_cluster(directory: Path, seconds: float, chosen: re.Pattern[str]) -> AsyncIterator[Cost]:
    """Yields the costs of the kinds of work whose names are chosen."""
    with kvraft_cluster.cluster(directory) as cluster:
        leader = await kvraft_cluster.leader_address(cluster.addresses)
        nodes = dict(zip(cluster.addresses, map(Process, cluster.pids, cluster.ops_addresses), strict=True))
        followers = [address for address in cluster.addresses if address != leader]
        processes = {"leader": [nodes[leader]], "follower": [nodes[each] for each in followers]}
        with kvraft_cluster.gateway(directory, [leader]) as (front, front_pid):
            async for work, operation, callers in _works(leader, followers[0], front):
                if chosen.search(work):
                    fronted = {"gateway": [Process(front_pid)]} if "gateway" in work else {}
                    yield await measure(work, operation, callers, seconds, processes | fronted)


async def _works(leader: str, follower: str, front: str) -> AsyncIterator[tuple[str, Operation, int]]:
    """Yields name, operation and callers, each time with empty queues."""
    async with (
        grpc.aio.insecure_channel(leader, options=CHANNEL) as to_leader,
        grpc.aio.insecure_channel(follower, options=CHANNEL) as to_follower,
        grpc.aio.insecure_channel(front, options=CHANNEL) as to_front,
        Client(leader, timeout_s=30) as client,
        asyncio.TaskGroup() as tasks,
    ):
        await kvraft_cluster.register(client, USERS)
        direct, forwarded, fronted = map(_Generated, (to_leader, to_follower, to_front))
        library = _Library(client)
        for work, operation, crowds in (
            ("put", direct.put, (1, 64)),
            ("put through a follower", forwarded.put, (1, 64)),
            ("get", direct.get, (1, 64)),
            ("get at a follower", forwarded.get, (1, 64)),
            ("put with a key", direct.keyed_put, (256,)),
            ("put with a key, gateway", fronted.keyed_put, (256,)),
            ("GetQueue", direct.queue, (256,)),
            ("GetQueue, gateway", fronted.queue, (256,)),
            ("pipelined put", library.put, (1, 64, 1_000)),
            ("send", library.send, (1, 64, 1_000)),
            ("send, pull, acknowledge", library.deliver, (1, 16)),
        ):
            for callers in crowds:
                await asyncio.gather(*(client.messages.purge(user, DEVICE) for user in USERS))
                yield f"{work}, {callers:,}", operation, callers
        watching = tasks.create_task(library.watch())
        for callers in (1, 64):
            yield f"pipelined put, watched, {callers}", library.watched_put, callers
        watching.cancel()

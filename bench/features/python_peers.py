"""Adapts the Python clients of etcd, JetStream and Redis to `python_works`.

The Makefile installs aetcd and nats-py outside the venv's packages, so they are imported on first use.
"""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from importlib import import_module
from typing import Any

import grpc
import redis

from bench.features.samples import expect
from bench.features.servers import Site
from bench.peers.system import NODES

_CHANNEL_OPTIONS = {"grpc.max_receive_message_length": -1, "grpc.enable_http_proxy": 0}
_WINDOW = 100
"""The messages that a receiver requests at once, as in kvraft's library."""
_POLL_S = 0.002
_FSYNC_TIMEOUT_MS = 10_000


def _host_and_port(endpoint: str) -> tuple[str, int]:
    host, _, port = endpoint.rpartition(":")
    return host, int(port)


@dataclass(frozen=True, slots=True)
class Aetcd:
    client: Any

    async def put(self, key: bytes, value: bytes) -> None:
        await self.client.put(key, value)

    async def get(self, key: bytes) -> bytes | None:
        return bytes((await self.client.get(key)).value)

    async def read_range(self, prefix: bytes) -> int:
        return len(list(await self.client.get_prefix(prefix)))

    async def follow(self, prefix: bytes, key: bytes, value: bytes) -> tuple[int, bytes]:
        snapshot = await self.client.get_prefix(prefix)
        watch = await self.client.watch_prefix(prefix, start_revision=snapshot.header.revision + 1)
        await self.put(key, value)
        event = await anext(aiter(watch))
        await watch.cancel()
        return len(list(snapshot)), event.kv.value


@asynccontextmanager
async def aetcd(site: Site) -> AsyncIterator[Aetcd]:
    host, port = _host_and_port(site.endpoints[0])
    async with import_module("aetcd").Client(host, port, options=_CHANNEL_OPTIONS) as client:
        yield Aetcd(client)


@dataclass(frozen=True, slots=True)
class EtcdStub:
    """etcd's generated blocking client, which every blocking library for its gRPC API wraps."""

    rpc: Any
    stub: Any

    async def put(self, key: bytes, value: bytes) -> None:
        self.stub.Put(self.rpc.PutRequest(key=key, value=value))

    async def get(self, key: bytes) -> bytes | None:
        return bytes(self.stub.Range(self.rpc.RangeRequest(key=key)).kvs[0].value)

    async def read_range(self, prefix: bytes) -> int:
        response = self.stub.Range(self.rpc.RangeRequest(key=prefix, range_end=prefix + b"\xff"))
        return len([(each.key, each.value) for each in response.kvs])


@asynccontextmanager
async def etcd_stub(site: Site) -> AsyncIterator[EtcdStub]:
    rpc = import_module("aetcd.rpc")
    with grpc.insecure_channel(site.endpoints[0], list(_CHANNEL_OPTIONS.items())) as channel:
        yield EtcdStub(rpc, rpc.KVStub(channel))


class JetStream:
    """One stream with a subject for each mailbox."""

    def __init__(self, context: Any, stream: str) -> None:
        self._context = context
        self._stream = stream
        self._consumers: dict[str, Any] = {}

    async def register(self, users: Sequence[str]) -> None:
        """A subject needs no registration."""

    async def send(self, user: str, payload: bytes) -> None:
        headers = {"Nats-Msg-Id": secrets.token_hex(16)}
        await self._context.publish(f"{self._stream}.{user}", payload, headers=headers)

    async def queued(self, _users: Sequence[str]) -> int:
        return int((await self._context.stream_info(self._stream)).state.messages)

    async def fill(self, user: str, payloads: Sequence[bytes]) -> None:
        for first in range(0, len(payloads), _WINDOW):
            await asyncio.gather(*(self.send(user, payload) for payload in payloads[first : first + _WINDOW]))
        self._consumers[user] = await self._context.pull_subscribe(f"{self._stream}.{user}", durable=user)

    async def drain(self, user: str, count: int) -> int:
        consumer, received = self._consumers.pop(user), 0
        while received < count:
            for message in await consumer.fetch(min(_WINDOW, count - received)):
                await message.ack()
                received += 1
        while (await consumer.consumer_info()).num_ack_pending:  # noqa: ASYNC110 - there is no event
            await asyncio.sleep(_POLL_S)
        return received


@asynccontextmanager
async def jetstream(site: Site) -> AsyncIterator[JetStream]:
    """Creates a stream, and connects to its leader."""
    nats, stream = import_module("nats"), secrets.token_hex(4)
    async with await nats.connect(f"nats://{site.endpoints[0]}") as connection:
        context, created = connection.jetstream(timeout=1), None
        while created is None:
            with suppress(nats.errors.Error):  # new nodes have no leader yet
                created = await context.add_stream(name=stream, subjects=[f"{stream}.*"], num_replicas=NODES)
            await asyncio.sleep(0.1)
    leader = site.endpoints[int(created.cluster.leader.removeprefix("n"))]
    async with await nats.connect(f"nats://{leader}") as connection:
        context = connection.jetstream()
        yield JetStream(context, stream)
        await context.delete_stream(stream)


@dataclass(frozen=True, slots=True)
class RedisStreams:
    """A stream with a consumer group for each mailbox."""

    client: Any

    async def fill(self, user: str, payloads: Sequence[bytes]) -> None:
        commands = self.client.pipeline(transaction=False)
        commands.xgroup_create(user, "devices", mkstream=True)
        for payload in payloads:
            commands.xadd(user, {"payload": payload})
        commands.execute()
        self._await_fsyncs()

    async def drain(self, user: str, _count: int) -> int:
        acknowledged = 0
        while streams := self.client.xreadgroup("devices", "phone", {user: ">"}, count=_WINDOW):
            ((_, messages),) = streams
            acknowledged += self.client.xack(user, "devices", *(id_ for id_, _ in messages))
        self._await_fsyncs()
        return acknowledged

    def _await_fsyncs(self) -> None:
        self.client.wait(1, _FSYNC_TIMEOUT_MS)  # bench/generator/connect/redis.go says why
        primary, replicas = self.client.waitaof(1, 1, _FSYNC_TIMEOUT_MS)
        expect("a majority has fsynced", bool(primary and replicas), True)


@asynccontextmanager
async def redis_streams(site: Site) -> AsyncIterator[RedisStreams]:
    host, port = _host_and_port(site.endpoints[0])
    with redis.Redis(host, port, protocol=2) as client:
        yield RedisStreams(client)

"""Adapts both forms of the Python library to `python_works`."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import aclosing, asynccontextmanager
from dataclasses import dataclass
from pathlib import Path

from bench import kvraft_cluster
from bench.features.samples import expect
from bench.features.servers import Site
from bench.kvraft_cluster import DEVICE, SENDER
from kvraft.client import Client, EventBatch, KeyRange, KeySnapshot, SyncClient, TlsFiles

_FILLING_SENDS = 64
"""The concurrency with which a mailbox is filled."""


def _credentials(site: Site) -> tuple[TlsFiles | None, Path | None]:
    """Returns the TLS files and the token file that the site's flags name."""
    if not site.credentials:
        return None, None
    files = {name: Path(path) for name, _, path in (flag.partition("=") for flag in site.credentials)}
    tls = TlsFiles(ca_file=files["--ca-file"], cert_file=files["--cert-file"], key_file=files["--key-file"])
    return tls, files["--token-file"]


@dataclass(frozen=True, slots=True)
class Asynchronous:
    client: Client

    async def put(self, key: bytes, value: bytes) -> None:
        await self.client.kv.put(key, value)

    async def get(self, key: bytes) -> bytes | None:
        found = (await self.client.kv.get(key)).kv
        return found.value if found else None

    async def read_range(self, prefix: bytes) -> int:
        return sum([len(page) async for page in self.client.kv.stream_range(KeyRange.prefix(prefix)).pages()])

    async def follow(self, prefix: bytes, key: bytes, value: bytes) -> tuple[int, bytes]:
        async with aclosing(self.client.kv.follow(KeyRange.prefix(prefix))) as updates:
            snapshot = await anext(updates)
            await self.put(key, value)
            batch = await anext(updates)
        assert isinstance(snapshot, KeySnapshot)
        assert isinstance(batch, EventBatch)
        return len(snapshot.kvs), batch.events[0].kv.value

    async def register(self, users: Sequence[str]) -> None:
        await kvraft_cluster.register(self.client, users)

    async def send(self, user: str, payload: bytes) -> None:
        await self.client.messages.send(SENDER, to=user, payload=payload)

    async def queued(self, users: Sequence[str]) -> int:
        found = await asyncio.gather(*(self.client.messages.queue(user, DEVICE) for user in users))
        return sum(each.queue.live for each in found)

    async def fill(self, user: str, payloads: Sequence[bytes]) -> None:
        await self.register([user])
        for first in range(0, len(payloads), _FILLING_SENDS):
            await asyncio.gather(
                *(self.send(user, payload) for payload in payloads[first : first + _FILLING_SENDS])
            )

    async def drain(self, user: str, _count: int) -> int:
        received = 0
        async for message in self.client.messages.receive(user, DEVICE, until_empty=True):
            message.ack_soon()
            received += 1
        expect("unacknowledged messages", await self.queued([user]), 0)
        return received


@dataclass(frozen=True, slots=True)
class Blocking:
    client: SyncClient

    async def put(self, key: bytes, value: bytes) -> None:
        self.client.kv.put(key, value)

    async def get(self, key: bytes) -> bytes | None:
        found = self.client.kv.get(key).kv
        return found.value if found else None

    async def read_range(self, prefix: bytes) -> int:
        return sum(1 for _ in self.client.kv.stream_range(KeyRange.prefix(prefix)))

    async def fill(self, user: str, payloads: Sequence[bytes]) -> None:
        self.client.sessions.register_device(user, DEVICE)
        with ThreadPoolExecutor(_FILLING_SENDS) as pool:
            list(pool.map(lambda each: self.client.messages.send(SENDER, to=user, payload=each), payloads))

    async def drain(self, user: str, _count: int) -> int:
        received = 0
        for message in self.client.messages.receive(user, DEVICE, until_empty=True):
            message.ack_soon()
            received += 1
        expect("unacknowledged messages", self.client.messages.queue(user, DEVICE).queue.live, 0)
        return received


@asynccontextmanager
async def asynchronous(site: Site) -> AsyncIterator[Asynchronous]:
    tls, token = _credentials(site)
    async with Client(",".join(site.endpoints), tls=tls, token=token) as client:
        yield Asynchronous(client)


@asynccontextmanager
async def blocking(site: Site) -> AsyncIterator[Blocking]:
    tls, token = _credentials(site)
    with SyncClient(",".join(site.endpoints), tls=tls, token=token) as client:
        yield Blocking(client)

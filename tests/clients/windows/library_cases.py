"""The Python library on Windows, against real nodes."""

from __future__ import annotations

import asyncio
import os
import socket
from collections.abc import Awaitable, Callable, Iterator
from pathlib import Path

import pytest

from kvraft.client import Client, Compare, ContentType, KeyRange, Put, SyncClient
from tests.clients.windows.kvctl_cases import BINARY, PATIENCE_S


def run(story: Callable[[Client], Awaitable[None]]) -> None:
    async def main() -> None:
        async with asyncio.timeout(PATIENCE_S), Client(timeout_s=PATIENCE_S) as client:
            await story(client)

    asyncio.run(main())


def test_keys_transactions_and_watches() -> None:
    async def story(client: Client) -> None:
        keys = [b"library/%03d" % number for number in range(200)]
        puts = await asyncio.gather(*(client.kv.put(key, BINARY) for key in keys))
        assert [each.key async for each in client.kv.stream_range(KeyRange.prefix(b"library/"))] == keys
        result = await client.kv.txn(compare=[Compare.exists(keys[0])], success=[Put(keys[0], b"new")])
        assert result.succeeded
        events = aiter(client.kv.watch(KeyRange.single(keys[0]), start_revision=puts[0].header.revision))
        assert [(await anext(events)).kv.value for _ in range(2)] == [BINARY, b"new"]
        await events.aclose()

    run(story)


def test_leases_and_locks() -> None:
    async def story(client: Client) -> None:
        async with client.lock("library", ttl_s=60) as lock:
            await client.kv.put(b"held", b"", lease_id=lock.lease_id)
            with pytest.raises(TimeoutError, match="still busy"):
                async with client.lock("library", ttl_s=60, wait_s=0):
                    pass
        assert (await client.kv.get(b"held")).kv is None

    run(story)


@pytest.mark.parametrize("cluster", ["single", "sharded"])
def test_messages_and_files(cluster: str, request: pytest.FixtureRequest) -> None:
    async def story(client: Client) -> None:
        for user_id in ("ann", "bob"):
            await client.sessions.register_device(user_id, "phone")
        picture = await client.media.upload("ann", Path("picture.png"))
        await client.messages.send("ann", to="bob", media=picture, content_type=ContentType.IMAGE)
        async for received in client.messages.receive("bob", "phone", until_empty=True):
            await client.media.download(received.message.media, Path("copy.png"), viewer_id="bob")
            await received.ack()

    request.getfixturevalue(cluster)
    Path("picture.png").write_bytes(BINARY * 100_000)
    Path("copy.png").write_bytes(b"earlier")
    run(story)
    assert Path("copy.png").read_bytes() == BINARY * 100_000
    assert sorted(os.listdir()) == ["copy.png", "picture.png"]


@pytest.fixture
def down() -> Iterator[str]:
    """An address that refuses connections."""
    with socket.socket() as reserved:
        reserved.bind(("127.0.0.1", 0))
        yield f"127.0.0.1:{reserved.getsockname()[1]}"


def test_the_blocking_client_skips_a_node_that_is_down(down: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("KVRAFT_ENDPOINTS", down + "," + os.environ["KVRAFT_ENDPOINTS"])
    with SyncClient(timeout_s=PATIENCE_S) as client:
        client.sessions.register_device("cyd", "phone")
        with client.lock("blocking", ttl_s=60):
            client.messages.send("ann", to="cyd", text="grüße\n", keep_history=True)
        for received in client.messages.receive("cyd", "phone", until_empty=True):
            assert received.text == "grüße\n"
            received.ack()
        assert not client.messages.pull("cyd", "phone").deliveries

"""Whose connections the gateway keeps."""

from __future__ import annotations

import asyncio
from contextlib import ExitStack

import pytest

from kvraft.api.limits import REQUEST_BYTES_MAX, VALUE_BYTES_MAX
from kvraft.client.errors import Unauthenticated
from kvraft.proxy import backend, cells, pool
from kvraft.proxy.backend import Backend
from kvraft.v1 import kv_pb2, message_pb2, session_pb2
from tests.support.fakes.one_node import one_node
from tests.unit.proxy.test_batch_calls import serving, until


def test_remote_backend_requires_tls_only_with_tokens() -> None:
    async def story() -> None:
        callers = Backend("10.0.0.1:7001", None, 1.0)
        await callers.caller("")
        with pytest.raises(Unauthenticated, match="only over TLS"):
            await callers.caller("t0ken")
        await callers.close()
        callers = Backend("10.0.0.1:7001", None, 1.0, insecure=True)  # connects only on the first call
        assert ("authorization", "Bearer t0ken") in callers.headers("t0ken")
        await callers.close()

    asyncio.run(story())


def test_longest_idle_caller_is_evicted_and_busy_ones_are_kept(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(backend, "CALLERS_MAX", 2)

    async def story() -> None:
        callers = Backend("127.0.0.1:1", None, 1.0)
        ann, bob = await callers.caller("ann", "Get"), await callers.caller("bob", "Get")
        with ExitStack() as busy:
            busy.enter_context(ann.waiting())
            cid = await callers.caller("cid", "Get")
            assert await callers.caller("ann", "Get") is ann
            assert await callers.caller("bob", "Get") is not bob, "bob was idle"
            assert await callers.caller("cid", "Get") is not cid, "then cid was"
        await callers.close()

        callers = Backend("127.0.0.1:1", None, 1.0)
        with ExitStack() as busy:
            for name in ("ann", "bob", "cid", "dan"):
                busy.enter_context((await callers.caller(name, "Get")).waiting())
        await callers.close()

    asyncio.run(story())


def test_idle_end_users_are_evicted_and_streaming_ones_kept(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(backend, "CALLERS_MAX", 2)

    async def story() -> None:
        callers = Backend("127.0.0.1:1", None, 1.0)
        ann = await callers.caller("a.n.n")
        with ann.waiting():
            for number in range(10):
                await callers.caller(f"a.b.{number}")
            assert callers.callers == 4, "anonymous, ann and the two most recent"
            assert await callers.caller("a.n.n") is ann
        await callers.close()

    asyncio.run(story())


def test_calls_of_distinct_tokens_fill_connections_and_free_them(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(pool, "CALLS_PER_CONNECTION", 4)
    monkeypatch.setattr(cells, "UNSHARDED_REFRESH_S", 3_600)
    device = {"user_id": "bob", "device_id": "phone"}

    async def story() -> None:
        async with serving() as served:
            callers, share = Backend(served.address, None, 20.0), served.calls.in_flight
            users = [await callers.caller(f"a.b.{number}") for number in range(10)]
            await users[0].call(session_pb2.RegisterDeviceRequest(**device))
            await asyncio.gather(*callers.cells._tasks)  # the request for the map also takes a place
            rounds = []
            for _ in range(2):
                await until(lambda: share.taken == 0)
                request = message_pb2.PullMessagesRequest(**device, wait={"seconds": 50})
                polls = [asyncio.create_task(user.call(request)) for user in users]
                await until(lambda: share.taken == len(users))
                rounds.append(dict(share._held))
                for poll in polls:
                    poll.cancel()
                await asyncio.wait(polls)
            assert sorted(rounds[0].values()) == [2, 4, 4]
            assert rounds[1] == rounds[0]
            await callers.close()

    asyncio.run(story())


def test_proxy_accepts_the_largest_request_that_a_node_accepts() -> None:
    """The largest there is has no room for what it is wrapped in to travel with others."""

    async def story() -> None:
        async with one_node() as served:
            callers = Backend(served.endpoints, None, 5.0)
            caller = await callers.caller("")
            request = kv_pb2.BatchWriteRequest()
            for key in (b"a", b"b", b"c", b"d"):
                left = REQUEST_BYTES_MAX - request.ByteSize()
                put = kv_pb2.PutOperation(key=key, value=bytes(min(VALUE_BYTES_MAX, left - 20)))
                request.operations.append(kv_pb2.WriteOperation(put=put))
            assert REQUEST_BYTES_MAX - 20 < request.ByteSize() <= REQUEST_BYTES_MAX
            answer = await caller.call(request)
            assert isinstance(answer, kv_pb2.BatchWriteResponse)
            assert not any(answer.existed)
            await callers.close()

    asyncio.run(story())

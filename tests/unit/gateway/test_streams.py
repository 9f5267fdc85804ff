"""Events, and callers who do not wait for them."""

from __future__ import annotations

import asyncio
import gc
import weakref
from collections.abc import AsyncGenerator, Sequence
from contextlib import aclosing
from typing import Any

import pytest

from kvraft.client import InvalidArgument, ResourceExhausted
from kvraft.gateway import open_streams
from kvraft.gateway.open_streams import OpenStreams
from kvraft.gateway.streaming.sse import Events, changes, messages
from kvraft.proxy.backend import Backend, Caller
from kvraft.v1 import kv_pb2, message_pb2
from tests.support.fakes.one_node import one_node
from tests.unit.rpc.fake_node import put_rows


def test_disconnect_before_the_first_event_leaks_nothing() -> None:
    """A server cancels what it had asked for them."""

    async def story() -> None:
        waits, is_closed = asyncio.Event(), asyncio.Event()

        async def events() -> AsyncGenerator[bytes, None]:
            try:
                waits.set()
                await asyncio.Event().wait()
                yield b""
            finally:
                is_closed.set()

        beginning = asyncio.create_task(Events(OpenStreams(), events()).begin())
        await waits.wait()
        beginning.cancel()
        await asyncio.wait((beginning,))
        assert beginning.cancelled()
        assert is_closed.is_set()

    asyncio.run(story())


def test_cycles_of_closed_streams_are_collected(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(open_streams, "COLLECT_DELAY_S", 0)

    async def story() -> None:
        streams, is_freed, cycle = OpenStreams(), asyncio.Event(), asyncio.Event()
        cycle.itself = cycle
        weakref.finalize(cycle, is_freed.set)
        gc.collect(1)  # moves it to the oldest generation
        del cycle
        for _ in range(open_streams.COLLECT_AFTER_STREAMS):
            with streams.open("sockets"):
                pass
        await asyncio.wait_for(is_freed.wait(), 60)

    asyncio.run(story())


async def heard(
    caller: Caller, revision: int, last: int | None = None, **keys: bytes
) -> tuple[int, Sequence[bytes]]:
    """What a browser is told of some keys until its id is at least a revision: that id, and the data."""
    said = []
    async with aclosing(changes(caller, kv_pb2.KeyRange(**keys), last)) as events:
        async for event in events:
            number, _, rest = event.partition(b"\n")
            said += [rest] if rest.strip() else []
            if int(number.removeprefix(b"id: ")) >= revision:
                return int(number.removeprefix(b"id: ")), said
    raise AssertionError


def test_idle_watch_still_reports_its_resume_revision() -> None:
    async def story() -> None:
        async with one_node() as served:
            backend = Backend(served.endpoints, None, 5.0)
            caller = await backend.caller("")

            begun, said = await heard(caller, 0, prefix=b"cfg")
            for _ in range(3):
                await caller.call(kv_pb2.PutRequest(key=b"other"))
            reached, nothing = await heard(caller, begun + 3, begun, prefix=b"cfg")
            assert (said, nothing) == ([], [])
            await caller.call(kv_pb2.PutRequest(key=b"cfg"))
            changed, said = await heard(caller, reached + 1, reached, prefix=b"cfg")
            assert changed > reached
            assert b"Y2Zn" in said[0]
            with pytest.raises(InvalidArgument, match="set one or the other"):
                await heard(caller, 0, prefix=b"cfg", start=b"d")
            await backend.close()

    asyncio.run(story())


def test_the_streams_of_a_large_revision_take_turns() -> None:
    async def story() -> None:
        async with one_node() as served:
            backend = Backend(served.endpoints, None, 5.0)
            caller, iteration, ends = await backend.caller(""), [0], []

            async def listen() -> None:
                await heard(caller, 1, 0, prefix=b"key")
                ends.append(iteration[0])

            put_rows(served.node, 100)
            listening = asyncio.gather(*(listen() for _ in range(20)))
            while not listening.done():
                iteration[0] += 1
                await asyncio.sleep(0)
            await listening
            assert len(set(ends)) == 20
            await backend.close()

    asyncio.run(story())


def test_a_failed_pull_is_retried_without_waiting(monkeypatch: pytest.MonkeyPatch) -> None:
    waits: list[bool] = []

    async def pull(_way: Any, request: Any) -> bytes:
        waits.append(request.HasField("wait"))
        if len(waits) in (2, 3):
            raise ResourceExhausted("", reason="RATE_LIMITED", retry_after_s=0)
        return b""

    async def story() -> None:
        backend = Backend("127.0.0.1:1", None, 1.0)
        request = message_pb2.PullMessagesRequest()
        async with aclosing(messages(await backend.caller(""), request, None)) as events:
            for _ in range(3):
                await anext(events)
        await backend.close()

    monkeypatch.setattr("kvraft.gateway.streaming.sse._pull", pull)
    asyncio.run(story())
    assert waits == [False, True, False, False, True]

"""What follows the cluster for long goes on at the next node when its stream breaks, however long nothing had
happened before."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable

import grpc.aio
import pytest
from google.protobuf.message import Message

from kvraft.client import Client, KeyRange
from kvraft.client.wire.endpoint import Endpoint
from kvraft.client.wire.method import Method
from kvraft.v1 import cluster_pb2, common_pb2, kv_pb2, message_pb2, session_pb2
from tests.support.fakes.skipping_loop import SkippingLoop

TIMEOUT_S = 1.0
REST_S = 20.0
"""Between two words of a stream at which nothing happens."""
HEADER = common_pb2.ResponseHeader(member_id=1, leader_id=1, term=1, revision=1)


def _event(**fields: Message) -> message_pb2.ReceiveMessagesResponse:
    return message_pb2.ReceiveMessagesResponse(events=[message_pb2.ReceiveEvent(attachment_id=1, **fields)])


PUT = kv_pb2.Event(kind=kv_pb2.EVENT_KIND_PUT, kv=kv_pb2.KeyValue(key=b"k", mod_revision=2))
OPENED = session_pb2.SessionEvent(kind=session_pb2.SessionEvent.KIND_OPENED, revision=2)
BEGINS: dict[str, list[Message]] = {
    "Watch": [
        kv_pb2.WatchResponse(header=HEADER, watch_id=1, created=True),
        kv_pb2.WatchResponse(header=HEADER, watch_id=1, events=[PUT]),
    ],
    "WatchSessions": [
        session_pb2.WatchSessionsResponse(header=HEADER),
        session_pb2.WatchSessionsResponse(header=HEADER, events=[OPENED]),
    ],
    "ReceiveMessages": [
        _event(attached=message_pb2.ReceiveEvent.Attached(next_seq=1)),
        _event(delivery=message_pb2.Delivery(seq=1)),
    ],
}
"""What a stream brings first, and what it brings when it has been opened again."""


class Call:
    """A stream that breaks after a long rest; the one after it brings something."""

    def __init__(self, begins: list[Message], *, is_first: bool) -> None:
        self._messages = iter(begins[:1] if is_first else begins)

    async def read(self) -> object:
        for message in self._messages:
            return message
        await asyncio.sleep(REST_S)
        return grpc.aio.EOF

    def cancel(self) -> None:
        """Nothing is under way."""


@pytest.fixture
def opened(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """The streams that were opened, at nodes that need no network."""
    names: list[str] = []

    def stream(_: Endpoint, method: Method[Message], __: AsyncIterator[Message] | Message) -> Call:
        names.append(method.path.rpartition("/")[2])
        return Call(BEGINS[names[-1]], is_first=len(names) == 1)

    async def unary(_: Endpoint, method: Method[Message], __: Message, ___: float) -> Message:
        status = cluster_pb2.StatusResponse(header=HEADER)
        return status if method.path.endswith("/Status") else method.parse(b"")

    for kind in ("stream", "bidirectional"):
        monkeypatch.setattr(Endpoint, kind, stream)
    monkeypatch.setattr(Endpoint, "unary", unary)
    monkeypatch.setattr(Endpoint, "connect", lambda _: grpc.ChannelConnectivity.READY)
    return names


async def _watch(client: Client) -> None:
    await anext(aiter(client.kv.watch(KeyRange())))


async def _watch_sessions(client: Client) -> None:
    await anext(aiter(client.sessions.watch(user_ids=["bob"])))


async def _receive(client: Client) -> None:
    await anext(aiter(client.messages.receive("bob", "phone", epoch=1)))


@pytest.mark.parametrize("follows", [_watch, _watch_sessions, _receive])
def test_stream_reconnects_after_a_long_idle_period(
    opened: list[str], follows: Callable[[Client], Awaitable[None]]
) -> None:
    async def run() -> None:
        async with Client("a:1,b:1", timeout_s=TIMEOUT_S) as client:
            await follows(client)

    with asyncio.Runner(loop_factory=SkippingLoop) as runner:
        runner.run(run())
    assert len(opened) == 2

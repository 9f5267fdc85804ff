"""Protobuf frames on the gateway's own WebSocket, which handles most of them without waking a task."""

from __future__ import annotations

import asyncio
import itertools
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest
from websockets.frames import BINARY
from websockets.protocol import CLIENT, Protocol

from kvraft.api.limits import DEVICE_CALLS_MAX, MULTIPLEX_COMMANDS_MAX
from kvraft.gateway.app import Gateway
from kvraft.gateway.devices.endpoints import PROTOBUF, SOCKET_PATH
from kvraft.gateway.multiplexing.requests import Requests
from kvraft.proxy import admission
from kvraft.proxy.h2corn_workarounds.websocket import WebSocket
from kvraft.proxy.policy import Policy
from kvraft.v1.device_pb2 import ConnectDeviceRequest, ConnectDeviceResponse
from kvraft.v1.gateway_pb2 import MultiplexRequest, MultiplexResponse
from kvraft.v1.kv_pb2 import PutRequest, PutResponse
from kvraft.v1.message_pb2 import (
    CONTENT_TYPE_TEXT,
    PullMessagesRequest,
    PullMessagesResponse,
    SendMessageRequest,
)
from tests.unit.gateway.test_device_connections import phones
from tests.unit.proxy.test_batch_calls import until
from tests.unit.proxy.test_web_server import Link, frame

Story = Callable[["Phone"], Awaitable[None]]


class Phone(Link):
    def __init__(self, gateway: Gateway) -> None:
        super().__init__()
        self.gateway = gateway
        self.socket = WebSocket(self, b"key")
        scope = {
            "type": "websocket",
            "path": SOCKET_PATH,
            "raw_path": SOCKET_PATH.encode(),
            "query_string": b"",
            "headers": [(b"authorization", b"Bearer t0ken")],
            "subprotocols": [PROTOBUF],
            "scheme": "ws",
            "http_version": "1.1",
        }
        self.task = asyncio.create_task(self.socket.run(gateway, scope))

    def send(self, *frames: dict[str, Any]) -> None:
        """Sends frames that arrive together."""
        encoded = (ConnectDeviceRequest(**each).SerializeToString() for each in frames)
        self.socket.feed(b"".join(frame(BINARY, each) for each in encoded))

    @property
    def received(self) -> ConnectDeviceResponse:
        """All frames so far, merged."""
        parser = Protocol(CLIENT)
        parser.receive_data(self.written.partition(b"\r\n\r\n")[2])
        frames: list[Any] = parser.events_received()
        return ConnectDeviceResponse.FromString(
            b"".join(each.data for each in frames if each.opcode is BINARY)
        )

    async def results(self, count: int) -> list[ConnectDeviceResponse.Result]:
        await until(lambda: len(self.received.results) >= count)
        return sorted(self.received.results, key=lambda each: each.id)


@asynccontextmanager
async def connected(policy: Policy | None = None) -> AsyncIterator[Phone]:
    async with phones() as site:
        site.gateway._backend.follow(policy or Policy())
        phone = Phone(site.gateway)
        phone.send({"hello": {"user_id": "ann", "device_id": "phone"}})
        await until(lambda: phone.received.HasField("ready"))
        try:
            yield phone
        finally:
            phone.socket.drop()
            await phone.task
        assert phone.socket.take_binary is None, "a reference cycle remains"


def run(story: Story, policy: Policy | None = None) -> None:
    async def whole() -> None:
        async with connected(policy) as phone:
            await story(phone)

    asyncio.run(whole())


def call(call_id: int, request: Any) -> dict[str, Any]:
    method = type(request).__name__.removesuffix("Request")
    return {"calls": [{"id": call_id, "method": method, "request": request.SerializeToString()}]}


def put(call_id: int, size_bytes: int = 1) -> dict[str, Any]:
    return call(call_id, PutRequest(key=b"k", value=bytes(size_bytes)))


def revisions(results: list[ConnectDeviceResponse.Result]) -> list[int]:
    assert not [each.error for each in results if each.HasField("error")]
    return [PutResponse.FromString(each.response).header.revision for each in results]


def test_a_call_and_an_acknowledgement_do_not_wake_the_task() -> None:
    async def story(phone: Phone) -> None:
        take, taken = phone.socket.take_binary, list[bool]()

        def take_and_record(encoded: bytes) -> bool:
            taken.append(take(encoded))
            return taken[-1]

        phone.socket.take_binary = take_and_record
        message = {"message_id": "1", "sender_id": "bob", "user_id": "ann", "content_type": CONTENT_TYPE_TEXT}
        phone.send(call(1, SendMessageRequest(message=message)))
        await until(lambda: phone.received.deliveries)
        phone.send(put(2) | {"acknowledge_through_seq": 1})
        assert taken == [True, True]
        assert [each.WhichOneof("outcome") for each in await phone.results(2)] == ["response"] * 2
        for call_id in itertools.count(3):  # until the acknowledgement is applied
            phone.send(call(call_id, PullMessagesRequest(user_id="ann", device_id="phone")))
            pulled = (await phone.results(call_id))[-1]
            assert pulled.WhichOneof("outcome") == "response"
            if not PullMessagesResponse.FromString(pulled.response).deliveries:
                break

    run(story)


@pytest.mark.parametrize("large_id", [0, 1, 2])
def test_calls_keep_their_order_beyond_the_limit_and_behind_a_large_frame(large_id: int) -> None:
    async def story(phone: Phone) -> None:
        count = DEVICE_CALLS_MAX + 8
        for call_id in range(1, count + 1):
            phone.send(put(call_id, 3_000 if call_id == large_id else 1))
        found = revisions(await phone.results(count))
        assert found == sorted(set(found))

    run(story)


def test_calls_beyond_the_limit_wait(monkeypatch: pytest.MonkeyPatch) -> None:
    async def story(phone: Phone) -> None:
        (stream,) = phone.gateway._shared.cells._cells.values()
        monkeypatch.setattr(admission, "GATEWAY_QUEUE_S_MAX", 3_600)
        while stream.admission.try_acquire():
            pass
        for call_id in range(1, DEVICE_CALLS_MAX + 3):
            phone.send(put(call_id))
        phone.send({"ping": 1})
        await until(lambda: phone.received.pong)
        assert stream.admission.queued == DEVICE_CALLS_MAX

    run(story)


@pytest.mark.parametrize(
    ("frames", "problem"),
    [
        ([{"acknowledge_through_seq": 1}], "was not delivered"),
        ([put(2), put(2)], "the call ID 2 is not greater than 2"),
        ([{"calls": [{"id": 1, "method": "Put"}] * 2}], "the call ID 1 is not greater than 1"),
        ([put(1) | {"hello": {}}], "only the first frame"),
        ([put(0)], "the call ID 0 is not greater than 0"),
        ([put(2**64 - 1), put(1)], f"the call ID 1 is not greater than {2**64 - 1}"),
        ([put(1, 200)], "100 bytes"),
    ],
)
def test_a_violation_closes_the_connection(frames: list[dict[str, Any]], problem: str) -> None:
    async def story(phone: Phone) -> None:
        phone.send(*frames)
        await phone.task
        assert problem in phone.received.close.message

    run(story, Policy(request_bytes_max=100))


def test_a_refused_call_fails_alone() -> None:
    async def story(phone: Phone) -> None:
        long_poll = PullMessagesRequest(user_id="ann", device_id="phone", wait={"seconds": 1})
        refused = [
            call(1, SendMessageRequest()),
            call(2, long_poll),
            {"calls": [{"id": 3, "method": "Nothing"}]},
        ]
        for count, each in enumerate([*refused, put(4)], 1):
            phone.send(each)
            results = await phone.results(count)
        assert [each.error.reason for each in results] == ["FORBIDDEN", *["INVALID_ARGUMENT"] * 2, ""]

    run(story, Policy(methods=("ConnectDevice", "RegisterDevice", "Put", "PullMessages")))


def test_events_are_relayed_in_order_whatever_their_encoding() -> None:
    async def story(phone: Phone) -> None:
        (stream,) = phone.gateway._shared.cells._cells.values()
        (handle,) = stream.connections

        def delivery(seq: int, **more: int) -> bytes:
            relayed = ConnectDeviceResponse(deliveries=[{"seq": seq}]).SerializeToString()
            event = {"handle": handle, "frame": relayed, "delivered_through_seq": seq, **more}
            return MultiplexResponse(events=[event]).SerializeToString()

        unknown_field = b"\x78\x01"
        response = delivery(1) + delivery(2, time_ms=1) + delivery(3) + unknown_field + delivery(4)
        await stream._read(Mock(read=AsyncMock(side_effect=[response, None])))
        await until(lambda: phone.received.deliveries)
        assert [each.seq for each in phone.received.deliveries] == [1, 2, 3, 4]

    run(story)


def test_a_request_stays_within_the_limit_on_commands() -> None:
    async def story() -> list[list[int]]:
        requests, taken = Requests(), []
        for seq in range(1, MULTIPLEX_COMMANDS_MAX + 2):
            requests.add_acknowledgement(7, seq)
        while not requests.is_empty():
            commands = MultiplexRequest.FromString(await requests.take()).commands
            taken.append([each.acknowledge_through_seq for each in commands])
        return taken

    assert asyncio.run(story()) == [[*range(1, MULTIPLEX_COMMANDS_MAX + 1)], [MULTIPLEX_COMMANDS_MAX + 1]]

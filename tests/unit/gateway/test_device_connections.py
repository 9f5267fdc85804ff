"""Devices at an in-process gateway, in JSON."""

from __future__ import annotations

import asyncio
import base64
import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import pytest

from kvraft.api.limits import DEVICE_CALLS_MAX, FRAME_CALLS_MAX
from kvraft.gateway.app import Gateway
from kvraft.gateway.grpc_frames import framed
from kvraft.gateway.multiplexing.cell_stream import CellStream
from kvraft.proxy import admission
from kvraft.proxy.policy import Policy
from kvraft.v1.device_pb2 import ConnectDeviceRequest, ConnectDeviceResponse
from tests.unit.gateway.test_overload import GRPC, Exchange, body, serving
from tests.unit.proxy.test_batch_calls import until


class Phone(Exchange):
    """A connection that has sent its hello."""

    def __init__(self, gateway: Gateway, device_id: str, **hello: Any) -> None:
        super().__init__(gateway, "WS /v1/device", {}, {"type": "websocket.connect"})
        self.is_reading = asyncio.Event()
        self.is_reading.set()
        self.frames: list[dict[str, Any]] = []
        self._arrived = asyncio.Event()
        self.frame(hello={"userId": "ann", "deviceId": device_id, **hello})

    async def _send(self, event: Any) -> None:
        await self.is_reading.wait()
        if "text" in event:
            self.frames.append(json.loads(event["text"]))
            self._arrived.set()

    def frame(self, **fields: Any) -> None:
        self.incoming.put_nowait({"type": "websocket.receive", "text": json.dumps(fields)})

    async def first(self, *names: str) -> Any:
        """Waits for a frame with one of these fields."""
        while not (found := [each for each in self.frames if each.keys() & names]):
            self._arrived.clear()
            await self._arrived.wait()
        return found[0]

    @property
    def results(self) -> list[dict[str, Any]]:
        return [result for each in self.frames for result in each.get("results", ())]


class Phones:
    def __init__(self, gateway: Gateway) -> None:
        self.gateway = gateway
        self.all: list[Phone] = []

    async def connect(self, device_id: str = "phone", **hello: Any) -> Phone:
        self.all.append(phone := Phone(self.gateway, device_id, **hello))
        await phone.first("ready", "close")
        return phone


@asynccontextmanager
async def phones(*options: str) -> AsyncIterator[Phones]:
    async with serving(*options) as gateway:
        connected = Phones(gateway)
        try:
            yield connected
        finally:
            await gateway.stop()
            await asyncio.gather(*(each.task for each in connected.all))
            await gateway._shared.cells.close()


def test_a_reconnect_does_not_count_as_another_stream() -> None:
    async def story() -> None:
        async with phones() as site:
            site.gateway._backend.follow(Policy(streams_max=1))
            phone = await site.connect()
            for _ in range(3):
                earlier, phone = phone, await site.connect()
                assert "ready" in phone.frames[0]
                assert (await earlier.first("close"))["close"]["reason"] == "SESSION_SUPERSEDED"
                await earlier.task
                assert (await site.connect("laptop")).frames[0]["close"]["reason"] == "OVERLOADED"
            phone.incoming.put_nowait({"type": "websocket.disconnect", "code": 1_000})
            await phone.task
            assert "ready" in (await site.connect("laptop")).frames[0]

    asyncio.run(story())


def test_a_frame_with_too_many_calls_closes_the_connection() -> None:
    async def story() -> None:
        calls = [{"id": n + 1, "method": "Status"} for n in range(FRAME_CALLS_MAX + 1)]
        async with phones() as site:
            phone = await site.connect()
            phone.frame(calls=calls)
            assert "at most 128" in (await phone.first("close"))["close"]["message"]
            assert not phone.results
            frame = framed(ConnectDeviceRequest(calls=calls).SerializeToString())
            stream = Exchange(site.gateway, "POST /kvraft.v1.DeviceService/ConnectDevice", GRPC, body(frame))
            _, _, data = await stream.response()
            assert "at most 128" in ConnectDeviceResponse.FromString(data[5:]).close.message

    asyncio.run(story())


@pytest.mark.parametrize(("user_ids", "limit"), [(["bob"] * 501, "500"), (["b" * 70_000], "64 bytes")])
def test_an_oversized_subscription_fails_alone(user_ids: list[str], limit: str) -> None:
    async def story() -> None:
        async with phones() as site:
            phone = await site.connect()
            phone.frame(watchPresence={"userIds": user_ids}, ping=1)
            error = (await phone.first("presenceError", "close"))["presenceError"]
            assert error["reason"] == "INVALID_ARGUMENT"
            assert f"at most {limit}" in error["message"]
            await phone.first("pong")

    asyncio.run(story())


def test_a_flood_of_invalid_calls_does_not_delay_another_device() -> None:
    async def story() -> None:
        async with phones() as site:
            flooding, other = await site.connect(), await site.connect("laptop")
            flooding.frame(calls=[{"id": n + 1, "method": "Nothing"} for n in range(FRAME_CALLS_MAX)])
            await until(lambda: flooding.results)
            other.frame(ping=1)
            await other.first("pong")
            assert len(flooding.results) < FRAME_CALLS_MAX
            await until(lambda: len(flooding.results) == FRAME_CALLS_MAX)

    asyncio.run(story())


def test_pings_are_answered_while_calls_wait_which_then_run_in_order(monkeypatch: pytest.MonkeyPatch) -> None:
    def put(number: int) -> dict[str, Any]:
        value = base64.b64encode(b"%d" % number).decode()
        return {"id": number, "method": "Put", "request": {"key": "aw==", "value": value}}

    async def story() -> None:
        async with phones() as site:
            phone, stalled = await site.connect(), []
            with monkeypatch.context() as patch:  # the cluster does not respond
                patch.setattr(CellStream, "submit", lambda *arguments: stalled.append(arguments))
                phone.frame(calls=[put(number + 1) for number in range(FRAME_CALLS_MAX)])
                phone.frame(ping=1)
                await asyncio.wait_for(phone.first("pong", "results"), 30)
            assert (len(stalled), phone.results) == (DEVICE_CALLS_MAX, [])
            phone.frame(calls=[put(FRAME_CALLS_MAX + number + 1) for number in range(FRAME_CALLS_MAX)])
            for stream, call in stalled:
                stream.submit(call)
            await until(lambda: len(phone.results) == 2 * FRAME_CALLS_MAX)
            by_revision = sorted(phone.results, key=lambda each: int(each["response"]["header"]["revision"]))
            assert [int(each["id"]) for each in by_revision] == list(range(1, 2 * FRAME_CALLS_MAX + 1))

    asyncio.run(story())


def test_a_call_can_wait_for_admission_for_half_of_its_timeout(monkeypatch: pytest.MonkeyPatch) -> None:
    async def story() -> None:
        async with phones("--timeout=60s") as site:
            phone = await site.connect()
            monkeypatch.setattr(admission, "GATEWAY_QUEUE_S_MAX", 0.01)
            (cell,) = site.gateway._shared.cells._cells.values()
            while cell.admission.try_acquire():
                pass
            phone.frame(calls=[{"id": 1, "method": "Put", "request": {"key": "aw=="}}])
            await until(lambda: cell.admission.queued or phone.results)
            await asyncio.sleep(2 * admission.GATEWAY_QUEUE_S_MAX)
            while cell.admission.queued:
                cell.admission.release(is_completed=False)
            await until(lambda: phone.results)
            assert "error" not in phone.results[0]
            assert site.gateway._shared.slots.refused == 0

    asyncio.run(story())


def test_every_device_gets_silent_messages() -> None:
    async def story() -> None:
        async with phones() as site:
            laptop, phone = await site.connect("laptop"), await site.connect(silentMessages=False)
            key = {"messageId": "key", "userId": "ann", "silent": True, "replyToRevision": "3"}
            text = {"messageId": "text", "userId": "ann"}
            content = {"senderId": "bob", "contentType": "CONTENT_TYPE_TEXT", "payload": "iAEB"}
            for call_id, each in enumerate((key, text), 1):
                laptop.frame(
                    calls=[{"id": call_id, "method": "SendMessage", "request": {"message": each | content}}]
                )

            def received() -> list[Any]:
                return [each["message"] for frame in phone.frames for each in frame.get("deliveries", ())]

            await until(lambda: len(received()) == 2)
            first, second = received()
            assert first.items() >= (key | content).items()
            assert second.items() >= (text | content).items()

    asyncio.run(story())


@pytest.mark.parametrize("has_ephemeral_receipts", [False, True])
def test_a_slow_reader_is_asked_to_synchronize_if_it_may_have_missed_receipts(
    has_ephemeral_receipts: bool,
) -> None:
    async def story() -> None:
        async with phones() as site:
            gateway, laptop = site.gateway, await site.connect("laptop")
            phone = await site.connect(ephemeralReadReceipts=has_ephemeral_receipts)
            await Exchange(gateway, "PUT /v1/keys/k", {}, body(bytes(600_000))).response()
            phone.is_reading.clear()
            phone.frame(calls=[{"id": 1, "method": "Get", "request": {"key": "aw=="}}])
            await until(lambda: gateway._meters.ended["Get", "OK"] == 1)
            message = {
                "messageId": "m",
                "userId": "ann",
                "contentType": "CONTENT_TYPE_TEXT",
                "payload": "aw==",
            }
            for call_id in (1, 2, 3):  # the later ones give the earlier deliveries time to arrive
                request = {"message": message, "ephemeral": True}
                laptop.frame(calls=[{"id": call_id, "method": "SendMessage", "request": request}])
                await until(lambda count=call_id: len(laptop.results) == count)
            assert not any("error" in each for each in laptop.results)
            phone.is_reading.set()
            await until(lambda: phone.results)
            phone.frame(ping=1)
            await phone.first("pong")
            events = [
                each["message"].get("event") for frame in phone.frames for each in frame.get("deliveries", ())
            ]
            assert [list(each) for each in events if each] == [["synchronize"]] * has_ephemeral_receipts

    asyncio.run(story())


@pytest.mark.parametrize("path", ["/v1/device", "/v1/socket"])
def test_a_plain_http2_request_to_a_websocket_gets_an_explanation(path: str) -> None:
    """HTTP/2 has no Upgrade header, and h2corn sends no response with status 426."""

    async def story() -> None:
        async with serving() as gateway:
            status, headers, text = await Exchange(gateway, f"GET {path}", {}, body()).response()
            assert (status, headers.get(b"upgrade")) == (400, None)
            assert "WebSocket" in json.loads(text)["detail"]

    asyncio.run(story())

"""What each protocol of an overloaded gateway tells its caller, and what takes no slot."""

from __future__ import annotations

import asyncio
import json
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from types import SimpleNamespace
from typing import Any

import pytest
from click.testing import CliRunner

from kvraft.gateway.app import Gateway, application
from kvraft.gateway.capacity import WhenFull
from kvraft.gateway.commands import gateway as command
from kvraft.gateway.devices import endpoints
from kvraft.gateway.grpc_frames import framed
from kvraft.gateway.memory_limit import MemoryLimit
from kvraft.gateway.settings import GatewaySettings
from kvraft.machine import features
from kvraft.process import heap
from kvraft.proxy import admission
from kvraft.proxy.admission import Kind
from kvraft.proxy.h2corn_workarounds import websocket
from tests.support.fakes.one_node import one_node
from tests.support.settings import from_flags
from tests.unit.proxy.test_batch_calls import until

ORIGIN = "https://app.example.org"
GRPC, EVENTS = {"content-type": "application/grpc"}, {"accept": "text/event-stream"}
DEVICE = "/v1/users/ann/devices/phone"


@asynccontextmanager
async def serving(*options: str) -> AsyncIterator[Gateway]:
    async with one_node() as node, asyncio.timeout(60):
        node.node.lead()
        node.node.told.feature_level = features.LATEST
        arguments = [f"--endpoints={node.endpoints}", f"--allow-origin={ORIGIN}", *options]
        gateway = application(from_flags(GatewaySettings, command, *arguments))
        try:
            yield gateway
        finally:
            await gateway._backend.close()


def overload(gateway: Gateway, monkeypatch: pytest.MonkeyPatch) -> None:
    """Takes every slot and fills every queue."""
    monkeypatch.setattr(admission, "GATEWAY_QUEUED_MAX", 100)
    monkeypatch.setattr(admission, "GATEWAY_QUEUE_S_MAX", 3_600)
    slots = gateway._shared.slots.admission
    for kind in Kind:
        while not slots.is_full(kind):
            slots.submit(lambda: None, lambda _: None, kind=kind)


class Exchange:
    """One request, whose client stays connected."""

    def __init__(self, gateway: Gateway, line: str, headers: dict[str, str], *events: dict[str, Any]) -> None:
        verb, target = line.split()
        path, _, query = target.partition("?")
        headers = {"authorization": "Bearer t0ken", "origin": ORIGIN, **headers}
        scope = {
            "type": "websocket" if verb == "WS" else "http",
            "method": verb,
            "path": path,
            "raw_path": path.encode(),
            "query_string": query.encode(),
            "headers": [(name.encode(), value.encode()) for name, value in headers.items()],
            "extensions": {
                "http.response.trailers": {},
                "websocket.http.response": {},
                websocket.EXTENSION: SimpleNamespace(is_writable=False),  # so that frames arrive at `_send`
            },
            "scheme": "http",
            "http_version": "2",
        }
        self.incoming, self.sent = asyncio.Queue[Any](), list[Any]()
        for event in events:
            self.incoming.put_nowait(event)
        self.task = asyncio.create_task(gateway(scope, self.incoming.get, self._send))

    async def _send(self, event: Any) -> None:
        self.sent.append(event)

    async def response(self) -> tuple[int, dict[bytes, bytes], bytes]:
        await self.task
        headers = {name: value for event in self.sent for name, value in event.get("headers", ())}
        return self.sent[0]["status"], headers, b"".join(event.get("body", b"") for event in self.sent)


def body(data: bytes = b"", *, more: bool = False) -> dict[str, Any]:
    return {"type": "http.request", "body": data, "more_body": more}


def check_problem(problem: dict[str, Any]) -> int:
    assert (problem["status"], problem["reason"], problem["applied"]) == (429, "OVERLOADED", "no")
    delay_ms = int(problem["metadata"]["retry_after_ms"])
    assert 1_000 <= delay_ms <= 30_000
    return delay_ms


def test_every_protocol_refuses_with_a_retry_delay(monkeypatch: pytest.MonkeyPatch) -> None:
    async def story() -> None:
        async with serving() as gateway:
            overload(gateway, monkeypatch)
            for line, *events in [
                ("GET /v1/keys/a", body()),
                ("PUT /v1/keys/a", body(b"small")),
                ("PUT /v1/keys/b", body(b"in two ", more=True), body(b"parts")),
                ("PUT /v1/keys/c", body(bytes(50_000), more=True), body()),
                ("POST /v1/tickets", body()),
                ("POST /v1/users/ann/media?sizeBytes=1", body(b"x")),
                ("GET /v1/users/ann/media/photo/content", body()),
                (f"GET {DEVICE}/messages?wait=30s", body()),
            ]:
                status, headers, text = await Exchange(gateway, line, {}, *events).response()
                assert (status, headers[b"access-control-allow-origin"]) == (429, ORIGIN.encode()), line
                assert int(headers[b"retry-after"]) * 1_000 >= check_problem(json.loads(text))

            connect = {"content-type": "application/json"}
            exchange = Exchange(gateway, "POST /kvraft.v1.KvService/Get", connect, body(b"{}"))
            status, headers, text = await exchange.response()
            assert (status, json.loads(text)["code"]) == (429, "resource_exhausted")
            assert int(headers[b"retry-after"]) >= 1

            for path in ("/kvraft.v1.KvService/Put", "/kvraft.v1.PipelineService/Pipeline"):
                _, headers, _ = await Exchange(gateway, f"POST {path}", GRPC, body(framed(b""))).response()
                assert headers[b"grpc-status"] == b"8"
                assert int(headers[b"grpc-retry-pushback-ms"]) >= 1_000
                assert b"nothing was applied" in headers[b"grpc-message"]

            status, headers, text = await Exchange(
                gateway, f"GET {DEVICE}/messages", EVENTS, body()
            ).response()
            start, _, data = text.partition(b"\n\nevent: problem\ndata: ")
            assert (status, headers[b"content-type"]) == (200, b"text/event-stream")
            assert start == b"retry: %d" % check_problem(json.loads(data))

            socket = Exchange(gateway, "WS /v1/socket", {}, {"type": "websocket.connect"})
            await socket.task
            check_problem(json.loads(socket.sent[1]["text"])["problem"])
            assert socket.sent[2]["code"] == 4429

    asyncio.run(story())


def test_a_small_body_in_parts_is_refused_before_its_caller_is_looked_up(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async def story() -> None:
        async with serving() as gateway:
            overload(gateway, monkeypatch)
            callers, parts = gateway._backend.callers, (body(b"late", more=True), body())
            assert (await Exchange(gateway, "PUT /v1/keys/a", {}, *parts).response())[0] == 429
            assert gateway._backend.callers == callers

    asyncio.run(story())


def test_health_checks_are_exempt_from_admission_control(monkeypatch: pytest.MonkeyPatch) -> None:
    async def story() -> None:
        async with serving() as gateway:
            overload(gateway, monkeypatch)
            for path in ("/livez", "/readyz"):
                assert (await Exchange(gateway, f"GET {path}", {}, body()).response())[0] == 200
            check = Exchange(gateway, "POST /grpc.health.v1.Health/Check", GRPC, body(framed(b"")))
            assert (await check.response())[1][b"grpc-status"] == b"0"

    asyncio.run(story())


def test_an_early_retry_is_held_and_a_new_request_is_not(monkeypatch: pytest.MonkeyPatch) -> None:
    async def story() -> None:
        async with serving() as gateway:
            overload(gateway, monkeypatch)
            await Exchange(gateway, "PUT /v1/keys/a", {}, body(b"1")).response()
            retry = Exchange(gateway, "PUT /v1/keys/a", {}, body(b"1"))
            assert (await Exchange(gateway, "PUT /v1/keys/a", {}, body(b"2")).response())[0] == 429
            assert retry.sent == []
            await gateway.stop()
            assert (await retry.response())[0] == 429

    asyncio.run(story())


def test_slow_bodies_long_polls_and_open_streams_hold_no_slot() -> None:
    async def story() -> None:
        async with serving() as gateway:
            assert (await Exchange(gateway, f"PUT {DEVICE}", {}, body(b"{}")).response())[0] == 200
            streams = [
                Exchange(gateway, f"GET {DEVICE}/messages", EVENTS, body()),
                Exchange(gateway, "POST /grpc.health.v1.Health/Watch", GRPC, body(framed(b""))),
            ]
            waiting = [
                Exchange(gateway, "PUT /v1/keys/a", {}, body(b"slow", more=True)),
                Exchange(gateway, f"GET {DEVICE}/messages?wait=50s", {}, body()),
            ]
            await until(lambda: all(len(each.sent) > 1 for each in streams))
            assert gateway._shared.slots.admission.in_flight == 0
            for each in (*streams, *waiting):
                assert not each.task.done(), each.sent
                each.task.cancel()
                await asyncio.wait((each.task,))

    asyncio.run(story())


def test_refusals_for_connections_and_memory_are_counted_once() -> None:
    async def story() -> None:
        async with serving() as gateway:
            gateway._shared.budget.used_bytes = 2 * gateway._shared.budget.size_bytes
            for count, app in enumerate((gateway, WhenFull(gateway, (), gateway.note_refusal)), 1):
                status, _, _ = await Exchange(app, "PUT /v1/keys/k", {}, body(bytes(50_000))).response()
                assert (status, gateway._shared.slots.refused) == (429, count)

    asyncio.run(story())


def test_a_memory_limit_without_its_unit_is_refused() -> None:
    result = CliRunner().invoke(command, ["--memory-max=800", "--check"])
    assert (result.exit_code, "give a unit" in result.output) == (2, True), result.output


@pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")
def test_a_gateway_beyond_its_memory_refuses_only_new_streams() -> None:
    async def story() -> None:
        async with serving("--memory-max=1MiB") as gateway:
            assert (await Exchange(gateway, f"PUT {DEVICE}", {}, body(b"{}")).response())[0] == 200
            first = Exchange(gateway, f"GET {DEVICE}/messages", EVENTS, body())
            await until(lambda: len(first.sent) > 1)

            _, _, text = await Exchange(gateway, f"GET {DEVICE}/messages", EVENTS, body()).response()
            check_problem(json.loads(text.partition(b"data: ")[2]))
            for path in ("/v1/device", "/v1/socket"):
                socket = Exchange(gateway, f"WS {path}", {}, {"type": "websocket.connect"})
                status, headers, _ = await socket.response()
                assert (status, b"retry-after" in headers) == (429, True)
            for path in (endpoints.GRPC_PATH, "/kvraft.v1.PipelineService/Pipeline"):
                _, headers, _ = await Exchange(gateway, f"POST {path}", GRPC, body(framed(b""))).response()
                assert (headers[b"grpc-status"], b"grpc-retry-pushback-ms" in headers) == (b"8", True)
            assert gateway._shared.slots.refused == 5

            assert (await Exchange(gateway, "PUT /v1/keys/a", {}, body(b"1")).response())[0] == 200
            assert not first.task.done()
            first.task.cancel()
            await asyncio.wait((first.task,))

    asyncio.run(story())


@pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")
def test_memory_that_closed_streams_left_behind_is_used_again(monkeypatch: pytest.MonkeyPatch) -> None:
    limit = MemoryLimit(1_000)
    for resident_bytes, streams, is_admitted in [
        (1_000, 99, True),
        (1_010, 100, False),
        (1_005, 51, False),
        (1_005, 50, True),
        (1_020, 40, False),  # larger streams have replaced the earlier ones
        (900, 40, True),
    ]:
        monkeypatch.setattr(heap, "resident_bytes", lambda size=resident_bytes: size)
        assert (limit.refusal(streams) is None) == is_admitted, (resident_bytes, streams)

"""A REST, Connect or gRPC call expires from its arrival. The tests move the clock themselves."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Awaitable, Callable
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest

from kvraft.api.addresses import READER_ADDRESS
from kvraft.api.errors import RequestError
from kvraft.client.errors import Aborted
from kvraft.gateway import calls
from kvraft.gateway.app import Gateway
from kvraft.gateway.calls import Shared
from kvraft.gateway.grpc_frames import framed
from kvraft.gateway.hook import streams
from kvraft.proxy import admission, budget
from kvraft.proxy.callers import Service
from kvraft.v1 import kv_pb2, pipeline_pb2, session_pb2
from tests.unit.gateway.test_overload import DEVICE, GRPC, Exchange, body, serving
from tests.unit.proxy.test_batch_calls import until

TIMEOUT_S = 600
HEADER = {"connect-timeout-ms": str(1_000 * TIMEOUT_S)}
JSON = {"content-type": "application/json"}
PUT = "POST /kvraft.v1.KvService/Put"


class Site:
    """A gateway whose clock stands still."""

    gateway: Gateway

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self._now_s, self._monkeypatch = 1.0, monkeypatch
        for module in (calls, budget, streams):
            monkeypatch.setattr(module, "time", SimpleNamespace(monotonic=lambda: self._now_s), raising=False)
        self.timeouts: list[float | None] = []
        """Those of the calls to the cluster."""
        call = Service.call

        def record(caller: Service, request: Any, timeout_s: float | None = None) -> Any:
            self.timeouts.append(timeout_s)
            return call(caller, request, timeout_s)

        monkeypatch.setattr(Service, "call", record)

    def wait(self, timeouts: float) -> None:
        self._now_s += timeouts * TIMEOUT_S

    def slow_hook(self, timeouts: float) -> Mock:
        decide = AsyncMock(side_effect=lambda *_: self.wait(timeouts) or {})
        hook = Mock(user_of=AsyncMock(), authorize=decide, decide_all=decide, is_approved=lambda *_: False)
        self._monkeypatch.setattr(Shared, "hook_for", lambda *_: hook)
        return hook

    async def upload(self, line: str, headers: dict[str, str], data: bytes, timeouts: float) -> Any:
        exchange = Exchange(self.gateway, line, headers, body(data[:1], more=True))
        await until(exchange.incoming.empty)
        self.wait(timeouts)
        exchange.incoming.put_nowait(body(data[1:]))
        return await exchange.response()

    def run(self, story: Callable[[], Awaitable[None]]) -> None:
        async def whole() -> None:
            async with serving(f"--timeout={TIMEOUT_S}s") as self.gateway:
                await story()

        asyncio.run(whole())


@pytest.fixture
def site(monkeypatch: pytest.MonkeyPatch) -> Site:
    return Site(monkeypatch)


def outcome(text: bytes) -> tuple[str, str]:
    problem = json.loads(text)
    return problem["reason"], problem["applied"]


def test_only_a_timeout_in_the_headers_covers_the_upload(site: Site) -> None:
    async def story() -> None:
        assert (await site.upload("PUT /v1/keys/k", {}, b"value", 3))[0] == 200
        assert (await site.upload("PUT /v1/keys/k", HEADER, b"value", 0.25))[0] == 200
        assert site.timeouts == [TIMEOUT_S, 0.75 * TIMEOUT_S]

    site.run(story)


def test_every_protocol_refuses_a_call_that_expires_during_its_upload(site: Site) -> None:
    async def story() -> None:
        status, _, text = await site.upload("PUT /v1/keys/k", HEADER, b"value", 1)
        assert status == 504
        assert outcome(text) == ("DEADLINE_EXCEEDED", "no")
        _, _, text = await site.upload(PUT, HEADER | JSON, b'{"key": "aw=="}', 1)
        assert json.loads(text)["code"] == "deadline_exceeded"
        request = framed(kv_pb2.PutRequest(key=b"k").SerializeToString())
        _, headers, _ = await site.upload(PUT, GRPC | {"grpc-timeout": f"{TIMEOUT_S}S"}, request, 1)
        assert headers[b"grpc-status"] == b"4"
        assert not site.timeouts

    site.run(story)


@pytest.mark.parametrize("headers", [{}, HEADER])
def test_the_timeout_covers_the_waits_for_memory_and_for_a_slot(
    site: Site, headers: dict[str, str], monkeypatch: pytest.MonkeyPatch
) -> None:
    async def story() -> None:
        lane, slots = site.gateway._shared.budget.small_lane, site.gateway._shared.slots.admission
        await lane.acquire(1 << 30)
        while slots.try_acquire():
            pass
        exchange = Exchange(site.gateway, "PUT /v1/keys/k", headers, body(bytes(10_000)))
        await until(lane._turn.locked)
        site.wait(0.25)
        lane.release(1 << 30)
        await until(lambda: slots.queued)
        site.wait(0.25)
        while slots.queued:
            slots.release(is_completed=False)
        assert (await exchange.response())[0] == 200
        assert site.timeouts == [0.5 * TIMEOUT_S]

    monkeypatch.setattr(admission, "GATEWAY_QUEUE_S_MAX", 3_600)
    site.run(story)


def test_the_default_timeout_covers_the_hook(site: Site) -> None:
    async def story() -> None:
        for timeouts in (0.25, 1):
            site.slow_hook(timeouts)
            exchange = Exchange(site.gateway, "POST /v1/messages", JSON, body(b"{}"))
            _, _, text = await exchange.response()
        assert outcome(text) == ("HOOK_UNAVAILABLE", "no")
        assert site.timeouts == [0.75 * TIMEOUT_S]

    site.run(story)


@pytest.mark.parametrize("applied", ["no", "unknown"])
def test_the_attempts_of_an_acknowledgement_share_one_timeout(
    site: Site, applied: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def call(_: Service, request: Any, timeout_s: float | None) -> Any:
        site.timeouts.append(timeout_s)
        site.wait(0.5)
        if isinstance(request, session_pb2.GetSessionRequest):
            return session_pb2.GetSessionResponse(session={"epoch": 7, "gateway_address": READER_ADDRESS})
        raise Aborted("superseded", reason="SESSION_SUPERSEDED", applied=applied)

    async def story() -> None:
        exchange = Exchange(site.gateway, f"POST {DEVICE}/messages:acknowledge", JSON, body(b"{}"))
        assert outcome((await exchange.response())[2]) == ("DEADLINE_EXCEEDED", applied)
        assert site.timeouts == [TIMEOUT_S, 0.5 * TIMEOUT_S]

    monkeypatch.setattr(Service, "call", call)
    site.run(story)


def test_the_timeout_of_a_pipeline_batch_covers_the_hook(site: Site) -> None:
    writes = streams.PipelineWrites(site.slow_hook(1), Mock(), "")

    def forwarded_ms(tag: int, timeout_ms: int) -> int:
        commands = [{"user_data": {"send_message": {}}}]
        batch = pipeline_pb2.PipelineRequest(tag=tag, timeout_ms=timeout_ms, writes={"commands": commands})
        return batch.FromString(asyncio.run(writes.authorize(batch.SerializeToString()))).timeout_ms

    assert forwarded_ms(1, 0) == 0
    assert forwarded_ms(2, 1_000 * TIMEOUT_S + 7) == 7
    with pytest.raises(RequestError, match="timed out"):
        forwarded_ms(3, 1_000 * TIMEOUT_S)
    assert writes.last_tag == 2

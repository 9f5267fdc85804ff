"""A device's call expires from its arrival, wherever it waits. The tests move the clock themselves."""

from __future__ import annotations

import asyncio
import base64
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Iterator
from contextlib import asynccontextmanager, contextmanager
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest

from kvraft.api.limits import DEVICE_CALLS_MAX, DEVICE_READS_MAX, FRAME_BYTES_MAX, FRAME_CALLS_MAX
from kvraft.gateway.calls import Shared
from kvraft.gateway.devices import connection
from kvraft.gateway.hook import device_writes
from kvraft.gateway.multiplexing import cell_stream, multiplexer
from kvraft.gateway.slots import Slots
from kvraft.proxy import admission
from kvraft.rpc.devices.calls import DeviceCalls
from tests.unit.gateway.test_device_connections import Phone, Phones, phones
from tests.unit.gateway.test_overload import Exchange, body
from tests.unit.proxy.test_batch_calls import until
from tests.unit.rpc.fake_node import FakeNode

TIMEOUT_S = 600
"""The real time of a test is negligible beside it."""
LAST_ID = 1_000_000


def put(call_id: int, size_bytes: int = 0) -> dict[str, Any]:
    request = {"key": b"k%d" % call_id, "value": bytes(size_bytes)}
    encoded = {name: base64.b64encode(value).decode() for name, value in request.items()}
    return {"id": call_id, "method": "Put", "request": encoded}


def message(call_id: int, to: str = "ann") -> dict[str, Any]:
    sent = {"messageId": str(call_id), "senderId": "bob", "userId": to, "contentType": "CONTENT_TYPE_TEXT"}
    return {"id": call_id, "method": "SendMessage", "request": {"message": sent}}


class Site:
    """A phone, its gateway and a node."""

    phone: Phone

    def __init__(self, connected: Phones, monkeypatch: pytest.MonkeyPatch) -> None:
        self.gateway, self.cells = connected.gateway, connected.gateway._shared.cells
        self.phones, self.monkeypatch = connected, monkeypatch
        self._skipped_s = 0.0
        for module in (connection, device_writes, cell_stream, multiplexer):
            monkeypatch.setattr(module, "time", SimpleNamespace(monotonic=self._now_s))
        monkeypatch.setattr(FakeNode, "now_ms", staticmethod(lambda: int(1_000 * self._now_s())))
        monkeypatch.setattr(multiplexer, "OUTAGE_S", 10 * TIMEOUT_S)

    def _now_s(self) -> float:
        return time.monotonic() + self._skipped_s

    @property
    def stream(self) -> cell_stream.CellStream:
        (stream,) = self.cells._cells.values()
        return stream

    def freeze(self, timeouts: float) -> None:
        """Lets time pass in which the gateway does not run."""
        self._skipped_s += timeouts * TIMEOUT_S

    def wait(self, timeouts: float) -> None:
        """Lets time pass, and runs the gateway's timers."""
        self.freeze(timeouts)
        self.cells.tick_due_s += timeouts * TIMEOUT_S
        self.cells._tick()
        for each in self.stream.connections.values():
            each._on_progress()

    @contextmanager
    def stalled_node(self) -> Iterator[list[Any]]:
        """Yields the calls that the node has been sent. It reads them afterward."""
        unread: list[Any] = []
        with self.monkeypatch.context() as patch:
            patch.setattr(DeviceCalls, "execute", lambda *arguments: unread.append(arguments))
            yield unread
        for calls, *arguments in unread:
            calls.execute(*arguments)
            calls.submit()

    def send(self, calls: Iterable[dict[str, Any]]) -> None:
        for call in calls:
            self.phone.frame(calls=[call])

    async def ping(self) -> None:
        """Returns when the gateway has read all frames."""
        number = len(self.phone.frames) + 1
        self.phone.frame(ping=number)
        await until(lambda: any(each.get("pong") == str(number) for each in self.phone.frames))

    async def outcomes(self, count: int) -> dict[int, str]:
        """Waits for results. An outcome is "OK", or the reason and `applied` of an error."""
        await until(lambda: len(self.phone.results) >= count)
        errors = {int(each["id"]): each.get("error") for each in self.phone.results}
        assert len(errors) == len(self.phone.results)
        assert all(int(error["retryAfterMs"]) for error in errors.values() if error)
        return {
            id_: f"{error['reason']} {error['applied']}" if error else "OK" for id_, error in errors.items()
        }

    async def applied(self) -> list[int]:
        """Returns the IDs of the puts that the node has applied, in that order."""
        count = len(self.phone.results)
        self.send(
            [{"id": LAST_ID, "method": "Range", "request": {"range": {"prefix": "aw=="}, "keysOnly": True}}]
        )
        assert (await self.outcomes(count + 1))[LAST_ID] == "OK"
        found = sorted(self.phone.results[-1]["response"]["kvs"], key=lambda each: int(each["modRevision"]))
        return [int(base64.b64decode(each["key"])[1:]) for each in found]


@asynccontextmanager
async def site_of(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Site]:
    async with phones(f"--timeout={TIMEOUT_S}s") as connected:
        site = Site(connected, monkeypatch)
        site.phone = await connected.connect()
        yield site


def run(story: Callable[[Site], Awaitable[None]], monkeypatch: pytest.MonkeyPatch) -> None:
    async def whole() -> None:
        async with site_of(monkeypatch) as site:
            await story(site)

    asyncio.run(whole())


def each_is(outcome: str, call_ids: Iterable[int]) -> dict[int, str]:
    return dict.fromkeys(call_ids, outcome)


RUNNING = range(1, DEVICE_CALLS_MAX + 1)


def test_a_flood_is_refused_and_the_next_call_runs(monkeypatch: pytest.MonkeyPatch) -> None:
    async def story(site: Site) -> None:
        late, recent = range(RUNNING.stop, 1_001), range(1_001, 1_041)
        with site.stalled_node():
            site.send(map(put, [*RUNNING, *late]))
            await site.ping()
            site.wait(0.3)
            site.send(map(put, recent))
            await site.ping()
            site.wait(0.3)
            assert await site.outcomes(len(late)) == each_is("OVERLOADED no", late)
        outcomes = await site.outcomes(recent[-1])
        assert outcomes == each_is("OVERLOADED no", late) | each_is("OK", [*RUNNING, *recent])
        assert await site.applied() == [*RUNNING, *recent]

    run(story, monkeypatch)


def test_waiting_calls_are_refused_without_any_other_event(monkeypatch: pytest.MonkeyPatch) -> None:
    async def story(site: Site) -> None:
        with site.stalled_node():
            site.phone.frame(calls=[put(number + 1) for number in range(FRAME_CALLS_MAX)])
            outcomes = await site.outcomes(FRAME_CALLS_MAX - DEVICE_CALLS_MAX)
            assert set(outcomes.values()) == {"OVERLOADED no"}

    monkeypatch.setattr(Slots, "wait_s", lambda *_: 0.1)
    run(story, monkeypatch)


def test_calls_expire_in_the_socket_while_the_queue_is_full(monkeypatch: pytest.MonkeyPatch) -> None:
    async def story(site: Site) -> None:
        queued = 4
        late = range(RUNNING.stop, RUNNING.stop + 3 * queued)
        with site.stalled_node():
            site.send(map(put, RUNNING))
            site.send(put(call_id, FRAME_BYTES_MAX // queued - 1_000) for call_id in late)
            await until(lambda: site.phone.incoming.qsize() == len(late) - queued - 1)
            site.wait(0.6)
            assert await site.outcomes(len(late)) == each_is("OVERLOADED no", late)
        await site.outcomes(late[-1])
        site.wait(0.2)
        assert await site.applied() == [*RUNNING]

    run(story, monkeypatch)


def test_a_burst_beyond_the_queue_succeeds_if_it_runs_in_time(monkeypatch: pytest.MonkeyPatch) -> None:
    async def story(site: Site) -> None:
        burst = range(1, 2 * DEVICE_CALLS_MAX)
        site.send(put(call_id, FRAME_BYTES_MAX // 8) for call_id in burst)
        assert await site.outcomes(len(burst)) == each_is("OK", burst)
        assert await site.applied() == [*burst]

    run(story, monkeypatch)


@pytest.mark.parametrize("has_ticked", [False, True])
def test_calls_expire_in_the_socket_of_a_frozen_gateway(
    monkeypatch: pytest.MonkeyPatch, has_ticked: bool
) -> None:
    async def story(site: Site) -> None:
        site.send([put(1), put(2)])
        site.freeze(3)
        if has_ticked:
            site.cells._tick()
        assert await site.outcomes(2) == each_is("OVERLOADED no", [1, 2])
        site.wait(0)
        site.wait(0.6)
        assert await site.applied() == []

    run(story, monkeypatch)


def test_calls_expire_behind_a_device_that_does_not_read(monkeypatch: pytest.MonkeyPatch) -> None:
    async def story(site: Site) -> None:
        await Exchange(site.gateway, "PUT /v1/keys/large", {}, body(bytes(600_000))).response()
        site.phone.is_reading.clear()
        site.phone.frame(
            calls=[{"id": n, "method": "Get", "request": {"key": "bGFyZ2U="}} for n in (1, 2, 3)]
        )
        await until(lambda: site.gateway._meters.ended["Get", "OK"] == DEVICE_READS_MAX)
        site.phone.frame(calls=[put(4)], ping=1)  # the pong waits for the device, and so does the reading
        site.send([put(5)])
        await until(lambda: site.phone.incoming.qsize() == 1)
        site.wait(0.6)
        site.phone.is_reading.set()
        assert await site.outcomes(5) == each_is("OK", [1, 2]) | each_is("OVERLOADED no", [3, 4, 5])
        site.wait(0.2)
        assert await site.applied() == []

    run(story, monkeypatch)


def test_a_call_expires_while_it_waits_for_admission(monkeypatch: pytest.MonkeyPatch) -> None:
    async def story(site: Site) -> None:
        slots = site.stream.admission
        while slots.try_acquire():
            pass
        site.send([put(1)])
        await until(lambda: slots.queued)
        site.freeze(1.1)
        while slots.in_flight:
            slots.release(is_completed=False)
        assert await site.outcomes(1) == {1: "OVERLOADED no"}
        site.wait(0.6)
        assert await site.applied() == []

    monkeypatch.setattr(admission, "GATEWAY_QUEUE_S_MAX", 3_600)
    run(story, monkeypatch)


@pytest.mark.parametrize(("timeouts", "outcome"), [(0.9, "OK"), (1.1, "OVERLOADED no")])
def test_a_reopened_handle_sends_only_calls_that_have_time_left(
    monkeypatch: pytest.MonkeyPatch, timeouts: float, outcome: str
) -> None:
    async def story(site: Site) -> None:
        (handle,) = site.stream.connections.values()
        site.stream._detach(handle)
        site.send([put(1)])
        await site.ping()
        site.cells._timer.cancel()  # the handle opens before the next tick
        site.freeze(timeouts)
        site.stream._on_event(
            cell_stream.MultiplexResponse.Event(handle=handle.handle, opened={"user_id": "ann"})
        )
        site.cells._tick()
        assert await site.outcomes(1) == {1: outcome}
        site.wait(0.6)
        assert await site.applied() == [1] * (outcome == "OK")

    run(story, monkeypatch)


@pytest.mark.parametrize("is_ephemeral", [False, True])
def test_a_node_does_not_run_a_call_that_it_reads_late(
    monkeypatch: pytest.MonkeyPatch, is_ephemeral: bool
) -> None:
    async def story(site: Site) -> None:
        late = message(1)
        late["request"]["ephemeral"] = is_ephemeral
        with site.stalled_node() as unread:
            site.send([late])
            await until(lambda: unread)
            site.wait(1.1)
            assert await site.outcomes(1) == {1: "OUTCOME_UNKNOWN unknown"}
        site.send([message(2)])
        delivery, *_ = (await site.phone.first("deliveries"))["deliveries"]
        assert delivery["message"]["messageId"] == "2"

    run(story, monkeypatch)


async def connect_with_hook(site: Site, decided: asyncio.Event) -> Mock:
    """Returns a hook that approves the message "1" only after an event."""

    async def authorize(_: str, request: Any) -> dict[int, Any]:
        if request.message.message_id == "1":
            await decided.wait()
        return {}

    hook = Mock(user_of=AsyncMock(), authorize=AsyncMock(side_effect=authorize))
    hook.is_approved.return_value = False
    site.monkeypatch.setattr(Shared, "hook_for", lambda *_: hook)
    site.phone = await site.phones.connect("laptop")
    return hook


def test_a_late_decision_fails_the_calls_of_its_conversation(monkeypatch: pytest.MonkeyPatch) -> None:
    async def story(site: Site) -> None:
        hook = await connect_with_hook(site, decided := asyncio.Event())
        site.send([message(1, "cyd")])
        await until(lambda: hook.authorize.called)
        site.wait(0.9)
        site.send([message(2, "cyd"), put(3)])
        await site.ping()
        site.wait(0.2)
        decided.set()
        assert await site.outcomes(3) == each_is("HOOK_UNAVAILABLE no", [1, 2]) | {3: "OK"}

    run(story, monkeypatch)


def test_a_call_does_not_wait_for_its_decision_beyond_its_timeout(monkeypatch: pytest.MonkeyPatch) -> None:
    async def story(site: Site) -> None:
        hook = await connect_with_hook(site, asyncio.Event())
        hook.is_approved.side_effect = lambda *_: site.wait(1)
        site.send([message(1)])
        assert await site.outcomes(1) == {1: "HOOK_UNAVAILABLE no"}

    run(story, monkeypatch)

"""What one token can hold at a node, on a Multiplex stream of its own."""

from __future__ import annotations

import asyncio
from itertools import pairwise
from typing import Any

import grpc
import pytest

from kvraft.api.limits import DEVICE_READERS_MAX, MULTIPLEX_OPENING_MAX
from kvraft.internal.v1.command_pb2 import Command
from kvraft.machine.users.accounts import sessions
from kvraft.rpc.admission import calls, sending
from kvraft.rpc.devices.sessions import lease_of
from kvraft.v1 import history_pb2, message_pb2
from kvraft.v1.device_pb2 import ConnectDeviceResponse
from kvraft.v1.gateway_pb2 import MultiplexRequest, MultiplexResponse
from kvraft.wire.status import from_status
from tests.unit.rpc.auth.test_end_users import ISSUER, clock, signed
from tests.unit.rpc.secured_port import SecuredPort, outcome, secured_port, until

__all__ = ["clock"]


class Stream:
    def __init__(self, call: Any) -> None:
        self.call = call
        self._events: list[MultiplexResponse.Event] = []

    @classmethod
    async def to(cls, port: SecuredPort, key: bytes = b"k") -> Stream:
        return cls(await port.open("", MultiplexRequest(gateway_key=key * 32)))

    async def ask(self, handle: int, **command: Any) -> MultiplexResponse.Event:
        """Sends a command, and returns the next event of its handle, other than `queue_empty`."""
        await self.call.write(MultiplexRequest(commands=[{"handle": handle, **command}]))
        return await self.next(handle)

    async def next(self, handle: int) -> MultiplexResponse.Event:
        while True:
            while not self._events:
                self._events = list((await self.call.read()).events)
            event = self._events.pop(0)
            if event.handle == handle and not ConnectDeviceResponse.FromString(event.frame).queue_empty:
                return event

    async def open(self, handle: int, device_id: str = "phone", *, is_reader: bool = True) -> str:
        """Returns the reason of the refusal, or ""."""
        hello = {"token": signed(), "device_id": device_id}
        event = await self.ask(handle, open={"hello": hello, "is_reader": is_reader})
        return "" if event.HasField("opened") else from_status(event.closed_status).reason.name

    async def end(self) -> None:
        """Reads to the end, because gRPC withholds the status behind an unread heartbeat."""
        await self.call.done_writing()
        while await self.call.read() is not grpc.aio.EOF:
            pass


def test_a_delayed_command_takes_no_handle_from_a_newer_stream() -> None:
    async def story() -> None:
        async with secured_port() as port:
            left = await Stream.to(port)
            await left.call.read()
            assert await (newer := await Stream.to(port)).open(1) == ""
            assert await left.open(1) == "NOT_LEADER"
            assert (await newer.ask(1, close={})).closed_status

    asyncio.run(story())


def test_two_streams_of_one_gateway_both_open_handles() -> None:
    """A gateway has two after the addresses of a cell have changed."""

    async def story() -> None:
        async with secured_port() as port:
            older = await Stream.to(port)
            await older.call.read()
            assert await (newer := await Stream.to(port)).open(1) == ""
            assert await older.open(2) == await newer.open(3) == ""
            assert await newer.open(2) == ""
            while isinstance(end := await outcome(older.call), MultiplexResponse):
                pass
            assert end.reason == "NOT_LEADER", "the stream that has lost a handle ends"

    asyncio.run(story())


def test_a_device_has_a_limited_number_of_readers_on_all_streams() -> None:
    async def story() -> None:
        async with secured_port() as port:
            first, second = await Stream.to(port), await Stream.to(port, b"l")
            assert {await first.open(n + 1) for n in range(DEVICE_READERS_MAX)} == {""}
            port.node.log.clear()
            assert (await first.open(100), await second.open(100)) == ("RATE_LIMITED", "RATE_LIMITED")
            # The streams may renew their leases meanwhile.
            assert not any(Command.FromString(each).HasField("user_data") for each, _ in port.node.log)
            assert await second.open(101, "laptop") == ""
            await first.ask(1, close={})
            assert (await second.open(102), await second.open(103)) == ("", "RATE_LIMITED")
            await first.end()
            assert await second.open(104) == ""

    asyncio.run(story())


@pytest.mark.parametrize("gateway", [b"k", b"l"], ids=["same gateway", "another gateway"])
@pytest.mark.parametrize(("leaving", "staying"), [(1, 2), (2, 1)], ids=["older leaves", "newer leaves"])
def test_readers_continue_one_session_until_the_last_leaves(
    gateway: bytes, leaving: int, staying: int
) -> None:
    async def story() -> None:
        async with secured_port() as port:
            keys = {1: b"k", 2: gateway}
            streams = {handle: await Stream.to(port, key) for handle, key in keys.items()}
            assert await streams[1].open(1) == ""
            continued = sessions.find(port.node.state, "ann", "phone")
            continued.lease_id = lease_of(keys[staying] * 32)
            assert await streams[2].open(2) == ""
            for handle, expected in ((leaving, continued), (staying, None)):
                await streams[handle].ask(handle, close={})
                await streams[handle].open(10 + handle, "laptop", is_reader=False)  # a later write
                assert sessions.find(port.node.state, "ann", "phone") == expected

    asyncio.run(story())


def test_a_replaced_presence_subscription_holds_no_unread_bytes(monkeypatch: pytest.MonkeyPatch) -> None:
    """The subscription is replaced while its first response waits for the stream."""
    monkeypatch.setattr(calls, "SMALL_RESPONSE_BYTES", 0)
    write = sending.write

    async def write_slowly(context: Any, answer: bytes, timeout_s: float) -> None:
        await write(context, answer, timeout_s)
        if b"bob" in answer and calls.CALL.get().is_end_user:
            await asyncio.Event().wait()

    monkeypatch.setattr(sending, "write", write_slowly)

    async def story() -> None:
        async with secured_port() as port:
            stream = await Stream.to(port)
            assert await stream.open(1, is_reader=False) == ""
            for user_id in ("bob", "eve"):
                event = await stream.ask(1, watch_presence={"user_ids": [user_id]})
                assert ConnectDeviceResponse.FromString(event.frame).presences[0].user_id == user_id
            assert port.calls.unread_bytes.taken == 0

    asyncio.run(story())


@pytest.mark.parametrize("cause", ["the gateway crashes", "the issuer is removed"])
def test_a_node_does_other_work_while_many_devices_disconnect(cause: str) -> None:
    """It must send heartbeats meanwhile, or it loses the leadership."""
    count = 640

    async def story() -> None:
        async with secured_port() as port:
            stream, deliveries = await Stream.to(port), port.node.deliveries
            for first in range(1, count, MULTIPLEX_OPENING_MAX):
                commands = [
                    {"handle": n, "open": {"hello": {"token": signed(sub=f"u{n}"), "device_id": "phone"}}}
                    for n in range(first, first + MULTIPLEX_OPENING_MAX)
                ]
                for each in commands:
                    port.node.do(register_device={"user_id": f"u{each['handle']}", "device_id": "phone"})
                await stream.call.write(MultiplexRequest(commands=commands))
                await until(lambda last=commands[-1]["handle"]: deliveries.attachment_count == last)
            remaining = [count]
            if cause == "the gateway crashes":
                stream.call.cancel()
            else:
                port.node.do(delete_issuer={"issuer": ISSUER})
                port.look()
            while remaining[-1]:
                remaining.append(deliveries.attachment_count)
                await asyncio.sleep(0)
            assert max(before - after for before, after in pairwise(remaining)) < count / 2
            assert not any(each.is_end_user for each in port.calls.streams)

    asyncio.run(story())


def test_an_end_user_is_not_advised_to_run_kvctl() -> None:
    async def story() -> None:
        async with secured_port() as port:
            port.node.told.feature_level = 2
            request = history_pb2.GetUnreadTotalRequest(user_id="ann")
            refusal = await port.ask(signed(), request)
            assert refusal.reason == "FEATURE_LEVEL"
            assert "kvctl" not in refusal.metadata["message"]
            assert "kvctl upgrade" in (await port.ask("admin", request)).metadata["message"]

    asyncio.run(story())


def test_a_write_has_the_deadline_of_its_gateway() -> None:
    async def story() -> None:
        async with secured_port() as port:
            stream = await Stream.to(port)
            assert await stream.open(1, is_reader=False) == ""
            request = message_pb2.MarkReadRequest(
                user_id="ann", device_id="phone", peer_id="bob", through_revision=1
            )
            call = {"id": 1, "method": "MarkRead", "request": request.SerializeToString()}
            await stream.ask(1, call=call, timeout_ms=60_000)
            assert 30_000 < port.node.last_requester.deadline_ms - port.node.now_ms() <= 60_000

    asyncio.run(story())

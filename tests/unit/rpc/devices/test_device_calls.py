"""A call that is served without a task has the result, command and charges of the general route."""

from __future__ import annotations

import asyncio
from functools import partial
from itertools import count
from random import Random

import pytest

from kvraft.api.errors import RequestError
from kvraft.internal.v1.command_pb2 import Command
from kvraft.machine.users.auth import revocations
from kvraft.rpc.auth import authentication
from kvraft.rpc.auth.write_quota import WriteQuota
from kvraft.rpc.users.history.history_service import HistoryServicer
from kvraft.rpc.users.messages import message_requests
from kvraft.v1.device_pb2 import ConnectDeviceResponse
from kvraft.v1.history_pb2 import SynchronizeRequest, SynchronizeResponse
from kvraft.v1.message_pb2 import MarkReadRequest, MarkReadResponse, SendMessageRequest, SendMessageResponse
from kvraft.wire.rate_limit import Pace
from kvraft.wire.status import from_status
from tests.unit.rpc.auth.test_end_users import clock, signed
from tests.unit.rpc.devices.test_multiplex import Stream
from tests.unit.rpc.secured_port import ISSUER_SETTINGS, secured_port

__all__ = ["clock"]

RESPONSES = {
    "MarkRead": MarkReadResponse,
    "SendMessage": SendMessageResponse,
    "Synchronize": SynchronizeResponse,
}


def random_request(random: Random) -> SendMessageRequest | MarkReadRequest:
    def mostly(usual, *others):
        return usual if random.random() < 0.9 else random.choice(others)

    user_id, device_id = mostly("ann", "bob", ""), mostly("phone", "laptop")
    is_group, other = random.random() < 0.5, mostly("bob", "nobody", "", "a\0", "é" * 200)
    request_id = mostly(None, {"idempotency_key": random.randbytes(16)}, {"idempotency_key": b"short"})
    if random.random() < 0.3:
        where = {"group_id" if is_group else "peer_id": other, "through_revision": random.randrange(30)}
        return MarkReadRequest(user_id=user_id, device_id=device_id, request_id=request_id, **where)
    message = {
        "message_id": mostly(f"m{random.randrange(100)}", "", "\u202e"),
        "sender_id": user_id,
        "sender_device_id": device_id,
        "group_id" if is_group else "user_id": other,
        "content_type": mostly(1, 0, 99, "CONTENT_TYPE_EVENT"),
        "payload": bytes(mostly(5, 0, 300)),
        "reply_to_revision": mostly(0, 1),
        "system": mostly(False, False, True),
    }
    options = {"keep_history": mostly(True, False), "copy_to_sender": random.random() < 0.5}
    return SendMessageRequest(message=message, request_id=request_id, view=mostly(0, 1, 2, 77), **options)


async def results(*, as_device: bool) -> list[object]:
    async with secured_port() as port:
        node, random, found = port.node, Random(1), []
        quota = port.port.authority.write_quota
        node.do(register_device={"user_id": "bob", "device_id": "phone"})
        node.do(create_group={"group": {"group_id": "bob"}, "owner_id": "bob", "member_ids": ["ann"]})
        node.do(
            update_quotas={
                "quotas": {"user_daily_bytes": 90_000},
                "update_mask": {"paths": ["user_daily_bytes"]},
            }
        )
        stream, token = await Stream.to(port), signed(dev="phone")
        await stream.ask(1, open={"hello": {"token": token, "device_id": "phone"}})
        for number in range(1, 250):
            request = random_request(random)
            node.log.clear()
            result = await (call(stream, number, request) if as_device else port.ask(token, request))
            if hasattr(result, "reason"):
                result = getattr(result.reason, "name", result.reason)
            commands = [Command.FromString(each).user_data for each, _ in node.log]
            found.append((result, commands, quota.used_bytes(revocations.digest("ann"))))
        return [*found, port.calls.meters.operations]


async def call(stream: Stream, number: int, request):
    method = type(request).__name__.removesuffix("Request")
    event = await stream.ask(1, call={"id": number, "method": method, "request": request.SerializeToString()})
    while not (event.HasField("failed") or event.responded_id):
        event = await stream.next(1)
    if event.HasField("failed"):
        return from_status(event.failed.status)
    (result,) = ConnectDeviceResponse.FromString(event.frame).results
    return RESPONSES[method].FromString(result.response)


def test_a_device_gets_the_results_of_the_general_route(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(authentication, "WriteQuota", lambda node: WriteQuota(node, clock_s=float))
    monkeypatch.setattr("kvraft.rpc.devices.service._TICK_S", 60)  # renews no lease
    typed = asyncio.run(results(as_device=True))
    monkeypatch.setenv("KVRAFT_TRANSPORT", "grpcio")  # no batching
    monkeypatch.setattr(message_requests, "plain_command", lambda _: None)
    for found, expected in zip(typed, asyncio.run(results(as_device=False)), strict=True):
        assert found == expected
    reasons = {result for result, _, _ in typed[:-1] if isinstance(result, str)}
    assert reasons >= {"FORBIDDEN", "INVALID_ARGUMENT", "RATE_LIMITED", "GROUP_NOT_FOUND"}
    assert sum(isinstance(result, SendMessageResponse) for result, _, _ in typed[:-1]) > 30


async def synchronizations() -> list[object]:
    """Returns the results of a series of calls, and their metrics. The last ones exceed the rate limit."""
    async with secured_port() as port:
        port.node.do(update_issuer={"issuer": ISSUER_SETTINGS | {"operations_per_second": 16}})
        stream, numbers, found = await Stream.to(port), count(1), []
        hello = {"device_id": "phone", "ephemeral_read_receipts": True, "advance_cursor": True}
        await stream.ask(1, open={"hello": hello | {"token": signed(dev="phone")}})
        usual = {"user_id": "ann", "watching_device_id": "phone", "periodic": True}
        usual["cursor"] = (await call(stream, next(numbers), SynchronizeRequest(**usual))).cursor
        others = {"periodic": False}, {"watching_device_id": "laptop"}, {"cursor": ""}
        refused = {"user_id": "bob"}, {"cursor": "damaged"}, {"page_size": 1 << 30}
        for changed in ({}, *others, *refused):
            result = await call(stream, next(numbers), SynchronizeRequest(**usual | changed))
            found.append((result.reason.name, str(result)) if isinstance(result, RequestError) else result)
            usual["cursor"] = (await call(stream, next(numbers), SynchronizeRequest(**usual))).cursor
        for _ in range(3):
            await call(stream, next(numbers), SynchronizeRequest(**usual))
        meter = port.calls.meters.calls["Synchronize"]
        return [*found, port.calls.meters.operations, meter.in_flight, meter.ended]


def test_a_cursor_is_advanced_as_by_the_general_route(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("kvraft.rpc.devices.service._TICK_S", 60)
    monkeypatch.setattr("kvraft.rpc.auth.jwt_cache.Pace", partial(Pace, clock_s=float))
    direct = asyncio.run(synchronizations())
    monkeypatch.setattr(HistoryServicer, "advance_now", lambda *_: None)
    assert direct == asyncio.run(synchronizations())
    assert [each.advanced for each in direct[:4]] == [True, False, False, False]
    assert direct[-1] == {"OK": 13, "FORBIDDEN": 1, "INVALID_ARGUMENT": 2, "RATE_LIMITED": 2}

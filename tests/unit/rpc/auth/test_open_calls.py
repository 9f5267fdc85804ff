"""Open calls whose credentials expire or are revoked, and the responses that end users may see."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from hashlib import sha256
from types import SimpleNamespace
from typing import Any

import pytest
from google.rpc import code_pb2, status_pb2
from structlog.testing import CapturingLogger

from kvraft.api import errors
from kvraft.api.authorization import CLIENT_HEADER, FIND_LEADER_HEADER
from kvraft.client import Client, OutcomeUnknown, Unauthenticated
from kvraft.rpc.admission import calls
from kvraft.rpc.auth import logout
from kvraft.rpc.batching.pipeline_service import PipelineServicer
from kvraft.v1 import (
    auth_pb2,
    cluster_pb2,
    kv_pb2,
    lease_pb2,
    media_pb2,
    message_pb2,
    pipeline_pb2,
    session_pb2,
)
from kvraft.v1.pipeline_pb2 import PipelineRequest
from tests.faults.hostile import http2
from tests.unit.rpc.auth.test_end_users import ISSUER, NOW_S, signed
from tests.unit.rpc.secured_port import ISSUER_SETTINGS, SecuredPort, outcome, secured_port, until

PHONE = {"user_id": "ann", "device_id": "phone"}
ANN = signed(dev="phone")
TO_ANN = {"user_id": "ann", "content_type": "CONTENT_TYPE_TEXT"}
SEND = message_pb2.SendMessageRequest(message={"message_id": "1", "sender_id": "ann", **TO_ANN})
PULL = message_pb2.PullMessagesRequest(**PHONE, wait={"seconds": 50})
QUEUE = message_pb2.GetQueueRequest(**PHONE)
ATTACH = message_pb2.ReceiveMessagesRequest(commands=[{"attach": {"attachment_id": 1, **PHONE}}])
EVENTS: dict[str, tuple[str, dict[str, Any], str]] = {
    "logout": (ANN, {"revoke_sessions": {"user_id": "ann"}}, "SESSION_REVOKED"),
    "device logout": (ANN, {"revoke_sessions": PHONE}, "SESSION_REVOKED"),
    "issuer deleted": (ANN, {"delete_issuer": {"issuer": ISSUER}}, "CREDENTIALS_INVALID"),
    "claim required": (
        ANN,
        {"update_issuer": {"issuer": {**ISSUER_SETTINGS, "required_claims": ["aal=aal2"]}}},
        "CREDENTIALS_INVALID",
    ),
    "token deleted": (
        "service",
        {"delete_token": {"token_id": sha256(b"service").hexdigest()[:16]}},
        "CREDENTIALS_INVALID",
    ),
    "auth enabled": ("", {"enable_auth": {}}, "CREDENTIALS_MISSING"),
    "JWT expired": (ANN, {}, "CREDENTIALS_INVALID"),
    "token expired": ("service", {}, "CREDENTIALS_INVALID"),
}
"""The caller's token, the command that invalidates it (none: time does), and the resulting reason."""


def pipelined(**user_data: Any) -> pipeline_pb2.PipelineRequest:
    return pipeline_pb2.PipelineRequest(writes={"commands": [{"user_data": user_data}]})


def carried(method: str, request: Any, count: int = 1) -> pipeline_pb2.BatchCallRequest:
    return pipeline_pb2.BatchCallRequest(
        calls=[{"method": f"/kvraft.v1.{method}", "request": request.SerializeToString()}] * count
    )


async def attached(port: SecuredPort, token: str, *metadata: tuple[str, str]) -> Any:
    lease = (await port.ask(token, lease_pb2.GrantLeaseRequest(ttl_ms=7_200_000))).lease
    opened = await port.ask(token, session_pb2.OpenSessionRequest(**PHONE, lease_id=lease.lease_id))
    attach = {"attachment_id": 1, "epoch": opened.session.epoch, **PHONE}
    stream = await port.open(
        token, message_pb2.ReceiveMessagesRequest(commands=[{"attach": attach}]), *metadata
    )
    assert (await stream.read()).events[0].attached.next_seq
    return stream


@pytest.mark.parametrize("is_idle", [False, True])
@pytest.mark.parametrize("event", EVENTS)
def test_open_calls_end_without_another_delivery(event: str, is_idle: bool) -> None:
    async def story() -> None:
        async with secured_port() as port:
            token, command, reason = EVENTS[event]
            if not token:
                port.node.do(disable_auth={})
            stream, pull = await attached(port, token), await port.open(token, PULL)
            batch = await port.open(token, carried("MessageService/PullMessages", PULL))
            pipeline = await port.open(token, pipelined(register_device=PHONE))
            assert (await pipeline.read()).results
            await until(lambda: port.node.queue_waiters.limit.taken == 2)
            if command:
                port.node.do(**command)
            else:
                port.node.wall_ms = (NOW_S + 3_600) * 1_000
            if is_idle:
                port.look()
            else:
                port.node.do(send_message=SEND)
                await pipeline.write(pipelined(purge_queue=PHONE))
                refused = (await pipeline.read()).error
                assert (refused.reason, refused.maybe_applied) == (
                    "CALLER_CHANGED" if token else reason,
                    False,
                )
            assert (await outcome(pull)).reason == reason
            assert (
                status_pb2.Status.FromString((await batch.read()).answers[0].status).code
                == code_pb2.UNAUTHENTICATED
            )
            if reason == "SESSION_REVOKED" and not is_idle:
                assert [each.closed.reason for each in (await stream.read()).events] == [reason]
                port.look()
            for call in (stream, pipeline):
                ended = await outcome(call)
                assert (ended.reason, ended.metadata["cause"]) == ("RIGHTS_CHANGED", reason)

    asyncio.run(story())


@pytest.mark.parametrize("earlier_writes", [0, 2])
@pytest.mark.parametrize("event", ["auth enabled", "token deleted"])
def test_write_racing_a_stream_revocation_is_reported_as_not_applied(
    event: str, earlier_writes: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The refusal of the retry cannot settle the first attempt, so the end of the stream must."""
    token, command, reason = EVENTS[event]
    serve = PipelineServicer._serve

    async def story() -> None:
        async def with_delay(requests: AsyncIterator[Any]) -> AsyncIterator[Any]:
            async for request in requests:
                if PipelineRequest.FromString(request).writes.commands[0].put.key == b"late":
                    port.node.do(**command)
                    port.look()
                    await asyncio.Event().wait()
                yield request

        monkeypatch.setattr(
            PipelineServicer, "_serve", lambda self, requests, *rest: serve(self, with_delay(requests), *rest)
        )
        async with secured_port() as port, Client(port.address, token=token or None) as client:
            if not token:
                port.node.do(disable_auth={})
            for _ in range(earlier_writes):
                await client.kv.put(b"early", b"value")
            with pytest.raises(Unauthenticated) as refused:
                await client.kv.put(b"late", b"value")
            assert (refused.value.reason, refused.value.applied) == (reason, "no")
            assert not (await port.ask("admin", kv_pb2.GetRequest(key=b"late"))).HasField("kv")

    asyncio.run(story())


def test_a_write_that_was_read_before_the_end_of_its_stream_is_in_doubt(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    token, command, _ = EVENTS["token deleted"]
    monkeypatch.setattr(calls, "DRAIN_S", 0)

    async def story() -> None:
        async with secured_port() as port, Client(port.address, token=token) as client:
            await client.kv.put(b"early", b"value")
            write = port.node.write

            async def without_response(*arguments: Any, **options: Any) -> None:
                await write(*arguments, **options)
                port.node.do(**command)
                port.look()
                await asyncio.Event().wait()

            monkeypatch.setattr(port.node, "write", without_response)
            with pytest.raises(OutcomeUnknown):
                await client.kv.put(b"late", b"value")
            assert (await port.ask("admin", kv_pb2.GetRequest(key=b"late"))).HasField("kv")

    asyncio.run(story())


def test_a_watch_gets_no_event_after_its_token_is_deleted() -> None:
    async def story() -> None:
        async with secured_port() as port:
            watch = await port.open(
                "service", kv_pb2.WatchRequest(create={"watch_id": 1, "range": {"prefix": b"a"}})
            )
            assert (await watch.read()).created
            port.node.do(**EVENTS["token deleted"][1])
            await port.ask("admin", kv_pb2.PutRequest(key=b"a"))
            assert (await outcome(watch)).reason == "RIGHTS_CHANGED"

    asyncio.run(story())


@pytest.mark.parametrize("asked", [SEND, QUEUE], ids=["write", "read"])
@pytest.mark.parametrize("event", [name for name, (_, command, _) in EVENTS.items() if command])
def test_a_lagging_node_refuses_too(event: str, asked: Any) -> None:
    async def story() -> None:
        async with secured_port() as port:
            token, command, reason = EVENTS[event]
            if not token:
                port.node.do(disable_auth={})
            port.node.backlog.append(command)
            assert (await port.ask(token, asked)).reason == reason
            assert (await port.ask("admin", QUEUE)).queue.live == 0

    asyncio.run(story())


def test_other_devices_are_not_interrupted() -> None:
    async def story() -> None:
        async with secured_port() as port:
            pipeline = await port.open(ANN, pipelined(register_device=PHONE))
            await pipeline.read()
            port.node.do(revoke_sessions={"user_id": "ann", "device_id": "laptop"})
            port.look()
            await pipeline.write(pipelined(send_message=SEND))
            assert (await pipeline.read()).results[0].HasField("user_data")

    asyncio.run(story())


@pytest.mark.parametrize(
    ("opened_by", "refreshed_by", "device_id", "continues"),
    [
        ("a", "a", "phone", True),
        ("a", "b", "phone", False),
        ("", "", "phone", False),
        ("a", "a", "laptop", False),
    ],
)
def test_only_its_own_client_refreshes_a_stream(
    opened_by: str, refreshed_by: str, device_id: str, continues: bool
) -> None:
    async def story() -> None:
        async with secured_port() as port:
            stream = await attached(port, signed(dev="phone", exp=NOW_S + 2), (CLIENT_HEADER, opened_by))
            await port.ask(signed(dev=device_id), auth_pb2.WhoAmIRequest(), (CLIENT_HEADER, refreshed_by))
            port.node.wall_ms += 2_000
            port.node.do(send_message=SEND)
            assert isinstance(await outcome(stream), message_pb2.ReceiveMessagesResponse) is continues

    asyncio.run(story())


@pytest.mark.parametrize(
    "asked", [session_pb2.RevokeSessionsRequest(**PHONE), pipelined(revoke_sessions=PHONE)]
)
def test_a_login_right_after_a_logout_works(asked: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    async def story() -> None:
        async with secured_port() as port:

            async def sleep(seconds: float) -> None:
                port.node.wall_ms += round(seconds * 1_000)

            monkeypatch.setattr(logout, "asyncio", SimpleNamespace(sleep=sleep))
            postdated = signed(dev="phone", iat=NOW_S + 30)
            assert (await port.ask(postdated, QUEUE)).HasField("queue")
            port.node.wall_ms += 100
            same_second = signed(dev="phone", iat=port.node.wall_ms // 1_000)
            assert (await port.ask(ANN, asked)).header.revision == port.node.revision
            assert (await port.ask(signed(dev="phone", iat=port.node.wall_ms // 1_000), QUEUE)).HasField(
                "queue"
            )
            for token in (ANN, same_second, postdated):
                assert (await port.ask(token, QUEUE)).reason == "SESSION_REVOKED"

    asyncio.run(story())


def test_idle_calls_cost_no_state_reads(monkeypatch: pytest.MonkeyPatch) -> None:
    async def story() -> None:
        async with secured_port() as port:
            pulls = [await port.open(signed(jti=str(number)), PULL) for number in range(20)]
            await until(lambda: port.node.queue_waiters.limit.taken == len(pulls))
            port.node.do(revoke_sessions={"user_id": "bob"})
            port.node.do(update_principal={"principal": {"name": "other"}})
            reads, get = [], port.node.state.get
            monkeypatch.setattr(port.node.state, "get", lambda key: reads.append(key) or get(key))
            port.look()
            assert len(reads) == 2, "the auth row and the clock corrections, and none for a call"

    asyncio.run(story())


def test_the_leader_probe_needs_authentication_only(monkeypatch: pytest.MonkeyPatch) -> None:
    async def story() -> None:
        async with secured_port() as port:
            probe = kv_pb2.GetRequest(key=b"\x00")
            await port.ask("admin", kv_pb2.PutRequest(key=probe.key, value=b"secret"))
            assert (await port.ask("service", probe)).kv.value == b"secret"
            for token in (ANN, "viewer"):
                assert not (await port.ask(token, probe)).HasField("kv")
                assert (await port.ask(token, kv_pb2.GetRequest(key=b"\x00\x00"))).reason == "FORBIDDEN"
            monkeypatch.setattr("kvraft.rpc.admission.policy._log", log := CapturingLogger())
            assert (await port.ask("", probe)).reason == "CREDENTIALS_MISSING"
            assert (await port.ask("wrong", probe)).reason == "CREDENTIALS_INVALID"
            assert [each.kwargs["reason"] for each in log.calls] == ["CREDENTIALS_INVALID"]

    asyncio.run(story())


def test_end_users_see_no_internals() -> None:
    async def story() -> None:
        async with secured_port() as port:
            status = cluster_pb2.StatusRequest(with_load=True)
            assert [field.name for field, _ in (await port.ask(ANN, status)).ListFields()] == [
                "header",
                "role",
                "feature_level",
            ]
            (leader,) = (await port.ask(ANN, status, (FIND_LEADER_HEADER, "1"))).members
            assert (leader.client_address, leader.peer_address) == ("127.0.0.1:7001", "")
            port.node.leads, port.node.leader_id, port.node.is_full = False, 3, True
            ephemeral = message_pb2.SendMessageRequest(message=SEND.message, ephemeral=True)
            for asked, internal in (
                (ATTACH, "127.0"),
                (ephemeral, "127.0"),
                (SEND, "node 1"),
                (pipelined(send_message=SEND), "kvctl"),
            ):
                assert internal in str(await port.ask("service", asked))
                assert internal not in str(await port.ask(ANN, asked))

    asyncio.run(story())


def test_the_sender_defaults_to_the_subject_and_a_wrong_one_is_named() -> None:
    async def story() -> None:
        async with secured_port() as port:
            for number, route in enumerate(
                (
                    lambda send: send,
                    lambda send: pipelined(send_message=send),
                    lambda send: carried("MessageService/SendMessage", send),
                    lambda send: message_pb2.BatchSendMessagesRequest(requests=[send]),
                )
            ):
                send = message_pb2.SendMessageRequest(message={"message_id": str(number), **TO_ANN})
                await port.ask(ANN, route(send))
                send.message.sender_id = "bob"
                assert "message.sender_id must be" in str(await port.ask(ANN, route(send)))
            assert [each.message.sender_id for each in (await port.ask(ANN, PULL)).deliveries] == ["ann"] * 4

    asyncio.run(story())


@pytest.mark.parametrize("asked", [pipelined(send_message=SEND), carried("MessageService/SendMessage", SEND)])
def test_a_stream_that_ends_with_writes_in_flight_says_unknown(
    asked: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def story() -> None:
        async with secured_port() as port:
            monkeypatch.setattr(port.node, "write", lambda *_, **__: asyncio.Future())
            stream = await port.open("service", asked)
            await until(lambda: any(call.in_flight for call in port.calls.streams))
            next(iter(port.calls.streams)).refuse(errors.slow_reader(30))
            ended = await outcome(stream)
            assert (ended.reason, ended.metadata["applied"]) == ("SLOW_READER", "unknown")
            assert "nothing was applied" not in ended.metadata["message"]

    asyncio.run(story())


def test_small_unread_responses_of_a_batch_count_against_the_budget() -> None:
    async def story() -> None:
        async with secured_port() as port:
            port.node.do(disable_auth={})
            size = calls.SMALL_RESPONSE_BYTES - 100
            await port.ask("", kv_pb2.PutRequest(key=b"a", value=bytes(size)))
            batch = carried("KvService/Get", kv_pb2.GetRequest(key=b"a"), 100)
            with http2.Connection(port.address, window_bytes=0) as connection:
                connection.open("/kvraft.v1.PipelineService/BatchCall", batch.SerializeToString())
                await until(lambda: port.calls.meters.calls["Get"].ended.total() == 100)
                assert port.calls.unread_bytes.taken >= 100 * size
            await until(lambda: not port.calls.unread_bytes.taken)

    asyncio.run(story())


def test_a_batch_cannot_carry_an_upload() -> None:
    async def story() -> None:
        async with secured_port() as port:
            port.node.do(disable_auth={})
            upload = media_pb2.UploadMediaRequest(user_id="ann", size_bytes=1, sha256=bytes(32), data=b"x")
            stream = await port.open("", carried("MediaService/UploadMedia", upload))
            assert "UNIMPLEMENTED" in str(await stream.read())

    asyncio.run(story())


@pytest.mark.parametrize("event", EVENTS)
def test_the_check_that_devices_share_notices_invalid_credentials_at_once(event: str) -> None:
    async def story() -> None:
        async with secured_port() as port:
            token, command, reason = EVENTS[event]
            if not token:
                port.node.do(disable_auth={})
            stream = await attached(port, token)
            (call,) = port.calls.streams
            authority = call.recheck.__self__
            port.node.do(send_message=SEND)
            assert not call.is_lapsed_at(authority.validity())
            if command:
                port.node.do(**command)
            else:
                port.node.wall_ms = (NOW_S + 3_600) * 1_000
            assert call.is_lapsed_at(authority.validity())
            assert call.lapse.reason.name == reason
            stream.cancel()

    asyncio.run(story())

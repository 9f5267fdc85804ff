"""The device protocol as end users meet it: with JWTs, through a gateway, on two secured cells."""

from __future__ import annotations

import json
import socket
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path
from queue import SimpleQueue
from typing import Any

import grpc
import pytest
from websockets.exceptions import InvalidStatus
from websockets.sync.client import connect

from bench.processes import resident_bytes
from kvraft.client import NotFound
from kvraft.v1 import (
    auth_pb2,
    contact_pb2,
    gateway_pb2,
    gateway_pb2_grpc,
    group_pb2,
    history_pb2,
    message_pb2,
    session_pb2,
)
from kvraft.v1.device_pb2 import ConnectDeviceRequest, ConnectDeviceResponse
from kvraft.wire.status import from_status
from tests.cluster.support.cell_chat import ChatCells, running
from tests.cluster.support.cells import Cells
from tests.cluster.support.devices import TRANSPORTS, Device, text
from tests.cluster.support.fronts import secured_front
from tests.cluster.support.harness import PATIENCE_S, until
from tests.cluster.support.moderation import moderate

Connect = Callable[..., Device]


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ChatCells]:
    with running(Cells(tmp_path_factory.mktemp("cells"), auth=True)) as site:
        site.run(site.cells.move_shards(0, 1, 64))
        yield site


@pytest.fixture
def phone(site: ChatCells) -> Iterator[Connect]:
    """Connects a user's phone. Unless `is_ready` is false, it waits for `ready`."""
    with ExitStack() as stack:

        def open_phone(
            user_id: str, transport: str = "protobuf", /, *, is_ready: bool = True, **hello: Any
        ) -> Device:
            token = hello.pop("token", None) or token_of(site, user_id)
            device = stack.enter_context(
                Device(hello.pop("at", site.gateway).address, token, transport, **hello)
            )
            if is_ready:
                device.ready()
            return device

        yield open_phone


def token_of(site: ChatCells, user_id: str, **options: Any) -> str:
    return site.cells[0].user_token(user_id, **{"device_id": "phone", **options})


def queued(site: ChatCells, user_id: str) -> int:
    return site.admin.messages.queue(user_id, "phone").queue.live


def sessions_of(site: ChatCells, user_id: str) -> list[Any]:
    return list(site.admin.sessions.list(user_id=user_id).sessions)


def received(device: Device, count: int) -> list[str]:
    return [device.receive().message.message_id for _ in range(count)]


@pytest.mark.parametrize("transport", TRANSPORTS)
def test_a_chat_needs_only_one_connection(site: ChatCells, phone: Connect, transport: str) -> None:
    ann, bob = site.new_id(0), site.new_id(1)
    anns = phone(ann, transport, label="Ann's phone")
    assert (anns.ready().user_id, anns.ready().device_id) == (ann, "phone")
    assert [each.label for each in anns.call(session_pb2.ListDevicesRequest(user_id=ann)).devices] == [
        "Ann's phone"
    ]
    anns.frame(watch_presence={"user_ids": [bob]}, ping=7)
    anns.wait(lambda: anns.is_online(bob) is False and anns.state.pong == 7)
    bobs = phone(bob, transport)
    anns.wait(lambda: anns.is_online(bob))

    anns.call(text(bob, "typing", ephemeral=True))
    assert bobs.receive().seq == 0
    anns.call(text(bob, "hello"))
    delivery = bobs.receive()
    assert (delivery.message.sender_id, delivery.message.payload) == (ann, b"hello")
    bobs.call(history_pb2.MarkReadRequest(user_id=bob, peer_id=ann, through_revision=delivery.revision))
    assert anns.receive().message.sender_id == bob
    anns.call(message_pb2.EditMessageRequest(user_id=bob, message_id="hello", payload=b"hullo"))
    history = bobs.call(history_pb2.ListHistoryRequest(user_id=bob, peer_id=ann))
    assert [each.message.payload for each in history.entries] == [b"hullo"]
    assert bobs.receive().message.sender_id == ann

    bobs.close()
    anns.wait(lambda: anns.is_online(bob) is False)
    assert queued(site, bob) == 0  # the acknowledgement just before the close was applied


@pytest.mark.parametrize(("route", "cells"), [("REST", (0, 1, 1, 0)), ("device", (0, 0, 1, 1))])
def test_moderation_works_across_cells(site: ChatCells, route: str, cells: tuple[int, ...]) -> None:
    cluster, ids = site.cells[0], [site.new_id(cell_id) for cell_id in cells]
    moderate(site.gateway, route, cluster.auth.admin_token, cluster.user_token, ids)


def test_a_device_does_not_receive_its_own_group_messages(site: ChatCells, phone: Connect) -> None:
    ann, bob, group = site.new_id(0), site.new_id(1), site.new_id(1)
    anns, bobs = phone(ann), phone(bob)
    anns.call(group_pb2.CreateGroupRequest(group={"group_id": group}, owner_id=ann, member_ids=[bob]))
    anns.call(text(group, "typing", is_group=True, ephemeral=True))
    anns.call(text(group, "question", is_group=True))
    while bobs.receive().message.message_id != "question":
        pass
    bobs.call(text(group, "answer", is_group=True))
    while (name := anns.receive().message.message_id) != "answer":
        assert name not in ("typing", "question")


def test_a_reaction_reaches_the_members_of_both_cells(site: ChatCells, phone: Connect) -> None:
    """Cy's hello is that of a released client."""
    ann, bob, cy, group = (site.new_id(cell_id) for cell_id in (0, 1, 0, 1))
    anns, bobs = phone(ann, "JSON", ephemeral_read_receipts=True), phone(bob, ephemeral_read_receipts=True)
    cys = phone(cy)
    anns.call(group_pb2.CreateGroupRequest(group={"group_id": group}, owner_id=ann, member_ids=[bob, cy]))
    bobs.call(text(group, "question", is_group=True))
    chat = {"group_id": group, "revision": cys.receive().revision}

    def next_reaction(device: Device) -> tuple[str, bytes, int]:
        while not (message := device.receive().message).event.HasField("reacted"):
            pass
        return message.sender_id, message.event.reacted.value, message.event.reacted.reactions.total

    own = anns.call(message_pb2.SetReactionRequest(value=b"\xff", **chat)).reactions
    assert (own.own_value, own.total, next_reaction(bobs)) == (b"\xff", 1, (ann, b"\xff", 1))
    bobs.call(message_pb2.SetReactionRequest(value=b"yes", **chat))
    assert next_reaction(anns) == (bob, b"yes", 2)
    assert len(cys.call(history_pb2.ListReactionsRequest(user_id=cy, **chat)).reactions) == 2
    bobs.call(text(group, "answer", is_group=True))
    assert received(cys, 1) == ["answer"]


@pytest.mark.parametrize("recipient_cell", [0, 1])
def test_pipelined_sends_keep_their_order(site: ChatCells, phone: Connect, recipient_cell: int) -> None:
    ann, bob = site.new_id(0), site.new_id(recipient_cell)
    bobs, anns = phone(bob, window_messages=7), phone(ann, is_ready=False)
    names = [str(number) for number in range(60)]
    calls = [anns.start(text(bob, name)) for name in names]
    assert received(bobs, len(names)) == names
    assert all(isinstance(anns.result(each), message_pb2.SendMessageResponse) for each in calls)


def test_a_cursor_replaces_lost_acknowledgements(site: ChatCells, phone: Connect) -> None:
    ann, bob = site.new_id(0), site.new_id(0)
    anns, bobs = phone(ann), phone(bob)
    for name in "abc":
        anns.call(text(bob, name))
    seqs = [bobs.receive(acknowledge=False).seq for _ in range(3)]
    bobs.close()
    bobs = phone(bob, processed_through_seq=seqs[1], device_revision=bobs.ready().device_revision)
    assert bobs.ready().processed_through_seq == seqs[1]
    assert not bobs.state.queue_empty
    assert received(bobs, 1) == ["c"]
    bobs.wait(lambda: bobs.state.queue_empty)
    assert queued(site, bob) == 0


def test_the_cursor_of_a_removed_device_skips_nothing(site: ChatCells, phone: Connect) -> None:
    ann, bob = site.new_id(0), site.new_id(0)
    anns, bobs = phone(ann), phone(bob)
    anns.call(text(bob, "old"))
    cursor = {"processed_through_seq": bobs.receive().seq, "device_revision": bobs.ready().device_revision}
    site.admin.sessions.register_device(bob, "laptop")
    site.admin.sessions.remove_device(bob, "phone")
    assert bobs.closed().reason == "DEVICE_NOT_FOUND"
    site.admin.sessions.register_device(bob, "phone")
    anns.call(text(bob, "new"))
    assert received(phone(bob, **cursor), 1) == ["new"]


def test_a_second_connection_takes_over(site: ChatCells, phone: Connect) -> None:
    ann = site.new_id(1)
    first, second = phone(ann), phone(ann)
    assert (first.closed().reason, first.closed().retry_after_ms) == ("SESSION_SUPERSEDED", 0)
    second.call(text(ann, "note"))
    assert received(second, 1) == ["note"]
    assert len(sessions_of(site, ann)) == 1


def test_a_connection_follows_its_shard(site: ChatCells, phone: Connect) -> None:
    ann, bob = site.new_id(0), site.new_id(1)
    anns, bobs = phone(ann), phone(bob)
    bobs.frame(watch_presence={"user_ids": [ann]})
    anns.call(text(bob, "unacknowledged"))
    bobs.receive(acknowledge=False)
    (session,) = sessions_of(site, bob)
    names: list[str] = []
    for cell_id in (0, 1):
        site.run(site.cells.move(bob, cell_id, wait=False))
        while site.run(site.cells.owner(bob)) != cell_id:
            names.append(str(len(names)))
            anns.call(text(bob, names[-1]))
            bobs.call(text(ann, names[-1]))
        site.run(site.cells.moved())
    assert received(bobs, len(names)) == received(anns, len(names)) == names
    until(lambda: queued(site, bob) == 0, "the acknowledgements are applied")
    assert [each.epoch for each in sessions_of(site, bob)] == [session.epoch]
    anns.close()
    bobs.wait(lambda: bobs.is_online(ann) is False)
    assert len(bobs.state.deliveries) == len(names) + 1


def test_a_refreshed_token_outlives_the_first(site: ChatCells, phone: Connect) -> None:
    ann, bob, eve = site.new_id(0), site.new_id(1), site.new_id(0)
    anns, eves = (phone(each, token=token_of(site, each, lifetime_s=3)) for each in (ann, eve))
    anns.frame(watch_presence={"user_ids": [bob]})
    anns.wait(lambda: anns.is_online(bob) is False)
    anns.frame(refresh_token=token_of(site, ann))
    anns.wait(lambda: anns.state.refreshed.expire_time.seconds > time.time() + 3_000)
    assert (eves.closed().reason, eves.close_code) == ("CREDENTIALS_INVALID", 4_401)
    until(lambda: not sessions_of(site, eve), "the session is closed")
    phone(bob).call(text(ann, "later"))
    assert received(anns, 1) == ["later"]
    anns.wait(lambda: anns.is_online(bob))
    anns.frame(refresh_token=token_of(site, eve))
    assert anns.closed().reason == "FORBIDDEN"


@pytest.mark.parametrize("transport", TRANSPORTS)
def test_a_logout_is_answered_and_closes_the_connection(
    site: ChatCells, phone: Connect, transport: str
) -> None:
    ann = site.new_id(1)
    anns = phone(ann, transport, token=(token := token_of(site, ann)))
    assert anns.call(session_pb2.RevokeSessionsRequest(user_id=ann, device_id="phone")).closed_sessions == 1
    assert anns.closed().reason == "SESSION_REVOKED"
    assert phone(ann, transport, token=token, is_ready=False).closed().reason == "SESSION_REVOKED"


def test_blocks_and_erasure_apply_to_device_connections(site: ChatCells, phone: Connect) -> None:
    ann, bob, eve = site.new_id(0), site.new_id(1), site.new_id(0)
    anns, bobs, eves = phone(ann), phone(bob), phone(eve)
    eves.frame(watch_presence={"user_ids": [bob]})
    eves.wait(lambda: eves.is_online(bob))
    bobs.call(contact_pb2.BlockUserRequest(user_id=bob, blocked_id=eve))
    eves.wait(lambda: eves.is_online(bob) is False)
    eves.call(text(bob, "spam"))
    eves.call(text(bob, "typing", ephemeral=True))
    anns.call(text(bob, "hello"))
    assert received(bobs, 1) == ["hello"]
    site.admin.admin.erase_user(bob)
    assert bobs.closed().retry_after_ms == 0
    assert anns.result(anns.start(text(bob, "late"))).reason == "USER_NOT_FOUND"


@pytest.mark.parametrize(
    ("hello", "reason"),
    [
        ({"token": "a.b.c"}, "CREDENTIALS_INVALID"),
        ({"token": "unknown"}, "CREDENTIALS_INVALID"),
        ({"token": "two\nlines"}, "CREDENTIALS_INVALID"),
        ({"token": "anonymous"}, "CREDENTIALS_MISSING"),
        ({"user_id": "somebody-else"}, "FORBIDDEN"),
        ({"device_id": "laptop"}, "FORBIDDEN"),
        ({"label": "x" * 65}, "INVALID_ARGUMENT"),
        ({"info": bytes(100_000)}, "INVALID_ARGUMENT"),
        ({"window_messages": 257}, "INVALID_ARGUMENT"),
    ],
)
def test_a_bad_hello_changes_nothing(site: ChatCells, phone: Connect, hello: Any, reason: str) -> None:
    ann = site.new_id(1)
    error = phone(ann, is_ready=False, **hello).closed()
    assert (error.reason, error.applied, error.retry_after_ms) == (reason, "no", 0)
    assert "127.0.0.1" not in error.message
    assert not sessions_of(site, ann)


@pytest.mark.parametrize(
    ("transport", "data", "reason"),
    [
        ("protobuf", b"\xff\xff", "INVALID_ARGUMENT"),
        ("protobuf", "{}", "INVALID_ARGUMENT"),
        ("protobuf", b"\x22\x00" * 100_000, "INVALID_ARGUMENT"),
        ("protobuf", bytes(2 << 20), "MESSAGE_TOO_LARGE"),
        ("JSON", b"", "INVALID_ARGUMENT"),
        ("JSON", "[]", "INVALID_ARGUMENT"),
        ("JSON", '{"hello": {}}', "INVALID_ARGUMENT"),
        ("JSON", '{"acknowledgeThroughSeq": 1}', "INVALID_ARGUMENT"),
        ("JSON", '{"calls": [{"id": 0, "method": "WhoAmI"}]}', "INVALID_ARGUMENT"),
    ],
    ids=lambda value: ascii(value[:20]),
)
def test_a_bad_frame_closes_only_its_connection(
    site: ChatCells, phone: Connect, transport: str, data: Any, reason: str
) -> None:
    ann, eve = site.new_id(0), site.new_id(0)
    anns, eves = phone(ann), phone(eve, transport)
    eves.socket.send(data)
    assert eves.closed().reason == reason
    anns.call(text(ann, "note"))
    assert received(anns, 1) == ["note"]


def test_a_bad_call_fails_alone(site: ChatCells) -> None:
    """The first example of the manual: JSON, without a subprotocol."""
    ann = site.new_id(0)
    calls = [
        {"id": 1, "method": "Nothing"},
        {"id": 2, "method": "SendMessage", "request": {"mesage": {}}},
        {"id": 3, "method": "SendMessage", "request": {}},
        {"id": 4, "method": "ListContacts", "request": {"userId": "somebody-else"}},
        {"id": 5, "method": "Put", "request": {"key": "aw=="}},
        {"id": 6, "method": "WhoAmI"},
        {"id": 7, "method": "PullMessages", "request": {"userId": ann, "wait": "60s"}},
    ]
    with connect(f"ws://{site.gateway.address}/v1/device", proxy=None) as page:
        page.send(json.dumps({"hello": {"token": token_of(site, ann)}, "calls": calls}))
        frames = [json.loads(page.recv(PATIENCE_S))]
        while len(results := {r["id"]: r for each in frames for r in each.get("results", ())}) < len(calls):
            frames.append(json.loads(page.recv(PATIENCE_S)))
    assert [each["ready"]["userId"] for each in frames if "ready" in each] == [ann]
    reasons = [results[str(number)]["error"]["reason"] for number in range(1, 6)]
    assert reasons == [*["INVALID_ARGUMENT"] * 3, "FORBIDDEN", "FORBIDDEN"]
    assert results["7"]["error"]["reason"] == "INVALID_ARGUMENT"
    assert results["6"]["response"]["principal"] == f"user:{ann}"


@pytest.mark.acceptance
def test_a_device_that_pauses_its_reading_costs_little_and_resumes(site: ChatCells, phone: Connect) -> None:
    """It asks for 120 MB and is sent 12 MB of ephemeral messages, while it reads nothing."""
    ann, eve, gateway = site.new_id(0), site.new_id(0), site.gateway.process.pid
    anns = phone(ann)
    site.admin.sessions.register_device(eve, "phone")
    for number in range(50):
        anns.call(text(eve, str(number), payload=bytes(60_000), keep_history=True))
    site.admin.messages.purge(eve, "phone")
    page = history_pb2.ListHistoryRequest(user_id=eve, peer_id=ann).SerializeToString()
    calls = [{"id": number + 1, "method": "ListHistory", "request": page} for number in range(40)]
    with socket.socket() as raw:
        raw.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 64 << 10)
        raw.connect(("127.0.0.1", site.gateway.port))
        url, protocols = f"ws://{site.gateway.address}/v1/device", ["kvraft.v1.proto"]
        with connect(
            url, sock=raw, subprotocols=protocols, max_queue=1, max_size=None, close_timeout=0.1
        ) as eves:
            before = resident_bytes(gateway)
            eves.send(
                ConnectDeviceRequest(hello={"token": token_of(site, eve)}, calls=calls).SerializeToString()
            )
            for _ in range(200):
                anns.call(text(eve, "noise", ephemeral=True, payload=bytes(60_000)))
            assert resident_bytes(gateway) - before < 60 << 20
            results = noise = 0
            while results < len(calls):
                frame = ConnectDeviceResponse.FromString(eves.recv(PATIENCE_S))
                assert not frame.HasField("close")
                results, noise = results + len(frame.results), noise + len(frame.deliveries)
            assert noise < 200


def test_gateway_policy_applies_to_device_connections(
    site: ChatCells, phone: Connect, tmp_path: Path
) -> None:
    policy = tmp_path / "policy.toml"
    policy.write_text(
        'methods = ["ConnectDevice", "SendMessage", "Multiplex"]\n'
        "streams_max = 1\nrequests_per_second = 10\nrequest_bytes_max = 2000"
    )
    ann = site.new_id(0)
    with secured_front(site.cells[0], f"--policy-file={policy}") as gateway:
        assert phone(ann, at=gateway, is_ready=False).closed().reason == "DEVICE_NOT_FOUND"
        site.admin.sessions.register_device(ann, "phone")
        anns = phone(ann, at=gateway, token=(token := token_of(site, ann)))
        other = phone(ann, at=gateway, token=token, device_id="laptop", is_ready=False)
        assert other.closed().reason == "OVERLOADED"
        assert anns.result(anns.start(auth_pb2.WhoAmIRequest())).reason == "FORBIDDEN"
        anns.frame(watch_presence={"user_ids": [ann]})
        anns.wait(lambda: anns.state.presence_error.reason == "FORBIDDEN")
        results = [anns.result(each) for each in [anns.start(text(ann, str(n))) for n in range(40)]]
        refused = [each for each in results if not isinstance(each, message_pb2.SendMessageResponse)]
        assert 0 < len(refused) < 40
        assert all(
            (e.reason, e.applied, e.retry_after_ms > 0) == ("RATE_LIMITED", "no", True) for e in refused
        )
        anns.start(text(ann, "large", payload=bytes(2_000)))
        assert anns.closed().reason == "MESSAGE_TOO_LARGE"
        with grpc.insecure_channel(gateway.address) as channel, pytest.raises(grpc.RpcError) as refusal:
            next(
                gateway_pb2_grpc.GatewayServiceStub(channel).Multiplex(iter([gateway_pb2.MultiplexRequest()]))
            )
        assert refusal.value.code() is grpc.StatusCode.UNIMPLEMENTED


def test_a_gateways_own_credentials_give_its_devices_nothing(site: ChatCells) -> None:
    """Multiplex is the only RPC that a node accepts without credentials. Even an administrator's stream
    opens no handle without a token, and executes no call on it."""
    cell, ann = site.cells[0], site.new_id(0)
    tls, requests = cell.auth.admin_tls, SimpleQueue[Any]()
    pem = (Path(each).read_bytes() for each in (tls.ca_file, tls.key_file, tls.cert_file))
    register = session_pb2.RegisterDeviceRequest(user_id=ann, device_id="phone").SerializeToString()
    commands = [
        {"handle": 1, "open": {"hello": {"user_id": ann, "device_id": "phone"}, "may_register": True}},
        {"handle": 1, "call": {"id": 1, "method": "RegisterDevice", "request": register}},
    ]
    requests.put(gateway_pb2.MultiplexRequest(gateway_key=bytes(32), commands=commands))
    with grpc.secure_channel(cell.endpoints, grpc.ssl_channel_credentials(*pem)) as channel:
        responses = gateway_pb2_grpc.GatewayServiceStub(channel).Multiplex(
            iter(requests.get, None),
            metadata=[("authorization", f"Bearer {cell.admin_token}")],
            timeout=PATIENCE_S,
        )
        try:
            (event,) = next(each.events for each in responses if each.events)
        finally:
            requests.put(None)
        assert [each for each in responses if each.events] == []
    assert from_status(event.closed_status).reason.name == "CREDENTIALS_MISSING"
    with pytest.raises(NotFound):
        site.admin.sessions.list_devices(ann)


def test_plain_http_request_gets_upgrade_required(site: ChatCells) -> None:
    response = site.gateway.ask("GET", "/v1/device")
    assert (response.status, response.headers["Upgrade"]) == (426, "websocket")
    assert "WebSocket" in response.json["detail"]


def test_foreign_origin_cannot_connect(site: ChatCells) -> None:
    origin: Any = "https://elsewhere.example"
    with pytest.raises(InvalidStatus, match="403"):
        connect(f"ws://{site.gateway.address}/v1/device", origin=origin, proxy=None)

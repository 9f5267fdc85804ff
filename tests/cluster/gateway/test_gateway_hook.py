"""The authorization hook on every protocol, with two cells, two gateways and JWTs."""

from __future__ import annotations

import asyncio
import signal
import threading
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing
from functools import partial
from typing import Any
from urllib.request import urlopen
from uuid import uuid4

import grpc
import pytest
from google.rpc import error_details_pb2
from grpc_status import rpc_status

from kvraft.client import Client, SyncClient
from kvraft.local import issuer
from kvraft.local.ports import free_ports
from kvraft.testing import LocalCluster
from kvraft.v1 import auth_pb2, group_pb2, message_pb2, pipeline_pb2, pipeline_pb2_grpc
from tests.cluster.support.devices import Device, text
from tests.cluster.support.fronts import Front, secured_front
from tests.cluster.support.harness import PATIENCE_S, until
from tests.cluster.support.refused_content import ACCEPTED, refuse_every_kind, stored_words
from tests.cluster.support.routes import OK, REQUEST_ROUTES, Connection, Outcome, carries, of_device
from tests.support.fakes.hook_back_end import ALLOW, REASON, REFUSE, BackEnd, running_back_end

ROUTES = [route for route in REQUEST_ROUTES if route != "BatchCall"]
REFUSED = Outcome("HOOK_REFUSED", "no", REASON)


class Site:
    def __init__(self, stack: ExitStack, back_end: BackEnd) -> None:
        self.back_end, (self.metrics_port,) = back_end, free_ports(1)
        self.cluster = cluster = stack.enter_context(LocalCluster(1, cells=2, auth=True))
        self.gateway, self.other_gateway = (
            stack.enter_context(secured_front(cluster, *back_end.flags, flag))
            for flag in (f"--metrics-address=127.0.0.1:{self.metrics_port}", "--hook-content")
        )
        self.service = stack.enter_context(
            SyncClient(cluster.endpoints, tls=cluster.tls, token=cluster.service_token, timeout_s=PATIENCE_S)
        )
        self._users = 0

    def users(self, count: int) -> Iterator[str]:
        for _ in range(count):
            self._users += 1
            self.service.sessions.register_device(user := f"user{self._users}", "phone")
            yield user

    def token(self, user: str) -> str:
        return self.cluster.user_token(user, device_id="phone")

    def connect(self, route: str, user: str, gateway: Front | None = None) -> closing[Connection]:
        return closing(Connection(route, gateway or self.gateway, self.token(user)))

    def limit_rate(self, per_second: int) -> None:
        cluster, jwks = self.cluster, self.cluster._credentials.issuer.jwks
        with SyncClient(cluster.endpoints, tls=cluster.tls, token=cluster.admin_token) as admin:
            admin.auth.update_issuer(
                issuer.NAME, jwks, audience=issuer.AUDIENCE, operations_per_second=per_second
            )
        for user in self.users(8):  # of both cells
            with self.connect("unary", user) as connection:
                ask = partial(connection.call, auth_pb2.WhoAmIRequest())
                until(lambda ask=ask: ask().result.operations_per_second == per_second, "the new limit")

    def inbox(self, user: str) -> list[str]:
        with self.connect("unary", user) as connection:
            pulled = connection.call(message_pb2.PullMessagesRequest(user_id=user)).result
        return [delivery.message.payload.decode() for delivery in pulled.deliveries]


@pytest.fixture(scope="module")
def shared_site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    with running_back_end(tmp_path_factory.mktemp("hook")) as back_end, ExitStack() as stack:
        yield Site(stack, back_end)


@pytest.fixture
def site(shared_site: Site) -> Site:
    shared_site.back_end.always(ALLOW)
    shared_site.back_end.events.clear()
    return shared_site


@pytest.mark.parametrize("route", ROUTES)
def test_every_action_is_decided_on_every_route(site: Site, route: str) -> None:
    ann, bob, cyd = site.users(3)
    group, direct = {"group_id": route, "title": "Hi"}, {"user_id": ann, "peer_id": bob}
    silent = text(bob, "silent", device_payloads=[{"user_id": bob, "device_id": "phone", "payload": b"key"}])
    silent.message.silent = True
    with site.connect(route, ann, site.other_gateway) as connection:
        revision = connection.call(text(bob, "first")).result.header.revision
        edit = message_pb2.EditMessageRequest(message_id="first", sender_id=ann, user_id=bob, payload=b"new")
        timer = message_pb2.UpdateConversationSettingsRequest(
            **direct, settings={"disappear_after": {"seconds": 999}}
        )
        cases: list[Any] = [
            (text(bob, "plain"), "message.send", [bob], ""),
            (silent, "message.send", [bob], ""),
            (
                text(
                    bob, "scheduled", deliver_time={"seconds": int(time.time()) + 999}, ttl={"seconds": 999}
                ),
                "message.send",
                [bob],
                "",
            ),
            (edit, "message.edit", [bob], ""),
            (
                message_pb2.SetReactionRequest(**direct, revision=revision, value=b"+"),
                "message.react",
                [bob],
                "",
            ),
            (timer, "conversation.update", [bob], ""),
            (group_pb2.CreateGroupRequest(group=group, member_ids=[bob]), "group.create", [bob], route),
            (group_pb2.AddGroupMembersRequest(group_id=route, user_ids=[cyd]), "group.invite", [cyd], route),
            (group_pb2.UpdateGroupRequest(group=group), "group.update", [], route),
            (text(route, "all", is_group=True), "message.send", [], route),
        ]
        if route != "Pipeline":
            cases.insert(0, (text(bob, "typing", ephemeral=True), "message.send", [bob], ""))
        for request, *expected in cases:
            site.back_end.always(REFUSE)
            assert connection.call(request) == REFUSED, request
            event = site.back_end.events[-1]
            assert [event[name] for name in ("userId", "type", "recipientIds", "groupId")] == [ann, *expected]
            site.back_end.always(500)
            with site.connect(route, cyd) as other:
                assert other.call(request).verdict == ("HOOK_UNAVAILABLE", "no")
            site.back_end.always(ALLOW)
            allowed = connection.call(request)
            assert (allowed.verdict, getattr(allowed.result, "duplicate", False)) == (OK, False), allowed


@pytest.mark.parametrize("route", ROUTES)
def test_retry_of_an_accepted_message_succeeds_at_another_gateway(site: Site, route: str) -> None:
    (ann, bob), key = site.users(2), uuid4().hex
    with site.connect(route, ann) as connection:
        first = connection.call(text(bob, "hello"), key).result
    site.back_end.always(REFUSE)
    with site.connect(route, ann, site.other_gateway) as connection:
        retry = connection.call(text(bob, "hello"), key)
        assert retry.verdict == OK, retry
        assert (retry.result.duplicate, retry.result.accept_time) == (True, first.accept_time)
        assert connection.call(text(bob, "hello", payload=b"other")) == REFUSED
        assert connection.call(text(bob, "hello", ephemeral=True)) == REFUSED
        assert connection.call(text(bob, "new"), key) == REFUSED
        assert connection.call(text("nobody", "hello")) == REFUSED
    assert site.inbox(bob) == ["hello"]


@pytest.mark.parametrize(
    "route", [name for name in ROUTES if carries(name, message_pb2.BatchSendMessagesRequest())]
)
def test_messages_of_a_batch_are_refused_individually(site: Site, route: str) -> None:
    (ann, bob, cyd), key = site.users(3), uuid4().hex
    batch = message_pb2.BatchSendMessagesRequest(
        requests=[text((cyd, bob)[n % 2], str(n)) for n in range(40)]
    )
    site.back_end.decide = lambda event: ALLOW if event["recipientIds"] == [bob] else REFUSE
    with site.connect(route, ann) as connection:
        for _ in range(2):
            errors = [result.error for result in connection.call(batch, key).result.results]
            expected = [(7, "HOOK_REFUSED", REASON), (0, "", "")] * 20
            assert [(error.code, error.reason, error.message) for error in errors] == expected
            site.back_end.always(REFUSE)
    assert (site.inbox(bob), site.inbox(cyd)) == ([str(n) for n in range(1, 40, 2)], [])


def test_refused_content_is_not_stored(site: Site) -> None:
    for route in ROUTES:
        ann, bob = site.users(2)
        with site.connect(route, ann) as connection:
            refuse_every_kind(connection, route, site.back_end, ann, bob)
    assert stored_words(site.cluster._path) == {ACCEPTED}


def test_rate_limit_bounds_a_users_requests_to_the_hook(site: Site) -> None:
    rate = 5
    site.limit_rate(rate)
    try:
        for route in ROUTES:
            (eve, ann, bob), began_s = site.users(3), time.monotonic()
            site.back_end.events.clear()
            site.back_end.decide = lambda event, eve=eve: REFUSE if event["userId"] == eve else ALLOW
            requests: list[Any] = [
                text(bob, "typing", ephemeral=True),
                text(bob, "hello"),
                message_pb2.SetReactionRequest(user_id=eve, peer_id=bob, revision=1, value=b"+"),
            ]
            with site.connect(route, eve) as connection:
                reasons = {connection.call(request).reason for request in requests * 10}
                if carries(route, batch := message_pb2.BatchSendMessagesRequest(requests=requests[1:2] * 50)):
                    connection.call(batch)
            assert "HOOK_REFUSED" in reasons
            assert reasons <= {"HOOK_REFUSED", "RATE_LIMITED"}
            assert len(site.back_end.events) <= rate * (1 + time.monotonic() - began_s) + 1, route
            # Another user has the whole limit, of which a device's hello takes one operation.
            with site.connect(route, ann) as connection:
                assert [connection.call(text(bob, name)).verdict for name in "1234"] == [OK] * 4
    finally:
        site.limit_rate(0)


def test_rate_limit_admits_as_much_of_a_batch_as_a_node_does(site: Site) -> None:
    rate = 10
    site.limit_rate(rate)
    try:
        # A message to oneself needs no decision, so only the node limits it.
        ann, bob, cyd = site.users(3)
        for sender, recipient in ((cyd, cyd), (ann, bob)):
            batch = message_pb2.BatchSendMessagesRequest(
                requests=[text(recipient, str(n)) for n in range(100)]
            )
            with site.connect("unary", sender) as connection:
                reasons = [result.error.reason for result in connection.call(batch).result.results]
            assert reasons[: rate - 2] == [""] * (rate - 2)  # WhoAmI and the batch itself may count
            assert set(reasons) == {"", "RATE_LIMITED"}
    finally:
        site.limit_rate(0)


def test_library_retries_in_order_and_fails_only_the_refused_call(site: Site) -> None:
    (ann, bob), failures = site.users(2), {"0": 500}
    site.back_end.decide = lambda event: failures.pop(
        event["messageId"], REFUSE if event["messageId"] == "2" else ALLOW
    )

    async def story() -> list[Any]:
        async with Client(site.gateway.address, token=site.token(ann), timeout_s=PATIENCE_S) as client:
            sends = (client.messages.send(ann, to=bob, text=name, message_id=name) for name in "0123")
            return await asyncio.gather(*sends, return_exceptions=True)

    assert [getattr(result, "reason", "") for result in asyncio.run(story())] == ["", "", "HOOK_REFUSED", ""]
    assert site.inbox(bob) == ["0", "1", "3"]


@pytest.mark.parametrize(("refused", "failing"), [("1", ""), ("", "1"), ("4", "1")])
def test_second_pipeline_batch_does_not_overtake_the_first(site: Site, refused: str, failing: str) -> None:
    (ann, bob), failures, released = site.users(2), {failing: 500}, threading.Event()
    site.back_end.decide = lambda event: (
        released.wait(PATIENCE_S)
        and failures.pop(event["messageId"], REFUSE if event["messageId"] == refused else ALLOW)
    )

    async def story() -> list[Any]:
        async with Client(site.gateway.address, token=site.token(ann), timeout_s=PATIENCE_S) as client:
            sends = [client.messages.send(ann, to=bob, text=name, message_id=name) for name in "012345"]
            first = asyncio.gather(*sends[:3], return_exceptions=True)
            await asyncio.to_thread(until, lambda: bool(site.back_end.events), "the first batch")
            second = asyncio.gather(*sends[3:], return_exceptions=True)
            await asyncio.sleep(0.05)  # lets the client send it
            released.set()
            return await first + await second

    reasons = [getattr(result, "reason", "") for result in asyncio.run(story())]
    assert reasons == ["HOOK_REFUSED" if name == refused else "" for name in "012345"]
    assert site.inbox(bob) == [name for name in "012345" if name != refused]


def test_pipeline_without_a_decision_names_its_last_forwarded_batch(site: Site) -> None:
    ann, bob = site.users(2)
    site.back_end.decide = lambda event: ALLOW if event["messageId"] == "1" else 500
    batches = (
        pipeline_pb2.PipelineRequest(
            tag=tag, writes={"commands": [{"user_data": {"send_message": text(bob, str(tag))}}]}
        )
        for tag in (1, 2)
    )
    with grpc.insecure_channel(site.gateway.address) as channel:
        stub = pipeline_pb2_grpc.PipelineServiceStub(channel)
        with pytest.raises(grpc.RpcError) as raised:
            list(stub.Pipeline(batches, metadata=[("authorization", site.token(ann))]))
    status: Any = rpc_status.from_call(raised.value)
    info = error_details_pb2.ErrorInfo.FromString(status.details[0].value)
    assert (info.reason, info.metadata["last_tag"]) == ("HOOK_UNAVAILABLE", "1")


def test_commands_of_a_mixed_pipeline_batch_get_their_own_results(site: Site) -> None:
    ann, bob = site.users(2)
    edit = {"message_id": "0", "user_id": bob, "payload": b"edited"}
    commands: list[Any] = [{"send_message": text(bob, name)} for name in "012"] + [{"edit_message": edit}]
    writes = {
        "request_id": {"idempotency_key": uuid4().bytes},
        "commands": [{"user_data": command} for command in commands],
    }
    site.back_end.decide = lambda event: (
        REFUSE if event["type"] == "message.edit" or event["messageId"] == "1" else ALLOW
    )
    with grpc.insecure_channel(site.gateway.address) as channel:
        for _ in range(2):
            (response,) = pipeline_pb2_grpc.PipelineServiceStub(channel).Pipeline(
                iter([pipeline_pb2.PipelineRequest(tag=1, writes=writes)]),
                metadata=[("authorization", site.token(ann))],
            )
            errors = [(result.error.reason, result.error.message) for result in response.results]
            assert errors == [("", ""), ("HOOK_REFUSED", REASON)] * 2
    assert (site.inbox(bob), site.inbox(ann)) == (["0", "2"], [])


def test_refused_ephemeral_message_does_not_fail_its_batch(site: Site) -> None:
    ann, bob = site.users(2)
    site.back_end.decide = lambda event: REFUSE if event["ephemeral"] else ALLOW
    sends = [text(bob, "typing", ephemeral=True), text(bob, "hello")]
    with site.connect("unary", ann) as connection:
        outcome = connection.call(message_pb2.BatchSendMessagesRequest(requests=sends))
    assert outcome.verdict == OK
    assert [result.error.reason for result in outcome.result.results] == ["HOOK_REFUSED", ""]


def test_services_are_exempt_and_unverified_users_do_not_reach_the_hook(site: Site) -> None:
    ann, bob = site.users(2)
    invalid_token = site.token(ann).rpartition(".")[0] + "." + site.token(bob).rpartition(".")[2]
    for route in REQUEST_ROUTES:
        request = text(bob, route)
        request.message.sender_id = ann
        with closing(Connection(route, site.gateway, site.cluster.service_token, ann)) as service:
            assert service.call(request).verdict == OK
        with closing(Connection(route, site.gateway, invalid_token)) as unverified:
            assert unverified.call(request).reason == (
                "CREDENTIALS_INVALID" if route in ROUTES else "FORBIDDEN"
            )
    with closing(Connection("device", site.gateway, site.token(bob), ann)) as mismatched:
        assert mismatched.call(text(bob, "m")).reason == "FORBIDDEN"
    assert site.back_end.events == []


def test_slow_decision_keeps_the_order_and_delays_no_other_user(site: Site) -> None:
    ann, bob, cyd = site.users(3)
    with Device(site.gateway.address, site.token(ann)) as phone, site.connect("device", cyd) as other:
        with site.back_end.stalling("messageId", "1"):
            calls = [phone.start(text(bob, name)) for name in "123"]
            calls.append(phone.start(message_pb2.DeleteMessageRequest(message_id="3", user_id=bob)))
            until(lambda: len(site.back_end.events) == 3, "concurrent decisions")
            phone.call(message_pb2.GetQueueRequest(user_id=ann))
            assert other.call(text(bob, "other")).verdict == OK
        assert [of_device(phone.result(call)).verdict for call in calls] == [OK] * 4
    assert site.inbox(bob) == ["other", "1", "2", ""]


def test_later_messages_do_not_overtake_a_failed_decision(site: Site) -> None:
    (ann, bob, cyd), names = site.users(3), [str(number) for number in range(20)]
    with Device(site.gateway.address, site.token(ann)) as phone:
        with site.back_end.stalling("messageId", "0", 500):
            calls = [phone.start(text(bob, name)) for name in names]
            unrelated = phone.start(text(cyd, "unrelated"))
            phone.frame(ping=1)
            phone.wait(lambda: phone.state.pong)
        for error in map(phone.result, calls):
            assert (error.reason, error.applied, error.retry_after_ms > 0) == ("HOOK_UNAVAILABLE", "no", True)
        assert of_device(phone.result(unrelated)).verdict == OK
        site.back_end.always(ALLOW)
        for call in [phone.start(text(bob, name)) for name in names]:
            phone.result(call)
    assert site.inbox(bob) == names


def test_cached_approval_is_counted_and_cleared_by_sighup(site: Site) -> None:
    ann, bob = site.users(2)
    site.back_end.always(ALLOW | {"cacheSeconds": 3_600})
    for route in ROUTES:
        with site.connect(route, ann) as connection:
            assert connection.call(text(bob, route)).verdict == OK
        site.back_end.always(REFUSE)
    with urlopen(f"http://127.0.0.1:{site.metrics_port}/metrics") as response:
        metrics = response.read().decode()
    assert f'kvraft_gateway_hook_decisions_total{{result="cached"}} {len(ROUTES) - 1}' in metrics
    assert "kvraft_gateway_hook_seconds_count " in metrics
    site.gateway.process.send_signal(signal.SIGHUP)
    with site.connect("device", ann) as connection:
        until(lambda: connection.call(text(bob, uuid4().hex)) == REFUSED, "a refusal")

"""The authorization hook's coverage, settings and decisions, against an HTTP server."""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest

from bench.http2_server import certify
from kvraft.api.errors import RequestError
from kvraft.api.operations import carried, operations
from kvraft.client.errors import InvalidArgument
from kvraft.gateway.app import application
from kvraft.gateway.calls import GatewayCall, Shared
from kvraft.gateway.commands import gateway as command
from kvraft.gateway.hook import authorizer, streams, webhook
from kvraft.gateway.hook.actions import CHECKED, CONTAINERS, COVERED, EXEMPT, Action, action_of
from kvraft.gateway.hook.authorizer import Authorizer
from kvraft.gateway.settings import GatewaySettings
from kvraft.gateway.slots import Slot
from kvraft.proxy.budget import Budget, Upload
from kvraft.rpc.auth.end_users import EndUser
from kvraft.v1 import auth_pb2, message_pb2, pipeline_pb2, user_data_pb2
from tests.fakes.hook_back_end import ALLOW, REFUSE, BackEnd, new_secret, running_back_end


@pytest.fixture
def back_end(tmp_path: Path) -> Iterator[BackEnd]:
    with running_back_end(tmp_path) as server:
        yield server


def settings(*flags: str) -> GatewaySettings:
    values = command.make_context("", ["--endpoints=127.0.0.1:1", *flags]).params
    del values["stop_at_eof"], values["workers"], values["check"]
    return GatewaySettings(**values)


def send(to: str = "bob", **fields: Any) -> message_pb2.SendMessageRequest:
    return message_pb2.SendMessageRequest(message={"user_id": to, "message_id": "m1", **fields})


async def outcome(hook: Authorizer, request: Any = None, user: str = "ann") -> str:
    try:
        return "HOOK_REFUSED" if await hook.authorize(user, request or send()) else "OK"
    except RequestError as error:
        return error.reason.name


def decide(hook: Authorizer, request: Any = None, user: str = "ann") -> str:
    return asyncio.run(outcome(hook, request, user))


def test_every_write_of_end_users_is_covered_or_exempt() -> None:
    user, writes = EndUser(Mock(feature_level=99), "ann", "", issue_ms=0, expire_ms=0, pace=None), []
    for request, operation in operations().items():
        try:
            user.check(operation, request())
        except RequestError as error:
            if not error.field:  # no value of a field would make it allowed
                continue
        if operation.changes_state:
            writes.append(operation.name)
    listed = " ".join([*EXEMPT.values(), *CONTAINERS.values()]).split()
    assert sorted(writes) == sorted(listed + [operations()[request].name for request in COVERED])
    # In a Pipeline, the hook looks only at the commands of `user_data`, and expects no container there.
    assert CHECKED.isdisjoint(carried(pipeline_pb2.WriteCommand).values())
    assert CHECKED.intersection(carried(user_data_pb2.UserDataCommand).values()) <= COVERED.keys()


def test_requests_that_show_others_nothing_need_no_decision() -> None:
    update = message_pb2.UpdateConversationSettingsRequest
    for request in (
        send("ann", silent=True),
        message_pb2.SetReactionRequest(peer_id="bob"),
        update(peer_id="bob", settings={"mute_until": {"seconds": 1}}),
        update(peer_id="bob", update_mask={"paths": ["mute_until"]}),
    ):
        assert action_of("ann", request) is None
    assert action_of("ann", update(peer_id="bob", update_mask={"paths": ["disappear_after"]}))
    assert action_of("ann", send("bob", sender_id="bob"))


def test_key_message_between_members_counts_as_a_group_message() -> None:
    keys = send(silent=True, scope_group_id="club")
    assert action_of("ann", keys) == Action("message.send", (), "club", silent=True)


def test_unknown_methods_are_not_relayed() -> None:
    streams.check_path("/grpc.health.v1.Health/Check")
    streams.check_path("/kvraft.v1.MessageService/ReceiveMessages")
    with pytest.raises(RequestError):
        streams.check_path("/kvraft.v1.MessageService/SendPoll")


def test_content_is_sent_only_on_request(back_end: BackEnd) -> None:
    for flags in ((), ("--hook-content", "--hook-fail-open")):
        hook = Authorizer(settings(*back_end.flags, *flags))
        assert decide(hook, send(payload=b"hi")) == "OK"
    plain, full = back_end.events
    assert full.pop("request")["message"]["payload"] == "aGk="
    expected = {"type": "message.send", "userId": "ann", "recipientIds": ["bob"], "groupId": ""}
    assert plain == full == expected | {"messageId": "m1", "silent": False, "ephemeral": False}
    with pytest.raises(InvalidArgument):
        decide(hook, send(client_time={"seconds": 1 << 60}))


@pytest.mark.parametrize(("flags", "expected"), [((), "HOOK_UNAVAILABLE"), (("--hook-fail-open",), "OK")])
def test_bad_response_or_timeout_is_a_failure(back_end: BackEnd, flags: Any, expected: str) -> None:
    hook = Authorizer(settings(*back_end.flags, *flags))
    bad = (500, 403, 307, None, b"", b"\xff", b"[" * 9_000, [], {}, {"allow": "false"}, {"allow": 1})
    for count, result in enumerate((*bad, ALLOW | {"padding": "x" * 20_000}), 1):
        back_end.always(result)
        assert (decide(hook), hook.results["failed"]) == (expected, count), result
    for reason in (None, 7, "", "\ud800", "x" * 1_000):
        back_end.always({"allow": False, "reason": reason})
        assert 0 < len(str(asyncio.run(hook.authorize("ann", send()))[0]).encode()) <= 200
    with back_end.stalling("userId", "ann", REFUSE):
        assert decide(Authorizer(settings(*back_end.flags, *flags, "--hook-timeout=20ms"))) == expected


def test_closed_connection_is_retried_once(back_end: BackEnd) -> None:
    back_end.decide = lambda _: ALLOW if len(back_end.events) > 1 else None
    assert decide(Authorizer(settings(*back_end.flags))) == "OK"


def test_cached_approval_covers_one_sender_destination_and_type(back_end: BackEnd) -> None:
    hook = Authorizer(settings(*back_end.flags))
    for to, cache_s in {"bob": 600, "expired": 1e-9, "uncached": 0, "x" * 200: 600}.items():
        back_end.always(ALLOW | {"cacheSeconds": cache_s})
        assert decide(hook, send(to)) == "OK"
    back_end.always(REFUSE | {"cacheSeconds": 600})
    assert decide(hook, send(payload=b"other")) == "OK"
    others = [send("expired"), send("uncached"), send("x" * 200), send(silent=True), send(group_id="bob")]
    for request in (*others, message_pb2.EditMessageRequest(user_id="bob")):
        assert decide(hook, request) == "HOOK_REFUSED"
    assert decide(hook, user="eve") == decide(hook, user="eve") == "HOOK_REFUSED"
    hook.reload()
    assert decide(hook) == "HOOK_REFUSED"


def test_approval_that_was_pending_at_a_reload_is_not_cached(back_end: BackEnd) -> None:
    async def story() -> None:
        hook = Authorizer(settings(*back_end.flags))
        with back_end.stalling("userId", "ann", ALLOW | {"cacheSeconds": 600}):
            pending = asyncio.create_task(outcome(hook))
            await asyncio.sleep(0)
            hook.reload()
        assert (await pending, hook.is_approved("ann", send())) == ("OK", False)

    asyncio.run(story())


@pytest.mark.skipif(sys.platform != "linux", reason="other systems have their own store of CAs")
def test_https_needs_a_trusted_certificate(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tls, trusted), (_, other) = certify(tmp_path / "trusted"), certify(tmp_path / "other")
    with running_back_end(tmp_path, tls) as back_end:
        for ca_file, expected in ((other, "HOOK_UNAVAILABLE"), (trusted, "OK")):
            monkeypatch.setenv("SSL_CERT_FILE", str(ca_file))
            assert decide(Authorizer(settings(*back_end.flags))) == expected


def test_full_cache_evicts_its_oldest_approval(back_end: BackEnd, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(authorizer, "CACHE_ENTRIES_MAX", 2)
    back_end.always(ALLOW | {"cacheSeconds": 600})
    hook = Authorizer(settings(*back_end.flags))
    assert [decide(hook, send(to)) for to in "abc"] == ["OK"] * 3
    assert [hook.is_approved("ann", send(to)) for to in "abc"] == [False, True, True]


@pytest.mark.parametrize("flags", [(), ("--hook-fail-open",)])
def test_pending_decisions_are_bounded_per_user_and_in_total(
    back_end: BackEnd, monkeypatch: pytest.MonkeyPatch, flags: Any
) -> None:
    async def story() -> None:
        hook = Authorizer(settings(*back_end.flags, *flags))
        with back_end.stalling("userId", "eve", REFUSE):
            flood = asyncio.gather(*(outcome(hook, user="eve") for _ in range(40)))
            await asyncio.sleep(0)  # starts them; a fast decision can finish without yielding
            assert (await outcome(hook), hook.pending) == ("OK", 32)
            monkeypatch.setattr(authorizer, "PENDING_MAX", 32)
            assert (await outcome(hook), hook.results["failed"]) == ("HOOK_UNAVAILABLE", 1)
        assert await flood == ["HOOK_REFUSED"] * 32 + ["OVERLOADED"] * 8
        assert (await outcome(hook, user="eve"), hook.pending) == ("HOOK_REFUSED", 0)
        with pytest.raises(InvalidArgument):
            await hook.decide_all("eve", [send()] * 1_001)

    asyncio.run(story())


def test_full_gateway_fails_open_only_while_the_back_end_fails(back_end: BackEnd) -> None:
    async def when_full(hook: Authorizer) -> str:
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(authorizer, "PENDING_MAX", 0)
            return await outcome(hook)

    async def story() -> None:
        hook = Authorizer(settings(*back_end.flags, "--hook-fail-open"))
        back_end.always(500)
        assert [await outcome(hook), await when_full(hook)] == ["OK", "OK"]
        back_end.always(REFUSE)
        assert [await outcome(hook), await when_full(hook)] == ["HOOK_REFUSED", "HOOK_UNAVAILABLE"]

    asyncio.run(story())


def test_waiting_call_frees_its_slot_and_is_dropped_after_its_timeout(back_end: BackEnd) -> None:
    async def story() -> None:
        shared = Shared(Mock(), budget=Budget(160), hook=Authorizer(settings(*back_end.flags)))
        headers = {b"authorization": b"a.b.c", b"connect-timeout-ms": b"1"}
        with Upload(shared.budget, Mock()) as upload, Slot(shared.slots) as slot:
            method = message_pb2.DESCRIPTOR.services_by_name["MessageService"].methods_by_name["SendMessage"]
            call = GatewayCall(shared, method, headers, upload, slot)
            call.caller = Mock(call=AsyncMock(return_value=auth_pb2.WhoAmIResponse(user_id="ann")))
            assert slot.try_acquire(call.token)
            upload.charge(100)
            await upload.wait_for_turn(1)
            with back_end.stalling("userId", "ann"):
                waiting = asyncio.ensure_future(call.invoke(send()))
                await Upload(shared.budget, Mock()).wait_for_turn(10)
                assert shared.slots.admission.in_flight == 0
                await asyncio.sleep(0.002)
            with pytest.raises(RequestError, match="timed out"):
                await waiting

    asyncio.run(story())


def test_secret_rotates_without_a_restart(back_end: BackEnd, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(webhook, "RELOAD_S", 0)
    hook, old, new = Authorizer(settings(*back_end.flags)), back_end.secret, new_secret()
    for content, accepted in ((f"{old}\r\n{new}\r\n", [old, new]), (new, [new]), ("whsec_half", [new])):
        back_end.secret_file.write_text(content)
        for back_end.secret in (old, new):
            assert decide(hook) == ("OK" if back_end.secret in accepted else "HOOK_UNAVAILABLE")


def test_invalid_settings_are_refused_at_startup(back_end: BackEnd) -> None:
    url, secret, _ = back_end.flags
    for flags, message in {
        (url,): "needs both",
        (secret,): "needs both",
        ("--hook-url=", secret): "not a URL",
        ("--hook-url=ftp://localhost", secret): "must begin with",
        ("--hook-url=http://app.invalid/", secret): "--insecure",
    }.items():
        with pytest.raises(ValueError, match=message):
            application(settings(*flags))
    assert application(settings(url, secret))._backend.awaits_auth
    for content in ("", "whsec_c2hvcnQ=", "not base64!"):
        back_end.secret_file.write_text(content)
        with pytest.raises(ValueError, match="at least 24 bytes"):
            application(settings(url, secret))

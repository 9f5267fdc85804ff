"""The authorization hook's coverage, settings and decisions, against an HTTP server."""

from __future__ import annotations

import asyncio
import random
import sys
import threading
from collections.abc import Awaitable, Callable, Iterator
from functools import partial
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
from kvraft.gateway.hook import authorizer, refused_sends, streams, webhook
from kvraft.gateway.hook.actions import CHECKED, CONTAINERS, COVERED, EXEMPT, Action, action_of
from kvraft.gateway.hook.authorizer import Authorizer
from kvraft.gateway.settings import GatewaySettings
from kvraft.gateway.slots import Slot
from kvraft.machine.plain import outgoing
from kvraft.machine.users.messages import deduplication, device_payloads
from kvraft.proxy.budget import Budget, Upload
from kvraft.rpc.auth.end_users import EndUser
from kvraft.v1 import auth_pb2, group_pb2, message_pb2, pipeline_pb2, user_data_pb2
from kvraft.wire.rate_limit import Pace
from tests.support.fakes.hook_back_end import ALLOW, REFUSE, BackEnd, new_secret, running_back_end
from tests.support.fakes.skipping_loop import SkippingLoop
from tests.support.settings import from_flags

PATIENCE_S = 60.0


@pytest.fixture
def back_end(tmp_path: Path) -> Iterator[BackEnd]:
    with running_back_end(tmp_path) as server:
        yield server


def settings(*flags: str) -> GatewaySettings:
    return from_flags(GatewaySettings, command, "--endpoints=127.0.0.1:1", *flags)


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


def test_joining_a_channel_needs_its_own_decision() -> None:
    join = group_pb2.AddGroupMembersRequest(group_id="news", user_ids=["ann"])
    assert action_of("ann", join) == Action("group.join", (), "news")
    assert action_of("bob", join) == Action("group.invite", ("ann",), "news")


def test_key_message_between_members_counts_as_a_group_message() -> None:
    keys = send(silent=True, scope_group_id="club")
    assert action_of("ann", keys) == Action("message.send", (), "club", silent=True)


def test_unknown_methods_are_not_relayed() -> None:
    streams.check_path("/grpc.health.v1.Health/Check")
    streams.check_path("/kvraft.v1.MessageService/ReceiveMessages")
    with pytest.raises(RequestError):
        streams.check_path("/kvraft.v1.MessageService/SendPoll")


def test_content_is_sent_only_on_request(back_end: BackEnd) -> None:
    for flags in ((), ("--hook-content", "--hook-fail-open-on-outage")):
        hook = Authorizer(settings(*back_end.flags, *flags))
        assert decide(hook, send(payload=b"hi")) == "OK"
    plain, full = back_end.events
    assert full.pop("request")["message"]["payload"] == "aGk="
    expected = {"type": "message.send", "userId": "ann", "recipientIds": ["bob"], "groupId": ""}
    assert plain == full == expected | {"messageId": "m1", "silent": False, "ephemeral": False}
    with pytest.raises(InvalidArgument):
        decide(hook, send(client_time={"seconds": 1 << 60}))


def test_bad_response_or_timeout_is_a_failure(back_end: BackEnd) -> None:
    hook = Authorizer(settings(*back_end.flags))
    bad = (500, 403, 307, None, b"", b"\xff", b"[" * 9_000, [], {}, {"allow": "false"}, {"allow": 1})
    for count, result in enumerate((*bad, ALLOW | {"padding": "x" * 20_000}), 1):
        back_end.always(result)
        assert (decide(hook), hook.results["failed"]) == ("HOOK_UNAVAILABLE", count), result
    for reason in (None, 7, "", "\ud800", "x" * 1_000):
        back_end.always({"allow": False, "reason": reason})
        assert 0 < len(str(asyncio.run(hook.authorize("ann", send()))[0]).encode()) <= 200
    with back_end.stalling("userId", "ann", REFUSE):
        assert decide(Authorizer(settings(*back_end.flags, "--hook-timeout=20ms"))) == "HOOK_UNAVAILABLE"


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


def test_scheduled_message_is_never_covered_by_a_cached_approval(back_end: BackEnd) -> None:
    hook, scheduled = Authorizer(settings(*back_end.flags)), send()
    scheduled.deliver_time.FromJsonString("2031-02-03T04:05:06Z")
    back_end.always(ALLOW | {"cacheSeconds": 600})
    assert [decide(hook, scheduled), decide(hook), decide(hook), decide(hook, scheduled)] == ["OK"] * 4
    times = [event.get("deliverTime") for event in back_end.events]
    assert times == ["2031-02-03T04:05:06Z", None, "2031-02-03T04:05:06Z"]
    scheduled.deliver_time.seconds = 1 << 60
    with pytest.raises(InvalidArgument):
        decide(hook, scheduled)


@pytest.mark.parametrize("flags", [(), ("--hook-content",)])
def test_event_id_is_the_same_only_in_retries(back_end: BackEnd, flags: Any) -> None:
    hooks = [Authorizer(settings(*back_end.flags, *flags)) for _ in range(2)]
    edit, react = message_pb2.EditMessageRequest, message_pb2.SetReactionRequest
    key = {"idempotency_key": bytes(16)}
    requests: list[Any] = [
        send(),
        send("cyd"),
        send(message_id="m2"),
        *([send(payload=b"other")] if flags else []),
        *(edit(user_id="bob", message_id="m1", payload=text, request_id=key) for text in (b"a", b"b")),
        *(react(peer_id="bob", revision=revision, value=b"+", request_id=key) for revision in (7, 8)),
        react(peer_id="bob", revision=8, value=b"+", request_id={"sequence": 5}),
    ]
    for request in requests:
        decide(hooks[0], request)
        request.request_id.first_unacknowledged = 3
        decide(hooks[1], request)
    assert back_end.events[-1]["revision"] == "8"
    decide(hooks[0], user="eve")
    assert back_end.event_ids[:-1:2] == back_end.event_ids[1::2]
    assert len(set(back_end.event_ids)) == len(requests) + 1


@pytest.mark.parametrize("flags", [(), ("--hook-content",)])
def test_equal_requests_without_a_request_id_are_no_retries(back_end: BackEnd, flags: Any) -> None:
    hook, typing = Authorizer(settings(*back_end.flags, *flags)), send()
    typing.ephemeral = True
    requests = [typing, *(each() for each in COVERED if each is not message_pb2.SendMessageRequest)]
    requests += [message_pb2.SetReactionRequest(peer_id="bob", value=b"+")]
    requests += [message_pb2.UpdateConversationSettingsRequest(update_mask={"paths": ["disappear_after"]})]
    for request in requests * 2:
        decide(hook, request)
    assert len(set(back_end.event_ids)) == len(back_end.event_ids) == 2 * len(COVERED)


def test_commands_of_a_pipeline_share_event_ids_only_with_the_retry_of_their_batch(back_end: BackEnd) -> None:
    hook = Authorizer(settings(*back_end.flags))
    hook.user_of = AsyncMock(return_value="ann")
    invite = {"user_data": {"add_group_members": {"group_id": "club", "user_ids": ["bob"]}}}

    def ids_of(**request_id: int) -> set[str]:
        batch = pipeline_pb2.PipelineRequest(writes={"commands": [invite] * 2, "request_id": request_id})
        asyncio.run(streams.PipelineWrites(hook, Mock(), "").authorize(batch.SerializeToString()))
        return set(back_end.event_ids[-2:])

    first = ids_of(client_id=9, sequence=1)
    assert ids_of(client_id=9, sequence=1, first_unacknowledged=1) == first
    assert len(first | ids_of(client_id=9, sequence=2) | ids_of() | ids_of()) == 8


@pytest.mark.parametrize(("kind", "is_stored"), [("send_message", False), ("add_group_members", True)])
def test_an_error_is_not_stored_if_another_attempt_may_lack_the_request_id(
    back_end: BackEnd, kind: str, is_stored: bool
) -> None:
    """That attempt had a refused send, and may yet deliver the others."""
    hook = Authorizer(settings(*back_end.flags))
    hook.user_of = AsyncMock(return_value="ann")
    writes = streams.PipelineWrites(hook, Mock(), "")
    commands = [{"user_data": {"send_message": send()}}, {"user_data": {kind: {}}}]
    batch = pipeline_pb2.PipelineRequest(
        tag=1, writes={"commands": commands, "request_id": {"client_id": 9, "sequence": 1}}
    )
    asyncio.run(writes.authorize(batch.SerializeToString()))
    results = [{"error": {"reason": "QUEUE_FULL", "stored": True}}, {}]
    response = pipeline_pb2.PipelineResponse(tag=1, results=results)
    response.ParseFromString(writes.with_refusals(response.SerializeToString()))
    assert (response.results[0].error.stored, response.results[1].HasField("error")) == (is_stored, False)


def test_refused_send_keeps_its_fingerprint_and_loses_its_content() -> None:
    def fingerprint(request: message_pb2.SendMessageRequest) -> bytes:
        message, payloads = outgoing(request.message), request.device_payloads
        return deduplication.fingerprint(device_payloads.combined(message, payloads) if payloads else message)

    generator = random.Random(1)
    for _ in range(500):
        text = "secret é" * generator.randint(1, 40)
        media = {"uri": text, "mime_type": text, "file_name": text, "sha256": text.encode(), "size_bytes": 9}
        fields = {"payload": text.encode(), "conversation_id": text, "media": media, "scope_group_id": text}
        fields |= {"sender_device_id": text, "content_type": 2, "reply_to_revision": 7, "silent": True}
        request = send(**{name: value for name, value in fields.items() if generator.random() < 0.5})
        request.collapse_key = request.directory_version = text
        for _ in range(generator.randrange(4)):
            user_id, device_id = generator.choices("abé", k=2)
            request.device_payloads.add(user_id=user_id, device_id=device_id, payload=text.encode())
        expected = fingerprint(request)
        assert refused_sends.expire(request)
        assert fingerprint(request) == expected
        assert b"secret" not in request.SerializeToString()


def test_outage_mode_allows_only_without_a_response_or_with_5xx(back_end: BackEnd) -> None:
    hook = Authorizer(settings(*back_end.flags, "--hook-fail-open-on-outage"))
    for result in (None, 500, 502, 503):
        back_end.always(result)
        assert decide(hook) == "OK", result
    for result in (400, 401, 403, 404, 413, 307, b"", b"<html>", {}, {"allow": "false"}):
        back_end.always(result)
        assert decide(hook) == "HOOK_UNAVAILABLE", result


def test_probe_is_signed_and_has_no_user_data(back_end: BackEnd) -> None:
    async def story() -> None:
        flags = "--hook-fail-open-on-outage", "--hook-content", "--hook-timeout=100ms"
        hook = Authorizer(settings(*back_end.flags, *flags))
        with back_end.stalling("userId", "ann"):
            async with asyncio.timeout(60):
                while len({id_ for id_, each in received() if each["type"] == "probe"}) < 2:
                    await outcome(hook, send(payload=b"secret"))
                    await asyncio.sleep(0.01)

    def received() -> Iterator[tuple[str, Any]]:
        return zip(back_end.event_ids, back_end.events, strict=False)

    asyncio.run(story())
    probe = next(each for each in back_end.events if each["type"] == "probe")
    message = probe.pop("request")["message"]
    assert (message["messageId"], message["payload"]) == (probe.pop("messageId"), "")
    empty = {"userId": "", "recipientIds": [], "groupId": "", "silent": False, "ephemeral": False}
    assert probe == empty | {"type": "probe"}


class Moderator:
    """Replaces the HTTP request. It refuses everything after `delay_s`, but stalls on the message `slow`."""

    HANGS_S = 999

    def __init__(self, back_end: BackEnd) -> None:
        self.hook = Authorizer(settings(*back_end.flags, "--hook-fail-open-on-outage", "--hook-timeout=2s"))
        self.hook.webhook.ask = self._ask
        self.delay_s, self.asked = 0.3, 0

    async def _ask(self, _user_id: str, _action: Action, request: Any, _place: bytes) -> webhook.Decision:
        self.asked += 1
        delay_s = self.HANGS_S if request.message.message_id == "slow" else self.delay_s
        await asyncio.sleep(min(delay_s, 2))
        if delay_s > 2:
            raise webhook.TimedOut
        return webhook.Decision(False)

    async def wait_s(self, request: Any = None, user: str = "ann") -> float:
        """Returns how long a request waits until it is allowed."""
        began_s = asyncio.get_running_loop().time()
        assert await outcome(self.hook, request, user) == "OK"
        return round(asyncio.get_running_loop().time() - began_s, 3)

    async def refuses_all(self, user: str) -> bool:
        refusals = await self.hook.decide_all(user, [send(f"user{number}") for number in range(100)])
        return [each.reason.name for each in refusals.values()] == ["HOOK_REFUSED"] * 100


def moderate(back_end: BackEnd, story: Callable[[Moderator], Awaitable[None]]) -> None:
    with asyncio.Runner(loop_factory=SkippingLoop) as runner:
        runner.run(story(Moderator(back_end)))


def test_only_the_first_requests_and_scheduled_messages_wait_for_an_outage(back_end: BackEnd) -> None:
    async def story(moderator: Moderator) -> None:
        for _ in range(2):
            moderator.delay_s = Moderator.HANGS_S
            assert sum([await moderator.wait_s() for _ in range(10)]) <= 6
            asked = moderator.asked
            await asyncio.sleep(61)
            assert [await moderator.wait_s(user=user) for user in ("ann", "cyd")] == [0, 0]
            assert moderator.asked - asked <= 31  # one probe at a time
            scheduled = send()
            scheduled.deliver_time.GetCurrentTime()
            assert await moderator.wait_s(scheduled) == 2
            moderator.delay_s = 0.3
            await asyncio.sleep(3)

    moderate(back_end, story)


@pytest.mark.parametrize("delay_s", [0.01, 0.3, 1.9])
@pytest.mark.parametrize("users", [("eve", "eve", "eve"), ("ann", "cyd", "dan")])
def test_recovered_back_end_is_obeyed_without_a_request_to_notice_it(
    back_end: BackEnd, users: Any, delay_s: float
) -> None:
    async def story(moderator: Moderator) -> None:
        moderator.delay_s = Moderator.HANGS_S
        await asyncio.gather(*(moderator.wait_s(user=user) for user in users))
        await asyncio.sleep(5)
        moderator.delay_s = delay_s
        await asyncio.sleep(2 + delay_s)
        assert await moderator.refuses_all("eve")
        asked = moderator.asked
        await asyncio.sleep(60)
        assert moderator.asked == asked

    moderate(back_end, story)


@pytest.mark.parametrize("users", [("eve", "eve", "eve"), ("eve", "eve2", "eve3")])
def test_content_that_stalls_the_handler_lets_no_other_content_pass(back_end: BackEnd, users: Any) -> None:
    async def story(moderator: Moderator) -> None:
        for _ in range(3):
            await asyncio.gather(*(outcome(moderator.hook, send(message_id="slow"), user) for user in users))
        pending = asyncio.create_task(outcome(moderator.hook, send(message_id="slow"), "eve"))
        await asyncio.sleep(0.01)
        assert await asyncio.gather(*map(moderator.refuses_all, ("eve", "ann"))) == [True, True]
        await pending

    moderate(back_end, story)


def test_confirmed_outage_allows_no_content_that_crashes_the_handler(back_end: BackEnd) -> None:
    async def story() -> None:
        hook = Authorizer(settings(*back_end.flags, "--hook-fail-open-on-outage"))
        for failure in (500, None):
            back_end.decide = lambda event, failure=failure: failure if event["userId"] == "eve" else REFUSE
            assert await outcome(hook, user="eve") == "HOOK_UNAVAILABLE", failure
            assert await outcome(hook) == "HOOK_REFUSED"
            back_end.always(failure)
            assert await outcome(hook) == "OK", failure

    asyncio.run(story())


def test_connections_that_crashes_have_closed_are_no_outage(back_end: BackEnd) -> None:
    """Like uvicorn, the back end responds to a crash with 500, and then drops that connection unannounced."""
    connection, together = threading.local(), threading.Barrier(4)

    def respond(event: Any) -> Any:
        if getattr(connection, "has_crashed", False):
            return None
        if event["userId"] != "eve":
            return REFUSE
        connection.has_crashed = True
        together.wait(PATIENCE_S)
        return 500

    async def story() -> None:
        hook = Authorizer(settings(*back_end.flags, "--hook-fail-open-on-outage"))
        results = await asyncio.gather(*(outcome(hook, user="eve") for _ in range(together.parties)))
        assert (set(results), await outcome(hook)) == ({"HOOK_UNAVAILABLE"}, "HOOK_REFUSED")

    back_end.decide = respond
    asyncio.run(story())


@pytest.mark.parametrize("failure", [500, 429, None])
def test_a_throttled_probe_confirms_no_outage(back_end: BackEnd, failure: int | None) -> None:
    async def story() -> None:
        hook = Authorizer(settings(*back_end.flags, "--hook-fail-open-on-outage"))
        back_end.decide = lambda event: 429 if event["type"] == "probe" else failure
        assert await outcome(hook, user="eve") == "HOOK_UNAVAILABLE"

    asyncio.run(story())


def test_confirmed_outage_allows_no_content_that_stalls_the_handler(back_end: BackEnd) -> None:
    async def story(moderator: Moderator) -> None:
        async def stall(user: str, after_s: float) -> str:
            await asyncio.sleep(after_s)
            return await outcome(moderator.hook, send(message_id="slow"), user)

        for _ in range(2):
            results = await asyncio.gather(*(stall(f"eve{number}", number / 10) for number in range(50)))
            assert set(results) == {"HOOK_UNAVAILABLE"}
            moderator.delay_s = Moderator.HANGS_S
            assert [await moderator.wait_s() for _ in range(5)] == [4, 0, 0, 0, 0]
            moderator.delay_s = 0.3
            await asyncio.sleep(3)

    moderate(back_end, story)


def test_requests_share_a_probe_even_if_one_is_cancelled(back_end: BackEnd) -> None:
    async def story(moderator: Moderator) -> None:
        moderator.delay_s = Moderator.HANGS_S
        first, *others = (asyncio.create_task(moderator.wait_s(user=f"user{number}")) for number in range(10))
        await asyncio.sleep(3)
        first.cancel()
        assert moderator.asked == 11
        assert await asyncio.gather(*others) == [4] * 9

    moderate(back_end, story)


def test_rate_limit_is_shared_by_a_users_tokens_and_never_fails_open(back_end: BackEnd) -> None:
    async def story() -> None:
        hook, now_s = Authorizer(settings(*back_end.flags, "--hook-fail-open-on-outage")), [0.0]

        async def log_in(user: str, token: str, rate: int = 5) -> None:
            verified = auth_pb2.WhoAmIResponse(user_id=user, operations_per_second=rate)
            with pytest.MonkeyPatch.context() as patch:
                patch.setattr(authorizer, "Pace", partial(Pace, clock_s=lambda: now_s[0]))
                await hook.user_of(Mock(call=AsyncMock(return_value=verified)), token)

        async def allow_after_a_second(*_: Any) -> webhook.Decision:
            await asyncio.sleep(0)
            now_s[0] += 1
            return webhook.Decision(True)

        await log_in("ann", "first")
        await log_in("bob", "other")
        back_end.always(500)
        assert [await outcome(hook) for _ in range(7)] == ["OK"] * 5 + ["RATE_LIMITED"] * 2
        await log_in("ann", "second")
        assert [await outcome(hook), await outcome(hook, send("ann"), "bob")] == ["RATE_LIMITED", "OK"]
        now_s[0] += 1
        hook.webhook.ask = AsyncMock(side_effect=allow_after_a_second)
        refusals = await hook.decide_all("ann", [send() for _ in range(20)])
        assert {position: each.reason.name for position, each in refusals.items()} == dict.fromkeys(
            range(5, 20), "RATE_LIMITED"
        )
        assert sum(each["type"] != "probe" for each in back_end.events) == 6
        assert hook.webhook.ask.await_count == 5
        await log_in("ann", "third", rate=0)
        assert await hook.decide_all("ann", [send() for _ in range(20)]) == {}

    asyncio.run(story())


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


@pytest.mark.parametrize("flags", [(), ("--hook-fail-open-on-outage",)])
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
        (url,): "set both",
        (secret,): "set both",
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

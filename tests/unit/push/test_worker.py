"""The worker between a state machine and the mocks of the providers. Only the tests move the clocks."""

from __future__ import annotations

import asyncio
import functools
import inspect
import json
import time
from contextlib import AsyncExitStack, suppress
from email.utils import formatdate

import pytest
from cryptography.hazmat.primitives.asymmetric import ec
from structlog.testing import capture_logs

from bench.http2_server import Response
from kvraft.client import PushEntry, Unavailable
from kvraft.client.messaging.push import LeasePushResult
from kvraft.machine.users.queues import push_feed
from kvraft.metrics import exposition
from kvraft.push import config, https, worker
from kvraft.push.metrics import METRICS
from kvraft.push.process import providers_of
from kvraft.rpc.users.feeds.push_requests import check_lease
from kvraft.v1 import history_pb2, message_pb2, push_pb2
from tests.support.settings import push_config
from tests.unit.machine.users.message_store import MessageStore
from tests.unit.push import mocks
from tests.unit.push.mocks import Mocks, error, fcm_error

PATIENCE_S = 60
PROVIDERS = pytest.mark.parametrize("name", ["apns", "fcm", "webpush"])


async def until(condition) -> None:
    async with asyncio.timeout(PATIENCE_S):
        while not condition():  # noqa: ASYNC110
            await asyncio.sleep(0.002)


class World(MessageStore):
    """It is also the worker's feed."""

    def __init__(self, providers: Mocks, stack: AsyncExitStack, logs: list) -> None:
        super().__init__(("ada", "phone"))
        self.mocks, self.stack, self.logs = providers, stack, logs
        self.now_ms = int(time.time() * 1_000)
        self.leased = self.acknowledged = self.failing_calls = 0
        self.delays_s: list[float] = []

    async def start(self, options: str = "") -> None:
        settings = push_config(self.mocks.config(options))
        self.providers = await self.stack.enter_async_context(providers_of(settings))
        self.worker, self.stop = (
            worker.Worker(
                self, self.providers, settings.ttl_s, badge_excludes_muted=settings.badge_excludes_muted
            ),
            asyncio.Event(),
        )
        self.running = asyncio.create_task(self.worker.run(self.stop))
        self.stack.push_async_callback(kill, self.running)

    async def lease(self, *, max_entries, lease_s, wait_s, badge_excludes_muted):
        self._fail_if_asked()
        await asyncio.sleep(0.002)
        if not self.is_ready():
            return LeasePushResult(None, ())
        request = push_pb2.LeasePushEntriesRequest(
            max_entries=max_entries,
            lease_duration={"seconds": int(lease_s)},
            badge_includes_muted=not badge_excludes_muted,
        )
        check_lease(request)
        entries = self.do("lease_push_entries", request).entries
        self.leased += len(entries)
        return LeasePushResult(None, tuple(map(PushEntry.of, entries)))

    async def acknowledge(self, results) -> None:
        self._fail_if_asked()
        assert len(results) <= 256
        request = push_pb2.AcknowledgePushEntriesRequest(results=[each.to_message() for each in results])
        self.do("acknowledge_push_entries", request)
        self.acknowledged += len(results)
        self.delays_s += [each.retry_delay_s for each in results if each.outcome == "retry"]

    def _fail_if_asked(self) -> None:
        if self.failing_calls:
            self.failing_calls -= 1
            raise Unavailable("no leader", reason="NO_LEADER")

    def is_ready(self) -> bool:
        return next(push_feed.ready(self.state), None) is not None

    async def settle(self, after_s: float = 0) -> None:
        self.pass_time(int(after_s * 1_000))
        await until(lambda: not self.is_ready() and self.leased == self.acknowledged)

    def add(
        self, name: str, user_id: str = "bob", device_id: str = "phone", token: str = "", **fields
    ) -> str:
        token = token or self.mocks.all[name].register()
        self.register(user_id, device_id)
        fields |= {"token": {"provider": name.replace("other", "webpush"), "token": token}}
        self.do(
            "set_push_token", push_pb2.SetPushTokenRequest(user_id=user_id, device_id=device_id, **fields)
        )
        return token

    def say(self, user_id: str = "bob", **fields) -> int:
        self.send(user_id=user_id, payload=b"the content", keep_history=True, **fields)
        return self.machine.revision

    def crowd(self, name: str, count: int) -> list[str]:
        tokens = [self.add(name, f"{name}{number}") for number in range(count)]
        for number in range(count):
            self.say(f"{name}{number}")
        return tokens

    def row(self, user_id: str = "bob", device_id: str = "phone"):
        return push_feed.find(self.state, user_id, device_id)

    def counts(self) -> dict:
        return {
            " ".join(labels): count for labels, count in self.worker.meters.notifications.items() if count
        }

    def reasons(self) -> list[str]:
        return [each["reason"] for each in self.logs if "reason" in each]


async def kill(task: asyncio.Task) -> None:
    task.cancel()
    with suppress(asyncio.CancelledError):
        await task


def in_world(test):
    """Runs an asynchronous test, and then checks that no secret and no content has leaked."""

    @functools.wraps(test)
    def run(tmp_path, monkeypatch, **arguments) -> None:
        async def main() -> None:
            async with AsyncExitStack() as stack:
                providers = await Mocks(tmp_path, monkeypatch).start(stack)
                world = World(providers, stack, stack.enter_context(capture_logs()))
                world.monkeypatch = monkeypatch
                monkeypatch.setattr(time, "time", lambda: world.now_ms / 1_000)
                await test(world, **arguments)
                metrics, _ = exposition.encode_only(exposition.read(METRICS, world.worker.meters), "")
                assert providers.leaks(f"{world.logs} {metrics}") == []
                assert "the content" not in str([dict(each.delivered) for each in providers.all.values()])

        for module, name in ((https, "TIMEOUT_S"), (https, "PING_S"), (worker, "SEND_S"), (worker, "STOP_S")):
            monkeypatch.setattr(module, name, 10 * PATIENCE_S)
        monkeypatch.setattr(worker, "POLL_S", 0.002)
        monkeypatch.setattr(worker, "_ACKNOWLEDGE_INTERVAL_S", 0.002)
        asyncio.run(main())

    names = ["tmp_path", "monkeypatch", *list(inspect.signature(test).parameters)[1:]]
    run.__signature__ = inspect.Signature(
        [inspect.Parameter(n, inspect.Parameter.KEYWORD_ONLY) for n in names]
    )
    return run


def test_the_mock_decrypts_the_example_of_rfc_8291() -> None:
    private = int.from_bytes(mocks.unb64("q1dXpw3UpT5VOmu_cf_v6ih07Aems3njxI-JWgLcM94"))
    body = mocks.unb64(
        "DGv6ra1nlYgDCS1FRnbzlwAAEABBBP4z9KsN6nGRTbVYI_c7VJSPQTBtkgcy27mlmlMoZIIgDll6e3vCYLocInmYWAmS6Tlz"
        "AC8wEqKK6PBru3jl7A_yl95bQpu6cVPTpK4Mqgkf1CXztLVBSt2Ks3oZwbuwXPXLWyouBWLVWGNWQexSgSxsj_Qulcy4a-fN"
    )
    key, secret = ec.derive_private_key(private, mocks.P256), mocks.unb64("BTBZMqHH6r4Tts7J_aSIgg")
    assert mocks.decrypt(body, key, secret) == b"When I grow up, I want to be a watermelon"


@in_world
async def test_each_device_gets_an_alert_and_then_the_badge(world: World) -> None:
    apns, fcm, web = world.mocks.apns, world.mocks.fcm, world.mocks.webpush
    iphone, android, browser = (world.add(name, device_id=name) for name in ("apns", "fcm", "webpush"))
    world.add("apns", device_id="calls", kind=push_pb2.PUSH_TOKEN_KIND_VOIP)
    revision = world.say(message_id="hello")
    await world.start()
    await world.settle()
    data = {
        "userId": "bob",
        "senderId": "ada",
        "messageId": "hello",
        "revision": str(revision),
        "unreadCount": "1",
    }
    assert web.delivered[browser] == [data]
    assert (web.requests[0].headers["ttl"], web.requests[0].headers["urgency"]) == ("86400", "high")
    (payload,), (request,) = apns.delivered[iphone], apns.requests
    aps = payload.pop("aps")
    assert payload == data
    assert (aps["alert"]["body"], aps["badge"], aps["mutable-content"]) == ("New message", 1, 1)
    assert request.headers["apns-priority"] == "10"
    assert int(request.headers["apns-expiration"]) == int(time.time()) + 86_400
    (message,) = fcm.delivered[android]
    assert (message["data"], message["android"]) == (data, {"priority": "HIGH", "ttl": "86400s"})
    assert message["apns"]["payload"] == {"aps": aps}

    world.register("bob", "laptop")
    read = history_pb2.MarkReadRequest(
        user_id="bob", device_id="laptop", peer_id="ada", through_revision=revision
    )
    world.do("mark_read", read)
    await world.settle()
    await world.settle(after_s=61)
    assert apns.delivered[iphone][1]["aps"] == {"badge": 0, "content-available": 1}
    assert [apns.requests[1].headers[each] for each in ("apns-priority", "apns-expiration")] == ["5", "0"]
    assert fcm.delivered[android][1]["data"] == {"userId": "bob", "unreadCount": "0"}
    assert fcm.delivered[android][1]["android"] == {
        "priority": "NORMAL",
        "ttl": "86400s",
        "collapse_key": "badge",
    }
    assert len(web.requests) == 1
    assert world.reasons() == []


@pytest.mark.parametrize(("option", "badge"), [("", 1), ("badge_excludes_muted = false", 2)])
@in_world
async def test_the_badge_omits_muted_chats_by_default(world: World, option: str, badge: int) -> None:
    iphone = world.add("apns")
    world.say(), world.say(sender_id="cy")
    mute = message_pb2.UpdateConversationSettingsRequest(
        user_id="bob", peer_id="cy", settings={"mute_until": {"seconds": 1 << 33}}
    )
    world.do("update_conversation_settings", mute)
    await world.start(option)
    await world.settle()
    assert [each["aps"]["badge"] for each in world.mocks.apns.delivered[iphone]] == [badge]


@in_world
async def test_each_conversation_gets_a_banner_and_every_platform_a_retraction(world: World) -> None:
    apns, fcm, web = world.mocks.apns, world.mocks.fcm, world.mocks.webpush
    iphone, android, browser = (world.add(name, device_id=name) for name in ("apns", "fcm", "webpush"))
    world.say(), world.send(sender_id="cy")
    await world.start()
    await world.settle()
    world.say(message_id="oops")
    await world.settle()
    world.do(
        "delete_message", message_pb2.DeleteMessageRequest(sender_id="ada", user_id="bob", message_id="oops")
    )
    await world.settle()
    for pushes in (
        apns.delivered[iphone],
        [each["data"] for each in fcm.delivered[android]],
        web.delivered[browser],
    ):
        assert [each.get("senderId") for each in pushes] == ["ada", "cy", "ada", None]
        assert [each.get("unlisted") for each in pushes] == [None, "true", None, None]
    first, other, second = (each.headers["apns-collapse-id"] for each in apns.requests[:3])
    assert first == second != other
    assert all(each["aps"]["content-available"] for each in apns.delivered[iphone])


@pytest.mark.parametrize(
    ("subject", "warns"),
    [
        ("https://localhost:8000/", True),
        ("mailto:a@localhost", True),
        ("https://10.0.0.1", True),
        ("mailto:a@example.org", False),
        ("https://example.org/a", False),
    ],
)
def test_a_subject_without_a_public_domain_causes_a_warning(tmp_path, subject: str, warns: bool) -> None:
    (tmp_path / "key").write_text(mocks.pem(ec.generate_private_key(mocks.P256)))
    (file := tmp_path / "push.toml").write_text(
        f'[providers.webpush]\nkey_file = "key"\nsubject = "{subject}"'
    )
    assert bool(push_config(file).warnings()) == warns


@in_world
async def test_the_longest_ids_fit(world: World) -> None:
    user_id, sender_id = '"' * 64, "\\" * 64
    for name in ("apns", "fcm", "webpush"):
        world.add(name, user_id, name)
    world.say(user_id, sender_id=sender_id, message_id="é" * 18)
    await world.start()
    await world.settle()
    assert world.counts() == {"apns sent": 1, "fcm sent": 1, "webpush sent": 1}


@in_world
async def test_a_killed_workers_entry_is_sent_again_with_its_collapse_id(world: World) -> None:
    apns, token = world.mocks.apns, world.add("apns")
    apns.is_responding.clear()
    world.say()
    await world.start()
    await until(lambda: apns.requests)
    await kill(world.running)
    apns.is_responding.set()
    world.leased = 0
    await world.start()
    await world.settle(after_s=31)
    assert apns.delivered[token]
    world.send(sender_id="cy")
    await world.settle()
    lost, again, other_chat = (each.headers["apns-collapse-id"] for each in apns.requests)
    assert lost == again != other_chat


@PROVIDERS
@in_world
async def test_a_dead_token_is_deleted_unless_it_was_replaced_meanwhile(world: World, name: str) -> None:
    mock = world.mocks.all[name]
    for device_id in ("phone", "tablet"):
        mock.unregister(world.add(name, device_id=device_id))
    mock.is_responding.clear()
    world.say()
    await world.start()
    await until(lambda: world.leased == 2)
    replacement = world.add(name)
    mock.is_responding.set()
    await world.settle()
    assert world.row(device_id="tablet") is None
    assert world.row().token.token == replacement
    assert list(mock.delivered) == [replacement]


def wrong_apns_key(world: World) -> None:
    (world.mocks.directory / "apns.p8").write_text(mocks.pem(ec.generate_private_key(mocks.P256)))


def wrong_vapid_key(world: World) -> None:
    (world.mocks.directory / "vapid.pem").write_text(mocks.pem(ec.generate_private_key(mocks.P256)))


@pytest.mark.parametrize(
    ("name", "spoil", "reason"),
    [
        ("apns", wrong_apns_key, "HTTP 403 InvalidProviderToken"),
        ("webpush", wrong_vapid_key, "HTTP 403 VapidPkHashMismatch"),
        ("fcm", lambda w: w.mocks.write_account(project_id="other"), "HTTP 404 NOT_FOUND"),
        (
            "fcm",
            lambda w: w.mocks.write_account(private_key=mocks.pem(mocks.rsa_key("other"))),
            "no access token: HTTP 400 invalid_grant",
        ),
    ],
)
@in_world
async def test_an_alert_outlasts_a_wrong_key(world: World, name: str, spoil, reason: str) -> None:
    token, keys = world.add(name), {each: each.read_text() for each in world.mocks.directory.glob("*.*")}
    spoil(world)
    world.say()
    await world.start()
    await world.settle()
    assert (world.counts(), world.reasons()) == ({f"{name} misconfigured": 1}, [reason])
    await kill(world.running)
    for file, text in keys.items():
        file.write_text(text)
    await world.start()
    await world.settle(after_s=12)
    assert len(world.mocks.all[name].delivered[token]) == 1


@in_world
async def test_a_rejection_is_reported_and_neither_retried_nor_deletes_the_token(world: World) -> None:
    apns, fcm, web = world.mocks.apns, world.mocks.fcm, world.mocks.webpush
    subscription = json.loads(web.register())
    off_curve = subscription | {"keys": subscription["keys"] | {"p256dh": mocks.b64(b"\4" + b"\1" * 64)}}
    redirect = Response(
        307, headers={"location": json.loads(world.mocks.other_browser.register())["endpoint"]}
    )
    cases = [
        ("apns", "ab" * 32, None, "BadDeviceToken"),
        ("apns", apns.register("org.example.other"), None, "DeviceTokenNotForTopic"),
        ("apns", apns.register(), error(413, "PayloadTooLarge"), "PayloadTooLarge"),
        ("apns", "../../other", None, "not hexadecimal"),
        ("fcm", "truncated", None, "INVALID_ARGUMENT"),
        ("fcm", fcm.register("other"), None, "SENDER_ID_MISMATCH"),
        ("webpush", web.register(), error(413), "HTTP 413"),
        ("webpush", web.register(), redirect, "HTTP 307"),
        ("webpush", token := web.register(), error(400, token), "HTTP 400"),
        ("webpush", json.dumps(off_curve), None, "not on the curve"),
        *(
            ("webpush", each, None, "not the JSON")
            for each in ("x", "[]", "[" * 4_000, '{"keys": {"p256dh": 1}}')
        ),
    ]
    await world.start()
    for number, (name, token, fault, reason) in enumerate(cases):
        world.mocks.all[name].faults += [fault] if fault else []
        world.add(name, user_id := f"user{number}", token=token)
        world.say(user_id)
        await world.settle()
        assert reason in world.reasons()[number]
        assert (world.row(user_id).token.token, world.row(user_id).last_dropped) == (token, True)
    assert world.delays_s == world.mocks.other_browser.requests == []


@in_world
async def test_web_push_goes_only_to_allowed_hosts(world: World) -> None:
    """No request leaves the process."""
    await world.start()
    posted, subscription = [], json.loads(world.mocks.webpush.register())

    async def post(url, headers, body):
        posted.append(url)
        return https.Response(201, b"", 0)

    provider = world.providers["webpush"]
    world.monkeypatch.setattr(provider.https, "post", post)
    settings = config.WebPushConfig(world.mocks.webpush.key, "mailto:a@b.test", ("push.test",))
    world.monkeypatch.setattr(provider, "_config", settings)
    allowed = ["https://push.test/a", "https://eu.push.test/a?b=c", "https://push.test:443/a"]
    refused = [
        "http://push.test/a",
        "https://otherpush.test/a",
        "https://push.test.other.test/a",
        "https://push.test:8443/a",
        "https://push.test./a",
        "https://PUSH.test/a",
        "https://other.test@push.test/a",
        "https://push.test@other.test/a",
        "https://other.test\\.push.test/a",
        "https://other.test#.push.test/a",
        "https://other.test/.push.test/a",
        "https://push.test/a\r\nb",
    ]
    for number, url in enumerate(allowed + refused):
        world.add("webpush", f"user{number}", token=json.dumps(subscription | {"endpoint": url}))
        world.say(f"user{number}")
        await world.settle()
        assert world.row(f"user{number}") is not None
    assert posted == allowed
    assert world.counts() == {"webpush sent": len(allowed), "webpush rejected": len(refused)}


@pytest.mark.parametrize(
    ("name", "fault", "least_s"),
    [
        ("apns", error(429, "TooManyRequests"), 1),
        ("apns", error(503, "Shutdown"), 1),
        ("apns", Response(410, b"<html>a proxy"), 1),
        ("fcm", fcm_error(429, "RESOURCE_EXHAUSTED", "QUOTA_EXCEEDED"), 60),
        ("fcm", fcm_error(429, "RESOURCE_EXHAUSTED", "QUOTA_EXCEEDED", retry_after="20"), 20),
        ("fcm", fcm_error(503, "UNAVAILABLE", "UNAVAILABLE", retry_after="300"), 300),
        ("fcm", fcm_error(500, "INTERNAL", "INTERNAL"), 10),
        ("fcm", fcm_error(401, "UNAUTHENTICATED", "THIRD_PARTY_AUTH_ERROR"), 10),
        ("webpush", error(429, retry_after="120"), 120),
        ("webpush", error(429, retry_after="9" * 400), 3_600),
        ("webpush", error(503, retry_after="soon"), 1),
        ("webpush", "date", 600),
    ],
)
@in_world
async def test_a_retry_waits_as_the_provider_asks(world: World, name: str, fault, least_s: int) -> None:
    mock, token = world.mocks.all[name], world.add(name)
    world.say()
    await world.start()
    await world.settle()
    mock.faults.append(
        error(503, retry_after=formatdate(time.time() + 601, usegmt=True)) if fault == "date" else fault
    )
    world.say()
    await world.settle()
    await world.settle(after_s=least_s - 0.01)
    assert len(mock.delivered[token]) == 1
    await world.settle(after_s=least_s / 10 + 2)
    assert len(mock.delivered[token]) == 2


@PROVIDERS
@in_world
async def test_a_closed_connection_is_replaced_at_once(world: World, name: str) -> None:
    mock, token = world.mocks.all[name], world.add(name)
    await world.start()
    for faults in ([], ["goaway"], ["break"], []):
        mock.faults += faults
        world.say()
        await world.settle()
    assert (len(mock.delivered[token]), world.delays_s) == (4, [])
    assert len({each.connection for each in mock.requests}) == 3


@in_world
async def test_an_untrusted_or_silent_server_gets_a_retry(world: World) -> None:
    world.add("apns"), world.say()
    (other := world.mocks.directory / "other").mkdir()
    trusted = world.mocks.directory / "tls" / "mock" / "ca.pem"
    Mocks(other, world.monkeypatch)
    await world.start()
    await world.settle()
    assert "certificate" in world.reasons()[0]
    assert world.mocks.apns.requests == []
    await kill(world.running)
    world.monkeypatch.setenv("SSL_CERT_FILE", str(trusted))
    world.monkeypatch.setattr(https, "TIMEOUT_S", 0.05)
    world.mocks.apns.is_responding.clear()
    await world.start()
    await world.settle(after_s=3)
    assert (world.counts(), len(world.delays_s)) == ({"apns failed": 1}, 2)


@PROVIDERS
@in_world
async def test_a_proxys_404_deletes_no_token(world: World, name: str) -> None:
    async def refuse(reader, writer) -> None:
        tunnels.append(await reader.readuntil(b"\r\n\r\n"))
        writer.write(b"HTTP/1.1 404 Not Found\r\nContent-Length: 0\r\n\r\n")
        writer.close()

    tunnels, token = [], world.add(name)
    proxy = await world.stack.enter_async_context(await asyncio.start_server(refuse, "127.0.0.1", 0))
    world.monkeypatch.setenv(
        "HTTPS_PROXY", f"http://me:hunter2@127.0.0.1:{proxy.sockets[0].getsockname()[1]}"
    )
    world.say()
    await world.start()
    await world.settle()
    assert tunnels[0].startswith(b"CONNECT 127.0.0.1:")
    assert (world.counts(), world.row().token.token) == ({f"{name} failed": 1}, token)
    assert "hunter2" not in str(world.logs)


@in_world
async def test_provider_tokens_are_shared_and_renewed_in_time(world: World) -> None:
    for name in ("apns", "fcm", "webpush"):
        for device in range(2):
            world.add(name, device_id=f"{name}{device}")
    await world.start()
    for _ in range(30):
        world.say()
        await world.settle()
        world.pass_time(9 * 60_000)
    assert world.counts() == {"apns sent": 60, "fcm sent": 60, "webpush sent": 60}
    assert len(world.mocks.apns.requests) == 60
    assert len(world.mocks.fcm.requests) == 60 + len(world.mocks.fcm.access_tokens) <= 66
    assert len({each.headers["authorization"] for each in world.mocks.webpush.requests}) <= 2
    world.say()
    await world.settle(after_s=0)
    world.pass_time(2 * 86_400_000)
    world.say()
    await world.settle()
    assert world.reasons() == []


@in_world
async def test_an_expired_provider_token_is_replaced_but_not_in_a_loop(world: World) -> None:
    apns, fcm = world.mocks.apns, world.mocks.fcm
    for device in range(6):
        world.add("apns" if device % 2 else "fcm", device_id=f"phone{device}")
    world.say()
    await world.start()
    await world.settle()
    world.pass_time(30 * 60_000)
    apns.skew_s = 31 * 60
    fcm.access_tokens.clear()
    world.say()
    await world.settle()
    assert (world.counts(), len(fcm.access_tokens)) == ({"apns sent": 6, "fcm sent": 6}, 1)
    apns.skew_s = 2 * 3_600
    world.say()
    await world.settle()
    assert world.reasons() == ["HTTP 403 ExpiredProviderToken"] * 3
    assert len({each.headers["authorization"] for each in apns.requests}) == 2


@pytest.mark.parametrize(("dead", "alive"), [("apns", "fcm"), ("webpush", "other")])
@in_world
async def test_a_provider_that_hangs_delays_no_other(world: World, dead: str, alive: str) -> None:
    for name, value in {"BATCH": 2, "IN_FLIGHT": 4, "STALL_S": 0.01}.items():
        world.monkeypatch.setattr(worker, name, value)
    hanging, responding = world.mocks.all[dead], world.mocks.all[alive]
    hanging.is_responding.clear()
    waiting = world.crowd(dead, 20)
    world.pass_time(1)
    others = world.crowd(alive, 3)
    await world.start()
    await until(lambda: responding.delivered.keys() == set(others) and world.acknowledged == 19)
    assert len(hanging.requests) <= 4
    world.monkeypatch.setattr(worker, "STALL_S", PATIENCE_S)
    hanging.is_responding.set()
    await world.settle(after_s=3)
    assert hanging.delivered.keys() == set(waiting)


@pytest.mark.parametrize(("latency_s", "is_waited_for"), [(0.1, True), (5, False)])
def test_a_steady_but_slow_provider_does_not_hold_up_the_feed(latency_s: float, is_waited_for: bool) -> None:
    server = worker._Server()
    for _ in range(worker.IN_FLIGHT + 1):
        server.begin(0)
    server.end(worker.Result.SENT, 10 - latency_s, 10)
    assert (server.is_busy(10), server.is_failing(10)) == (is_waited_for, not is_waited_for)


@in_world
async def test_a_backlog_waits_in_the_feed_for_a_busy_provider(world: World) -> None:
    for name, value in {"BATCH": 2, "IN_FLIGHT": 4, "STALL_S": PATIENCE_S}.items():
        world.monkeypatch.setattr(worker, name, value)
    world.mocks.webpush.is_responding.clear()
    world.crowd("webpush", 20)
    await world.start()
    await until(lambda: len(world.mocks.webpush.requests) >= 4)
    assert world.leased == 4
    world.mocks.webpush.is_responding.set()
    await world.settle()
    assert world.counts() == {"webpush sent": 20}


@in_world
async def test_a_long_outage_gets_few_requests_and_loses_nothing(world: World) -> None:
    for name, value in {"FAILURES_MAX": 5, "ATTEMPTS_MANY": 3}.items():
        world.monkeypatch.setattr(worker, name, value)
    web = world.mocks.webpush
    web.outage, waiting, iphone = error(503), world.crowd("webpush", 10), world.add("apns")
    await world.start()
    await world.settle()
    for _ in range(15):
        world.pass_time(2 * 3_600_000)
        world.say()
        await world.settle()
    assert len(world.mocks.apns.delivered[iphone]) == 15
    assert len(web.requests) == 10 + 15
    assert max(world.delays_s) <= 15
    web.outage = None
    for _ in range(2):
        await world.settle(after_s=901)
    assert web.delivered.keys() == set(waiting)


@pytest.mark.parametrize("name", ["fcm", "webpush"])
@in_world
async def test_a_device_is_notified_within_a_minute_after_an_outage(world: World, name: str) -> None:
    mock, token = world.mocks.all[name], world.add(name)
    mock.outage = error(503)
    world.say()
    await world.start()
    for _ in range(12):
        await world.settle(after_s=901)
    mock.outage = None
    await world.settle(after_s=61)
    assert len(mock.delivered[token]) == 1


@in_world
async def test_lasting_errors_of_apns_delay_an_alert_for_at_most_15_s(world: World) -> None:
    apns, token = world.mocks.apns, world.add("apns")
    apns.outage = error(503, "ServiceUnavailable")
    world.say()
    await world.start()
    for _ in range(10):
        await world.settle(after_s=61)
    apns.outage = None
    await world.settle(after_s=15)
    assert len(apns.delivered[token]) == 1


@in_world
async def test_the_retries_of_a_large_backlog_leave_space_for_other_providers(world: World) -> None:
    world.monkeypatch.setattr(worker, "RETRIES_PER_S", 0.01)
    world.mocks.webpush.outage = error(503)
    world.crowd("webpush", 11)
    await world.start()
    await world.settle()
    assert world.delays_s == pytest.approx([*range(100, 901, 100), 900, 900])


@in_world
async def test_subscriptions_of_an_old_key_delay_no_new_message(world: World) -> None:
    world.monkeypatch.setattr(worker, "FAILURES_MAX", 3)
    web, old_key = world.mocks.webpush, mocks.point(ec.generate_private_key(mocks.P256))
    for number in range(3):
        world.add("webpush", f"user{number}", token=web.register(old_key)), world.say(f"user{number}")
    await world.start()
    await world.settle()
    web.is_responding.clear()
    world.pass_time(3_000)
    await until(lambda: world.leased == 6)
    token, _ = world.add("webpush"), world.say()
    await until(lambda: world.leased == 7)
    web.is_responding.set()
    await world.settle()
    assert len(web.delivered[token]) == 1


@pytest.mark.parametrize(("interval_s", "attempts"), [(4 * 3_600, 6), (2 * 86_400, 3)])
@in_world
async def test_an_unknown_provider_is_retried_for_a_day_and_many_times(
    world: World, interval_s: int, attempts: int
) -> None:
    world.monkeypatch.setattr(worker, "ATTEMPTS_MANY", 3)
    world.add("from-a-device", token="t"), world.say()
    await world.start()
    for _ in range(attempts):
        await world.settle(after_s=interval_s + 1)
    assert world.counts() == {" misconfigured": attempts}
    assert world.reasons()[0] == "the token's provider 'from-a-device' is not configured"
    assert (world.row().token.token, world.row().last_dropped) == ("t", True)


@in_world
async def test_an_unexpected_error_affects_one_entry_and_quotes_no_token(world: World) -> None:
    async def fail(token, _):
        raise RuntimeError(token)

    world.add("apns"), world.add("fcm", device_id="tablet"), world.say()
    await world.start()
    world.monkeypatch.setattr(world.providers["apns"], "send", fail)
    await world.settle()
    assert world.counts() == {"apns misconfigured": 1, "fcm sent": 1}


@in_world
async def test_the_worker_outlasts_an_unavailable_cluster(world: World) -> None:
    world.add("apns"), world.say()
    world.mocks.apns.is_responding.clear()
    await world.start()
    await until(lambda: world.mocks.apns.requests)
    assert world.worker.meters.is_ready
    world.failing_calls = 10**9
    world.mocks.apns.is_responding.set()
    await until(lambda: any("cannot acknowledge" in each["event"] for each in world.logs))
    await until(lambda: not world.worker.meters.is_ready)
    world.failing_calls = world.leased = 0
    await world.settle(after_s=31)
    assert (world.row().create_ms, world.worker.meters.is_ready) == (0, True)


@pytest.mark.parametrize("responds", [True, False])
@in_world
async def test_a_stop_leaves_no_entry_leased(world: World, responds: bool) -> None:
    apns = world.mocks.apns
    apns.is_responding.clear()
    world.add("apns"), world.say()
    await world.start()
    await until(lambda: apns.requests)
    if not responds:
        world.monkeypatch.setattr(worker, "STOP_S", 0)
    world.stop.set()
    await until(lambda: not world.worker.meters.is_ready)
    if responds:
        apns.is_responding.set()
    await asyncio.wait_for(world.running, PATIENCE_S)
    assert world.row().last_outcome == (
        push_pb2.PUSH_OUTCOME_SENT if responds else push_pb2.PUSH_OUTCOME_RETRY
    )

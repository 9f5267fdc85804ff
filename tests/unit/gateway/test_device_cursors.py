"""What keeps a connected device current without a complete Synchronize, at an in-process gateway."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Awaitable, Callable
from functools import wraps
from typing import Any

import pytest

from kvraft.node.cells.reaction_events import ReactionEvents
from tests.unit.gateway.test_device_connections import Phone, Phones, phones
from tests.unit.gateway.test_overload import Exchange, body
from tests.unit.proxy.test_batch_calls import until

RELEASED = {"ephemeralReadReceipts": True}
HELLO = RELEASED | {"receiptMarkers": True, "advanceCursor": True}
OWN = {"userId": "ann", "deviceId": "phone", "peerId": "bob"}
MINE = {"messageId": "mine", "senderId": "ann", "deviceId": "phone", "userId": "bob"}


def sending(message_id: str, **fields: Any) -> dict[str, Any]:
    message = {"messageId": message_id, "contentType": "CONTENT_TYPE_TEXT", "requestReceipt": True, **fields}
    return {"message": message, "keepHistory": True}


class App:
    def __init__(self, phone: Phone) -> None:
        self.phone, self.cursor, self._last_id, self._taken = phone, "", 0, 0

    def start(self, method: str, request: dict[str, Any]) -> None:
        self._last_id += 1
        self.phone.frame(calls=[{"id": self._last_id, "method": method, "request": request}])

    async def call(self, method: str, request: dict[str, Any]) -> Any:
        self.start(method, request)
        await until(lambda: len(self.phone.results) == self._last_id)
        result = self.phone.results[-1]
        return result["error"]["reason"] if "error" in result else result["response"]

    async def send(self, message_id: str, **fields: Any) -> str:
        return (await self.call("SendMessage", sending(message_id, **fields)))["header"]["revision"]

    def periodic(self) -> dict[str, Any]:
        return {"userId": "ann", "cursor": self.cursor, "periodic": True, "watchingDeviceId": "phone"}

    async def synchronize(self, **fields: Any) -> Any:
        response = await self.call("Synchronize", self.periodic() | fields)
        self.cursor = response["cursor"]
        return response

    async def deliveries(self) -> list[Any]:
        """Returns the new ones, without `deferrable` events. Two calls give them time to arrive."""
        for _ in range(2):
            await self.call("GetUnreadTotal", {"userId": "ann"})
        found = [each for frame in self.phone.frames for each in frame.get("deliveries", ())]
        new, self._taken = found[self._taken :], len(found)
        return [
            each
            for each in new
            if not each["message"].get("event", {}).get("synchronize", {}).get("deferrable")
        ]

    async def events(self) -> list[str]:
        return [kind for each in await self.deliveries() for kind in each["message"].get("event", ())]

    async def acknowledge(self) -> None:
        self.phone.frame(acknowledgeThroughSeq=max(int(each["seq"]) for each in await self.deliveries()))


class Site:
    def __init__(self, connected: Phones) -> None:
        self.connected = connected

    async def app(self, user_id: str = "ann", device_id: str = "phone", **hello: Any) -> App:
        return App(await self.connected.connect(device_id, userId=user_id, **hello))

    async def pair(self, **hello: Any) -> tuple[App, App]:
        ann, bob = await self.app(**hello or HELLO), await self.app("bob")
        await ann.call("CreateGroup", {"group": {"groupId": "g"}, "ownerId": "ann", "memberIds": ["bob"]})
        await ann.deliveries()
        await ann.synchronize(periodic=False)
        return ann, bob

    async def connect_call(self, service: str, method: str, request: dict[str, Any]) -> Any:
        """Calls over HTTP, as the button of a notification does."""
        line, headers = f"POST /kvraft.v1.{service}Service/{method}", {"content-type": "application/json"}
        exchange = Exchange(self.connected.gateway, line, headers, body(json.dumps(request).encode()))
        await exchange.task
        assert exchange.sent[0]["status"] == 200, exchange.sent
        return json.loads(b"".join(each["body"] for each in exchange.sent[1:]))


def story(test: Callable[..., Awaitable[None]]) -> Callable[..., None]:
    @wraps(test)
    def run(site: None, **arguments: Any) -> None:
        async def play() -> None:
            async with phones() as connected:
                await test(Site(connected), **arguments)

        asyncio.run(play())

    return run


@pytest.fixture
def site() -> None:
    """Stands for the argument that `story` supplies."""


def writes(revision: str, number: int) -> list[tuple[str, str, dict[str, Any]]]:
    named = {"senderId": "ann", "senderDeviceId": "phone"}
    settings = {"settings": {"muteUntil": f"204{number}-01-01T00:00:00Z"}}
    return [
        ("History", "MarkRead", OWN | {"throughRevision": revision}),
        ("History", "SetReaction", OWN | {"revision": revision, "value": "Kw=="}),
        ("Message", "SendMessage", sending(f"mine{number}", userId="bob", **named)),
        ("Message", "SendMessage", sending(f"ours{number}", groupId="g", **named)),
        ("Message", "EditMessage", MINE | {"messageId": f"mine{number}", "payload": "Kw=="}),
        ("Message", "DeleteMessage", MINE | {"messageId": f"mine{number}"}),
        ("History", "UpdateConversationSettings", OWN | settings),
        ("History", "ClearConversation", OWN),
    ]


@pytest.mark.parametrize("hello", [RELEASED, HELLO], ids=["released", "current"])
@story
async def test_only_a_write_past_the_connection_makes_its_device_synchronize(site: Site, hello: dict) -> None:
    ann, bob = await site.pair(**hello)
    for _, method, request in writes(await bob.send("a", userId="ann"), 1):
        assert "header" in await ann.call(method, request)
        assert await ann.events() == [], method
    for service, method, request in writes(await bob.send("b", userId="ann"), 2):
        await site.connect_call(service, method, request)
        assert await ann.events() == ["synchronize"], method


@pytest.mark.parametrize("kind", ["unchanged marker", "unchanged settings", "refused send"])
@story
async def test_a_write_without_effect_hides_no_later_one_over_http(site: Site, kind: str) -> None:
    ann, bob = await site.pair()
    await bob.send("a", userId="ann")
    read_all = OWN | {"throughRevision": str(2**62)}
    unmute = OWN | {"settings": {}, "updateMask": "muteUntil"}
    send = writes("", 1)[2]
    idle, later = {
        "unchanged marker": (("MarkRead", read_all), ("History", "MarkRead", read_all)),
        "unchanged settings": (("UpdateConversationSettings", unmute), writes("", 1)[6]),
        "refused send": (("SendMessage", sending("mine1", userId="nobody")), send),
    }[kind]
    for _ in range(2):
        await ann.call(*idle)
    await bob.send("b", userId="ann")
    assert await ann.events() == []
    await site.connect_call(*later)
    assert await ann.events() == ["synchronize"]


@story
async def test_a_device_without_ephemeral_events_gets_none_for_its_writes(site: Site) -> None:
    ann, bob = await site.pair(ephemeralReadReceipts=False)
    await site.connect_call(*writes(await bob.send("a", userId="ann"), 1)[0])
    assert await ann.events() == []


@pytest.mark.parametrize("to", [{"userId": "bob"}, {"groupId": "g"}], ids=str)
@story
async def test_a_receipt_is_an_event_and_a_marker(site: Site, to: dict[str, str]) -> None:
    ann, bob = await site.pair()
    revision = await ann.send("a", **to)
    await bob.acknowledge()
    while not (deliveries := await ann.deliveries()):
        pass
    ((seq, message),) = [(each["seq"], each["message"]) for each in deliveries]
    assert (seq, message["event"]) == ("0", {"delivered": {"throughRevision": revision}})
    assert message.items() >= {"senderId": "ann", **to}.items()
    (change,) = (await ann.synchronize(periodic=False))["changes"]
    assert change["conversation"]["deliveredRevision"] == revision


@story
async def test_an_own_read_event_is_ephemeral_and_has_the_count(site: Site) -> None:
    (ann, bob), laptop = await site.pair(), await site.app("ann", "laptop")
    revision = await bob.send("a", userId="ann")
    await bob.send("b", userId="ann")
    await laptop.call("MarkRead", OWN | {"deviceId": "laptop", "throughRevision": revision})
    event = (await ann.deliveries())[-1]
    assert (event["seq"], event["unread"]) == ("0", {"count": "1", "readRevision": revision})


@story
async def test_a_periodic_call_only_advances_the_cursor(site: Site) -> None:
    ann, bob = await site.pair()
    for text in "ab":
        await bob.send(text, userId="ann")
        await ann.send(text, groupId="g")
        await ann.deliveries()
        response = await ann.synchronize()
        assert (response["advanced"], response["watching"], response["changes"]) == (True, True, [])
    await bob.send("c", userId="ann")
    (change,) = (await ann.synchronize(periodic=False))["changes"]
    assert [each["message"]["messageId"] for each in change["entries"]] == ["c"]


@story
async def test_a_call_over_http_is_complete_because_it_can_overtake_deliveries(site: Site) -> None:
    ann, bob = await site.pair()
    ann.phone.is_reading.clear()
    await bob.send("a", userId="ann")
    response = await site.connect_call("History", "Synchronize", ann.periodic())
    ann.phone.is_reading.set()
    assert not response.get("advanced")
    assert [each["message"]["messageId"] for each in response["changes"][0]["entries"]] == ["a"]


@pytest.mark.parametrize("cause", ["no option", "connection", "window", "purge", "watch", "own write"])
@story
async def test_a_periodic_call_is_complete_after_a_gap(site: Site, cause: str) -> None:
    hello = (
        RELEASED
        if cause == "no option"
        else HELLO | {"windowMessages": 1 if cause in ("window", "purge") else 9}
    )
    ann, bob = await site.pair(**hello)
    cursor = ann.cursor
    revision = await bob.send("a", userId="ann")
    await bob.send("b", userId="ann")
    if cause == "connection":
        ann = await site.app(**hello)
        await ann.synchronize()  # its response is lost
    elif cause == "purge":
        await bob.call("PurgeQueue", {"userId": "ann", "deviceId": "phone"})
        await bob.send("c", userId="ann")
    elif cause == "watch":
        await bob.call("UpdateGroup", {"group": {"groupId": "g", "title": "New"}, "updateMask": "title"})
    elif cause == "own write":
        await site.connect_call(*writes(revision, 1)[0])
    await ann.deliveries()
    response = await ann.synchronize(cursor=cursor)
    assert not response["advanced"]
    assert [each["message"]["messageId"] for each in response["changes"][0]["entries"]][:2] == ["a", "b"]


@story
async def test_a_cursor_does_not_pass_a_message_that_has_displaced_another(site: Site) -> None:
    ann, bob = await site.pair()
    group = {"groupId": "g", "historyRetention": {"maxMessages": 1}}
    await ann.call("UpdateGroup", {"group": group, "updateMask": "historyRetention"})
    revision = await bob.send("a", groupId="g")
    await ann.deliveries()
    await ann.synchronize(periodic=False)
    await bob.send("b", groupId="g")
    await ann.deliveries()
    (change,) = (await ann.synchronize())["changes"]
    assert change["removedThroughRevision"] == revision


@story
async def test_a_late_reaction_is_found_behind_an_advanced_cursor(
    site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    ann, bob = await site.pair()
    revision = await ann.send("a", groupId="g")
    monkeypatch.setattr(ReactionEvents, "publish", lambda *_: None)
    await bob.call("SetReaction", {"userId": "bob", "groupId": "g", "revision": revision, "value": "Kw=="})
    for _ in range(2):
        assert (await ann.synchronize())["advanced"]
    (change,) = (await ann.synchronize(periodic=False, reactions=True))["changes"]
    assert [each["reactions"]["total"] for each in change["updatedEntries"]] == [1]


@story
async def test_an_event_that_the_gateway_drops_is_reported_before_an_advanced_cursor(site: Site) -> None:
    (ann, bob), gateway = await site.pair(), site.connected.gateway
    request = sending("a", userId="bob") | {"copyToSender": True}
    revision = (await ann.call("SendMessage", request))["header"]["revision"]
    await Exchange(gateway, "PUT /v1/keys/k", {}, body(bytes(600_000))).response()
    ann.phone.is_reading.clear()
    with pytest.MonkeyPatch.context() as patch:  # the call is slow to reach the node
        stalled = []
        patch.setattr(
            "kvraft.gateway.multiplexing.cell_stream.CellStream.submit", lambda *each: stalled.append(each)
        )
        ann.start("Synchronize", ann.periodic())
        await until(lambda: stalled)
    ann.start("Get", {"key": "aw=="})
    await until(lambda: gateway._meters.ended["Get", "OK"])
    await bob.call("MarkRead", {"userId": "bob", "peerId": "ann", "throughRevision": revision})
    await bob.deliveries()
    calls = gateway._meters.ended["Synchronize", "OK"]
    stalled[0][0].submit(stalled[0][1])
    await until(lambda: gateway._meters.ended["Synchronize", "OK"] > calls)
    ann.phone.is_reading.set()
    await until(lambda: "cursor" in ann.phone.results[-1].get("response", ()))
    assert ann.phone.results[-1]["response"]["advanced"]
    at = max(at for at, frame in enumerate(ann.phone.frames) if "results" in frame)
    events = [
        each["message"]["event"]
        for frame in ann.phone.frames[: at + 1]
        for each in frame.get("deliveries", ())
    ]
    assert list(events[-1]) == ["synchronize"]
    assert len(events) == 2  # the first is for the new group


@pytest.mark.parametrize(
    "hello", [{"receiptMarkers": True}, {"advanceCursor": True}, RELEASED | {"receiptTimes": True}], ids=str
)
@story
async def test_an_option_without_the_one_that_it_needs_is_refused(site: Site, hello: dict) -> None:
    assert (await site.app(**hello)).phone.frames[0]["close"]["reason"] == "INVALID_ARGUMENT"


@story
async def test_the_new_fields_of_a_send_are_checked(site: Site) -> None:
    ann, _ = await site.pair()
    forged = sending("a", userId="bob", lastReceiptTime="2030-01-01T00:00:00Z")
    for request in (forged, sending("a", userId="bob") | {"firstReceiptOnly": True}):
        assert await ann.call("SendMessage", request) == "INVALID_ARGUMENT"

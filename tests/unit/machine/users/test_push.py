"""Push tokens and alerts on one cell. `tests/sim/test_cell_push.py` covers several."""

from __future__ import annotations

from typing import Any

import pytest

from kvraft.machine.users.check import StateCheck
from kvraft.machine.users.push import old_tokens
from kvraft.machine.users.queues import push_feed, queues
from kvraft.v1 import admin_pb2, contact_pb2, history_pb2, message_pb2, push_pb2, session_pb2, user_data_pb2
from tests.unit.machine.users.message_store import MessageStore
from tests.unit.machine.users.test_gateway_leases import connect

INVALID, VOIP = push_pb2.PUSH_OUTCOME_TOKEN_INVALID, push_pb2.PUSH_TOKEN_KIND_VOIP
TOKEN = "740f4707be"


class Phones(MessageStore):
    """Bob's phone is offline, and he reads on his laptop."""

    def __init__(self, level: int = 3) -> None:
        super().__init__(("ada", "phone"), ("bob", "phone"), ("bob", "laptop"))
        self.level, self.now_ms = level, self.now_ms + 1
        self.register("cy", "phone")
        self.create_group("ada", "bob", "cy")
        self.set_token("bob")

    def set_token(self, user_id: str, token: str = TOKEN, provider: str = "apns", **fields: Any) -> None:
        fields = {"device_id": "phone", "token": {"provider": provider, "token": token}} | fields
        assert self.do(
            "set_push_token", push_pb2.SetPushTokenRequest(user_id=user_id, **fields)
        ).IsInitialized()

    def say(self, message_id: str, sender_id: str = "ada", **fields: Any) -> int:
        self.send(message_id, sender_id=sender_id, **{"keep_history": True} | fields)
        return self.machine.revision

    def read(self, through: int, **conversation: str) -> None:
        fields = {"user_id": "bob", "device_id": "laptop", "through_revision": through, **conversation}
        self.do("mark_read", history_pb2.MarkReadRequest(**fields))

    def mute(self, seconds: int, **conversation: str) -> None:
        request = message_pb2.UpdateConversationSettingsRequest(
            user_id="bob", update_mask={"paths": ["mute_until"]}, **conversation
        )
        if seconds:
            request.settings.mute_until.FromMilliseconds(self.now_ms + seconds * 1_000)
        self.do("update_conversation_settings", request)

    def lease(self) -> list[push_pb2.PushEntry]:
        entries = list(self.do("lease_push_entries", push_pb2.LeasePushEntriesRequest()).entries)
        check = StateCheck(self.state)
        while check.step(1_000):
            pass
        assert not check.findings
        return entries

    def report(self, entry: push_pb2.PushEntry, outcome: int = 0, **fields: Any) -> None:
        fields |= {"user_id": entry.user_id, "device_id": entry.device_id, "outcome": outcome}
        results = [{"lease_revision": entry.lease_revision, **fields}]
        request = push_pb2.AcknowledgePushEntriesRequest(results=results)
        assert self.do("acknowledge_push_entries", request).acknowledged == 1

    def notify(self) -> tuple[str, int]:
        """Returns the message that Bob's phone announces, and its badge count."""
        (entry,) = self.lease()
        self.report(entry)
        return entry.alert.message_id, entry.unread_count

    def holders(self) -> list[tuple[str, str]]:
        users = ("ada", "bob", "cy")
        return [(each, device) for each in users for device, _ in push_feed.of_user(self.state, each)]


def test_the_last_registration_of_a_token_wins() -> None:
    store = Phones()
    store.say("waiting")
    store.set_token("cy")
    store.say("later")
    assert (store.holders(), store.lease()) == ([("cy", "phone")], [])
    store.set_token("bob", device_id="laptop")
    store.set_token("ada", provider="fcm")
    assert store.holders() == [("ada", "phone"), ("bob", "laptop")]


def test_an_erasure_leaves_nothing_of_a_token() -> None:
    store = Phones()
    store.set_token("bob", "voip", kind=VOIP)
    store.set_token("cy")
    for user_id in ("bob", "cy"):
        store.do("erase_user", admin_pb2.EraseUserRequest(user_id=user_id))
    assert not [key for key in store.rows() if key[0] == 4 and key[3] == 6]
    assert not any(TOKEN.encode() in key + row for key, row in store.rows().items())


@pytest.mark.parametrize("users_at_once", [1, 64])
def test_a_token_from_level_2_is_taken_over(users_at_once: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(old_tokens, "USERS_AT_ONCE", users_at_once)
    store = Phones(level=2)
    store.say("waiting")
    store.level = 3
    store.set_token("ada")
    assert (store.lease(), store.holders()) == ([], [("ada", "phone")])


def test_of_two_holders_from_level_2_the_later_device_stays() -> None:
    store = Phones(level=2)
    store.set_token("cy")
    store.say("to all", group_id="g")
    assert len(store.holders()) == 2
    store.level = 3
    assert [each.user_id for each in store.lease()] == ["cy"]


def test_reregistered_push_token_survives_a_stale_rejection() -> None:
    store = Phones()
    store.say("m")
    (stale,) = store.lease()
    store.set_token("bob")
    store.report(stale, INVALID)
    (entry,) = store.lease()
    assert (entry.token.token, entry.alert.message_id) == (TOKEN, "m")
    store.report(entry, INVALID)
    store.say("unnoticed")
    assert (store.holders(), store.lease()) == ([], [])


def test_the_two_tokens_of_a_device_are_rejected_separately() -> None:
    store = Phones()
    store.set_token("bob", "calls", kind=VOIP)
    store.say("m")
    (entry,) = store.lease()
    assert (entry.token.token, entry.voip_token.token) == (TOKEN, "calls")
    store.report(entry, INVALID, token_kind=VOIP)
    (entry,) = store.lease()
    assert (entry.token.token, entry.HasField("voip_token"), entry.alert.message_id) == (TOKEN, False, "m")
    store.set_token("bob", "new", kind=VOIP)
    store.report(entry, INVALID)
    (entry,) = store.lease()
    assert (entry.HasField("token"), entry.voip_token.token) == (False, "new")
    assert store.do(
        "delete_push_token", push_pb2.DeletePushTokenRequest(user_id="bob", device_id="phone")
    ).deleted
    assert (store.holders(), store.lease()) == ([], [])


@pytest.mark.parametrize("group", [{}, {"group_id": "g"}], ids=["direct", "group"])
@pytest.mark.parametrize("how", ["read", "answered", "muted", "deleted", "expired"])
def test_a_message_without_an_alert_does_not_hide_an_earlier_one(how: str, group: dict[str, str]) -> None:
    store, conversation = Phones(), group or {"peer_id": "ada"}
    earlier = store.say("earlier", "cy")
    revision = store.say("later", **group, **{"ttl": {"seconds": 1}} if how == "expired" else {})
    match how:
        case "read":
            store.read(revision, **conversation)
        case "answered":
            store.say("answer", "bob", sender_device_id="laptop", **group or {"user_id": "ada"})
        case "muted":
            store.mute(60, **conversation)
        case "deleted":
            request = message_pb2.DeleteMessageRequest(
                message_id="later", sender_id="ada", **group or {"user_id": "bob"}
            )
            store.do("delete_message", request)
        case "expired":
            store.now_ms += 1_000
    (entry,) = store.lease()
    assert (entry.alert.sender_id, entry.alert.message_id, entry.alert.revision) == ("cy", "earlier", earlier)
    assert entry.unread_count == (2 if how in ("muted", "expired") else 1)


def test_a_busy_muted_group_does_not_hide_a_friend() -> None:
    store = Phones()
    store.mute(60, group_id="g")
    store.say("friend", "cy")
    for number in range(120):
        store.say(f"chatter {number}", group_id="g")
    assert store.notify() == ("friend", 121)
    store.now_ms += 60_000
    store.say("audible", group_id="g")
    assert store.notify() == ("audible", 122)


def test_a_muted_contact_is_unmuted_with_the_conversation() -> None:
    store = Phones()
    contact = {"contact_id": "ada", "mute_until": {"seconds": 1 << 32}}
    store.do("update_contact", contact_pb2.UpdateContactRequest(user_id="bob", update={"contact": contact}))
    store.say("quiet")
    assert store.notify() == ("", 1)
    store.mute(0, peer_id="ada")
    store.say("loud")
    assert store.notify() == ("loud", 2)


def test_a_scheduled_message_alerts_although_later_ones_are_read() -> None:
    store = Phones()
    store.send("reminder", deliver_time={"seconds": store.now_ms // 1_000 + 60})
    store.read(store.say("hello"), peer_id="ada")
    assert store.notify() == ("", 0)
    store.pass_time(61_000)
    assert store.notify() == ("reminder", 0)


def test_a_message_that_a_full_queue_missed_alerts_once(monkeypatch: pytest.MonkeyPatch) -> None:
    store = Phones()
    monkeypatch.setattr(queues, "MESSAGES_MAX", 1)
    store.say("fits", "cy")
    assert store.notify() == ("fits", 1)
    store.say("missed")
    assert store.notify() == ("missed", 2)
    store.do(
        "edit_message", message_pb2.EditMessageRequest(message_id="missed", sender_id="ada", user_id="bob")
    )
    assert store.notify() == ("", 2)
    store.read(store.say("seen"), peer_id="ada")
    assert store.notify() == ("", 1)


@pytest.mark.parametrize("is_queued", [True, False])
@pytest.mark.parametrize(("groups", "announced"), [(False, "group"), (True, "earlier")])
def test_a_sender_who_has_been_blocked_since_causes_no_alert(
    monkeypatch: pytest.MonkeyPatch, groups: bool, announced: str, is_queued: bool
) -> None:
    phones = Phones()
    phones.say("earlier", "cy")
    if not is_queued:
        monkeypatch.setattr(queues, "MESSAGES_MAX", 1)
    phones.say("group", group_id="g")
    phones.say("direct")
    phones.block("bob", "ada", groups=groups)
    monkeypatch.undo()
    assert phones.notify()[0] == announced


def connect_bob(store: Phones, **fields: Any) -> int:
    return connect(store, "bob", **fields).epoch


def set_unreachable(store: Phones, epoch: int, is_unreachable: bool) -> None:
    fields = {"user_id": "bob", "device_id": "phone", "epoch": epoch, "is_unreachable": is_unreachable}
    store.do("set_reachability", user_data_pb2.SetReachabilityCommand(**fields))


def test_a_connected_device_is_notified_while_it_is_unreachable() -> None:
    store = Phones(level=4)
    epoch = connect_bob(store)
    store.say("one")
    set_unreachable(store, epoch - 1, True)
    assert store.lease() == []
    set_unreachable(store, epoch, True)
    assert store.notify() == ("one", 1)
    store.say("two")
    assert store.notify() == ("two", 2)
    set_unreachable(store, epoch, False)
    store.say("three")
    assert store.lease() == []


def test_a_device_that_stays_unreachable_is_not_notified_twice() -> None:
    store = Phones(level=4)
    store.say("one")
    assert store.notify() == ("one", 1)
    epoch = connect_bob(store, is_unreachable=True)
    assert store.lease() == []
    store.do("close_session", session_pb2.CloseSessionRequest(user_id="bob", device_id="phone", epoch=epoch))
    assert store.lease() == []
    connect_bob(store, is_unreachable=True)
    connect_bob(store)
    store.say("two")
    assert store.lease() == []


def test_a_token_for_alerts_only_gets_no_silent_entries() -> None:
    store = Phones(level=4)
    token = {"provider": "webpush", "token": TOKEN, "alerts_only": True}
    store.do("set_push_token", push_pb2.SetPushTokenRequest(user_id="bob", device_id="phone", token=token))
    revision = store.say("one")
    assert store.notify() == ("one", 1)
    store.read(revision, peer_id="ada")
    assert (store.lease(), list(push_feed.ready(store.state))) == ([], [])
    store.say("two")
    assert store.notify() == ("two", 1)


def test_dropped_push_entry_does_not_return() -> None:
    store = Phones(level=4)
    store.say("one")
    store.report(*store.lease(), dropped=True)
    assert (store.lease(), push_feed.find(store.state, "bob", "phone").last_dropped) == ([], True)

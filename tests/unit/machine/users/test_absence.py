"""The policy for absent devices. Bob's `web` synchronizes, and the phones are plain queue consumers."""

from __future__ import annotations

import asyncio

import pytest

from kvraft.client import MessageLookup
from kvraft.machine.users import due
from kvraft.machine.users.check import StateCheck
from kvraft.rpc.users.admin import message_lookup
from kvraft.v1 import admin_pb2, user_data_pb2
from tests.unit.machine.users.message_store import DAY_MS, MessageStore, check_laws

WEB = {"user_id": "bob", "device_id": "web"}
WEEK_MS = 7 * DAY_MS
DESTINATIONS = pytest.mark.parametrize("to", [{"user_id": "bob"}, {"group_id": "g"}], ids=["direct", "group"])


class Store(MessageStore):
    def call(self, kind: str, **fields):
        response = self.do(kind, getattr(user_data_pb2.UserDataCommand(**{kind: fields}), kind))
        assert hasattr(response, "DESCRIPTOR"), response
        return response

    def set_period(self, days: int) -> None:
        self.call("update_quotas", absent_after={"seconds": days * 86_400})

    def connect(self, *, synchronizes: bool = True) -> int:
        options = {"lease_id": 5, "may_register": True, "ephemeral_read_receipts": synchronizes}
        return self.call("connect_device", **WEB, **options).session.epoch

    def visit(self, **options: bool) -> None:
        self.call("close_session", **WEB, epoch=self.connect(**options))

    def chat(self, *message_ids: str, **fields) -> None:
        options = {"keep_history": True, "request_receipt": True, "copy_to_sender": "group_id" not in fields}
        for each in message_ids:
            assert self.send(each, **options | fields).queued_devices

    def wait(self, ms: int) -> None:
        self.now_ms += ms
        while due.exists(self.state, self.now_ms, self.level):
            self.pass_time()

    def stay_away(self) -> None:
        self.chat("old1", "old2")
        self.wait(WEEK_MS)

    def receive(self, user_id: str, device_id: str, epoch: int = 0) -> None:
        device = {"user_id": user_id, "device_id": device_id}
        self.call(
            "acknowledge_messages", through_seq=self.queue(**device).next_seq - 1, epoch=epoch, **device
        )

    def held(self, user_id: str = "bob", device_id: str = "web") -> list[str]:
        """Returns the kinds of events, the IDs of messages, and for receipts their IDs after a plus sign."""
        return [
            message.event.WhichOneof("event")
            or "+".join(["", *message.receipt.message_ids])
            or message.message_id
            for _, _, message in self.live(user_id, device_id)
        ]

    def notifications(self) -> list[tuple[str, int]]:
        entries = self.call("lease_push_entries").entries
        for each in entries:
            self.call("acknowledge_push_entries", results=[WEB | {"lease_revision": each.lease_revision}])
        return [(each.alert.message_id, each.unread_count) for each in entries]


@pytest.fixture
def store():
    store = Store()
    store.create_group("ada", "bob")
    store.set_period(7)
    store.visit()
    yield store
    check_laws(store.state)
    check = StateCheck(store.state)
    while check.step(1_000):
        pass
    assert not check.findings


@DESTINATIONS
def test_the_backlog_is_pruned_when_the_period_ends(store, to) -> None:
    store.chat("a", "b", **to)
    store.wait(WEEK_MS - 1)
    assert store.held() == ["a", "b"]
    store.wait(1)
    assert (store.held(), store.held("bob", "phone")) == (["synchronize"], ["a", "b"])


@DESTINATIONS
def test_chat_writes_no_row_of_an_absent_device(store, to) -> None:
    def rows() -> dict[bytes, bytes]:
        return {key: row for key, row in store.rows().items() if b"web" in key}

    store.stay_away()
    before, group = rows(), to if "group_id" in to else None
    store.chat("a", "b", **to)
    store.call("edit_message", message_id="a", sender_id="ada", payload=b"new", **to)
    store.call("delete_message", message_id="b", sender_id="ada", **to)
    store.call("mark_read", user_id="bob", through_revision=1 << 52, **group or {"peer_id": "ada"})
    store.chat("reply", sender_id="bob", **group or {"user_id": "ada"})
    store.receive("ada", "phone")
    assert rows() == before
    assert store.held("bob", "phone")[2:] == ["a", "edited", "deleted", "read", "+reply"]


@DESTINATIONS
@pytest.mark.parametrize("is_backlog", [True, False])
def test_absent_device_keeps_messages_that_history_lacks(store, to, is_backlog) -> None:
    if not is_backlog:
        store.stay_away()
    store.send("plain", **to)
    store.call("edit_message", message_id="plain", sender_id="ada", payload=b"new", **to)
    store.send("gone", **to)
    store.call("delete_message", message_id="gone", sender_id="ada", **to)
    store.send("keys", silent=True, **to)
    store.chat("ciphertext", payload=bytes.fromhex("ff6b7665326501"), **to)
    store.send("replaced", collapse_key="k", **to)
    store.chat("replacing", collapse_key="k", **to)
    store.chat("own", device_payloads=[WEB | {"payload": b"1"}, WEB | {"device_id": "phone"}])
    payloads = [WEB | {"payload": b"1"}, {"user_id": "ada", "device_id": "phone"}]
    store.chat("copy", sender_id="bob", user_id="ada", device_payloads=payloads)
    store.stay_away()
    kept = [each for each in store.held() if each != "synchronize"]
    assert kept == ["plain", "edited", "deleted", "keys", "ciphertext", "replacing", "own", "copy"]


def test_receipts_stay_for_the_devices_own_messages_and_those_without_history(store) -> None:
    for senders in (["web"], ["phone"], ["phone", "web", "phone"]):
        for device_id in senders:
            store.chat("", sender_id="bob", sender_device_id=device_id, user_id="ada")
        store.receive("ada", "phone")
    store.send("plain", sender_id="bob", user_id="ada", request_receipt=True)
    store.receive("ada", "phone")
    store.stay_away()
    assert store.held() == ["+m1", "+m3+m4+m5", "+plain", "synchronize"]


def test_a_device_with_keys_keeps_all_but_older_receipts(store) -> None:
    store.call("upload_prekeys", **WEB, identity_key=b"key")
    store.stay_away()
    for each in "ab":
        store.chat(each, sender_id="bob", user_id="ada")
        store.receive("ada", "phone")
    assert store.held() == ["old1", "old2", "synchronize", "a", "b", "+b"]


@DESTINATIONS
def test_absent_device_still_gets_push_notifications(store, to) -> None:
    store.call("set_push_token", **WEB, token={"provider": "apns", "token": "t"})
    store.chat("a", "b", **to)
    assert store.notifications() == [("b", 2)]
    store.wait(WEEK_MS)
    assert store.notifications() == []
    for count, each in enumerate("cd", 3):
        store.chat(each, **to)
        assert (store.notifications(), store.held()) == ([(each, count)], [each])
    store.chat("e", "typo", **to)
    store.call("delete_message", message_id="typo", sender_id="ada", **to)
    assert store.notifications() == [("e", 5)]
    store.call("delete_message", message_id="e", sender_id="ada", **to)
    assert store.notifications() == [("", 4)]
    where = to if "group_id" in to else {"peer_id": "ada"}
    store.call("mark_read", user_id="bob", through_revision=1 << 52, **where)
    assert store.notifications() == [("", 0)]


def test_a_users_only_device_confirms_the_last_message_of_each_conversation(store) -> None:
    store.remove_device("bob", "phone")
    store.stay_away()
    store.chat("a", "b")
    store.chat("c", "d", group_id="g")
    assert store.held("ada", "phone") == []
    store.receive(**WEB, epoch=store.connect())
    assert store.held("ada", "phone") == ["+b+d"]


def test_a_long_backlog_is_pruned_in_steps_while_messages_arrive(store, monkeypatch) -> None:
    monkeypatch.setattr(due, "MESSAGES_AT_ONCE_MAX", 10)
    store.remove_device("bob", "phone")
    store.chat(*"abcdefghij")
    store.pass_time(WEEK_MS)
    assert 2 < len(store.held()) < 10
    store.chat("new")
    store.wait(0)
    assert store.held() == ["synchronize", "new"]


@pytest.mark.parametrize("reason", ["off", "level", "connected", "plain", "seen", "pulling"])
def test_queue_is_not_pruned_unless_the_device_counts_as_absent(store, reason) -> None:
    store.chat("first")
    if reason == "off":
        store.set_period(0)
    elif reason == "level":
        store.level = 5
    elif reason == "connected":
        store.connect()
    elif reason == "plain":
        store.visit(synchronizes=False)
    store.chat("a", "b")
    store.wait(DAY_MS)
    if reason == "seen":
        store.visit()
    elif reason == "pulling":
        store.acknowledge(1, **WEB)
    store.wait(WEEK_MS - 1)
    assert store.held()[-2:] == ["a", "b"]
    store.wait(1)
    assert (store.held() == ["synchronize"]) == (reason in ("seen", "pulling"))


@pytest.mark.parametrize("how", ["session", "plain session", "pull"])
def test_a_returning_device_is_asked_to_synchronize_and_gets_later_messages(store, how) -> None:
    store.stay_away()
    store.chat("omitted")
    if how == "pull":  # it may have synchronized before that message
        store.receive(**WEB)
    else:
        store.visit(synchronizes=how == "session")
    store.chat("a", "b")
    store.wait(DAY_MS)
    assert store.held() == ["synchronize", "a", "b"]


def test_a_purged_queue_gets_a_new_event(store) -> None:
    store.stay_away()
    store.purge(**WEB)
    assert store.held() == []
    store.stay_away()
    assert store.held() == ["synchronize"]


def test_a_change_of_the_policy_applies_with_the_next_message(store) -> None:
    store.set_period(0)
    store.stay_away()
    store.set_period(7)
    store.chat("a")
    store.wait(0)
    store.set_period(0)
    store.chat("b")
    assert store.held() == ["synchronize", "b"]


def test_an_absence_survives_a_restore_but_not_an_erasure(store) -> None:
    store.stay_away()
    store.restore()
    store.chat("a")
    assert store.held() == ["synchronize"]
    store.call("erase_user", user_id="bob")
    store.wait(DAY_MS)
    store.register(**WEB)
    store.stay_away()
    assert store.held() == ["old1", "old2"]


@DESTINATIONS
def test_a_lookup_never_reports_an_omitted_message_as_acknowledged(store, to) -> None:
    def look_up(message_id: str) -> tuple[str, bool]:
        request = admin_pb2.LookupMessageRequest(
            sender_id="ada", message_id=message_id, **{"user_id": "bob"} | to
        )
        found = message_lookup.read_destination(request, 0, store.now_ms, store.state)
        response = asyncio.run(
            message_lookup.Lookup(store.state, request, store.now_ms, lambda: asyncio.sleep(0)).explain(
                *found
            )
        )
        web = MessageLookup.of(response).devices[1]
        return web.outcome.value, "absent" in web.description

    store.wait(WEEK_MS - 1)
    store.chat("a", "pruned", **to)
    store.wait(1)
    store.chat("omitted", **to)
    store.send("plain", **to)
    assert look_up("pruned") == look_up("omitted") == ("unknown", True)
    assert look_up("plain") == ("queued", False)
    store.visit()
    store.wait(1)
    store.chat("later", **to)
    store.receive(**WEB)
    assert [look_up("omitted"), look_up("later")] == [("unknown", True), ("acknowledged", False)]

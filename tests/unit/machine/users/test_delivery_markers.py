"""Delivery receipts as stored markers. Ada's `web` has `receipt_markers`, and her phone does not."""

from __future__ import annotations

import pytest

from kvraft.client import Conversation
from kvraft.machine import features
from kvraft.machine.users.core import exports, keys, row_kinds
from kvraft.machine.users.core.rows import find_user, receipt_options
from kvraft.machine.users.history import delivery_markers, history_rows
from kvraft.v1.message_pb2 import Message
from tests.unit.machine.users.history_store import GROUP, HistoryStore
from tests.unit.machine.users.message_store import DAY_MS
from tests.unit.machine.users.test_absence import Store as CallingStore
from tests.unit.machine.users.test_erasure import erase

DESTINATIONS = pytest.mark.parametrize("to", ["bob", GROUP])


class Store(HistoryStore, CallingStore):
    def hello(self, device_id: str = "web", **options: bool) -> None:
        device = {"user_id": "ada", "device_id": device_id}
        options = {"ephemeral_read_receipts": True, "receipt_markers": True} | options
        session = self.call("connect_device", **device, lease_id=5, may_register=True, **options).session
        self.call("close_session", **device, epoch=session.epoch)

    def ask(self, to: str, text: str, **options: object) -> int:
        return self.post("ada", to, text, request_receipt=True, sender_device_id="web", **options)

    def events(self) -> list[tuple[str, str, int]]:
        """Returns the last command's events for Ada that bypass the queue."""
        sent = [(to, Message.FromString(each).event) for to, each in self.machine.touched.receipts if each]
        kinds = [(to, event, event.WhichOneof("event")) for to, event in sent if to[0] == "ada"]
        return [(to[1], kind, getattr(event, kind).through_revision) for to, event, kind in kinds]

    def receipts(self, device_id: str) -> list[str]:
        return [each for each in self.held("ada", device_id) if each.startswith("+")]

    def marker(self, to: str) -> int:
        return self.conversation("ada", to).summary().delivered_revision

    def stamp(self, device_id: str = "phone") -> int:
        """Returns the time on a silent message from one of Bob's devices."""
        self.send(
            sender_id="bob", sender_device_id=device_id, user_id="ada", silent=True, copy_to_sender=True
        )
        assert not any(each.message.HasField("last_receipt_time") for each in self.live("bob", "tablet"))
        return self.live("ada", "web")[-1].message.last_receipt_time.ToMilliseconds()


@pytest.fixture
def store():
    store = Store(("ada", "phone"), ("bob", "phone"), ("bob", "tablet"), ("cy", "phone"))
    store.hello()
    store.create_group("ada", "bob", "cy")
    yield store
    assert store.findings() == []


@DESTINATIONS
def test_the_first_receipt_raises_the_marker_and_a_consumer_gets_all(store: Store, to: str) -> None:
    store.ask(to, "a")
    revision = store.ask(to, "b")
    store.receive("ada", "phone")
    assert store.marker(to) == 0
    store.receive("bob", "phone")
    assert (store.events(), store.marker(to)) == ([("web", "delivered", revision)], revision)
    store.receive("bob", "tablet")
    assert store.events() == store.receipts("web") == []
    assert store.receipts("phone") == ["+a+b"] * (3 if to == GROUP else 2)


def test_the_python_client_has_the_marker(store: Store) -> None:
    revision = store.ask("bob", "a")
    store.receive("bob", "phone")
    assert Conversation.of(store.conversation("ada", "bob").summary()).delivered_revision == revision


def test_one_acknowledgement_raises_the_marker_of_each_conversation(store: Store) -> None:
    revisions = [store.ask(to, to) for to in ("bob", GROUP)]
    store.receive("bob", "phone")
    assert [store.marker("bob"), store.marker(GROUP)] == revisions
    assert store.receipts("phone") == ["+bob+g"]


def test_receipts_that_no_marker_can_hold_are_queued(store: Store) -> None:
    store.send("plain", request_receipt=True)
    store.receive("bob", "phone")
    store.post("ada", "bob", "kept")
    store.send("key", request_receipt=True, silent=True, payload=b"key", client_time={}, reply_to_revision=1)
    store.receive("bob", "phone")
    assert (store.receipts("web"), store.marker("bob")) == (["+plain", "+key"], 0)


def test_the_next_session_decides_again(store: Store) -> None:
    store.hello(receipt_markers=False)
    store.ask("bob", "a")
    store.receive("bob", "phone")
    assert (store.receipts("web"), store.marker("bob")) == (["+a"], 0)


def test_a_lower_level_queues_receipts(store: Store) -> None:
    store.level = features.RECEIPT_MARKERS - 1
    store.ask("bob", "a")
    store.receive("bob", "phone")
    assert (store.receipts("web"), store.marker("bob")) == (["+a"], 0)


@pytest.mark.parametrize("options", [{}, {"first_receipt_only": True}], ids=str)
def test_the_receipt_of_the_next_member_replaces_a_blocked_one(store: Store, options: dict) -> None:
    revision = store.ask(GROUP, "a", **options)
    store.block("ada", "bob")
    store.receive("ada", "phone")
    store.receive("bob", "phone")
    assert store.marker(GROUP) == 0
    store.receive("cy", "phone")
    assert store.marker(GROUP) == revision


def test_first_receipt_only_omits_the_others(store: Store) -> None:
    store.ask(GROUP, "a", first_receipt_only=True)
    for device in (("bob", "phone"), ("bob", "tablet"), ("cy", "phone")):
        store.receive(*device)
        assert store.findings() == []
    assert store.receipts("phone") == ["+a"]


def test_a_later_message_with_the_same_content_has_its_own_receipt(store: Store) -> None:
    for _ in range(2):
        revision = store.ask(GROUP, "a", first_receipt_only=True)
        store.receive("bob", "phone")
        assert store.marker(GROUP) == revision
        store.settle(3 * DAY_MS)


def test_one_receipt_is_enough_only_if_no_device_or_block_needs_more(store: Store) -> None:
    def is_enough() -> bool:
        return receipt_options(store.state.get(keys.user_key("ada")))[2]

    assert not is_enough()
    store.hello("phone")
    assert is_enough()
    store.block("ada", "cy")
    assert not is_enough()
    store.unblock("ada", "cy")
    store.hello("phone", receipt_times=True)
    assert not is_enough()
    store.remove_device("ada", "phone")
    assert is_enough()


def test_an_own_read_event_is_queued_only_for_a_push_notification(store: Store) -> None:
    revision = store.post("bob", "ada", "a")
    store.mark_read("ada", "bob", revision)
    assert store.events() == [("web", "read", revision)]
    assert (store.held("ada", "web"), store.held("ada", "phone")) == (["a"], ["a", "read"])
    store.call("set_push_token", user_id="ada", device_id="web", token={"provider": "apns", "token": "t"})
    store.mark_read("ada", "bob", store.post("bob", "ada", "b"))
    assert (store.events(), store.held("ada", "web")) == ([], ["a", "b", "read"])


def test_a_silent_message_has_the_time_of_the_last_receipt_before_it(store: Store) -> None:
    store.ask("bob", "a")
    store.receive("bob", "phone")
    assert store.stamp() == 0
    store.hello(receipt_times=True)
    store.hello(receipt_markers=False)  # through an older gateway
    for text in "bc":
        store.ask("bob", text)
        store.now_ms += 1_000
        store.receive("bob", "phone")
    time_ms = store.now_ms
    store.ask("bob", "d")
    assert store.stamp() == time_ms
    store.now_ms += 1_000
    store.receive("bob", "phone")
    assert store.live("ada", "web")[-2].message.last_receipt_time.ToMilliseconds() == time_ms
    assert store.stamp("laptop") == 0


@pytest.fixture
def timed(store: Store) -> Store:
    store.hello(receipt_times=True)
    store.ask("bob", "a")
    store.receive("bob", "phone")
    return store


def test_a_time_expires_30_days_after_its_last_receipt(timed: Store) -> None:
    timed.settle(20 * DAY_MS)
    timed.ask("bob", "b")
    timed.receive("bob", "phone")
    time_ms = timed.now_ms
    timed.settle(30 * DAY_MS - 1)
    assert timed.stamp() == time_ms
    timed.settle(1)
    assert timed.stamp() == 0


def test_a_marker_ends_with_its_conversation(timed: Store) -> None:
    timed.clear("ada", "bob")
    timed.settle()
    timed.ask("bob", "b")
    assert timed.marker("bob") == 0


def test_a_restore_keeps_markers_and_times(timed: Store) -> None:
    marker, time_ms = timed.marker("bob"), timed.now_ms
    timed.restore()
    assert (timed.marker("bob"), timed.stamp()) == (marker, time_ms)
    revision = timed.ask("bob", "b")
    timed.receive("bob", "phone")
    assert timed.marker("bob") == revision


def test_an_export_has_the_times_and_an_erasure_removes_all(timed: Store) -> None:
    subject = exports.Subject(timed.state, "ada", find_user(timed.state, "ada")[0], timed.now_ms)
    lines = row_kinds.KINDS[row_kinds.USER, delivery_markers.TAG].export(subject)
    fields = {"peer_id": "bob", "device_id": "phone", "time": "2023-11-14T22:13:20Z"}
    assert list(lines) == [("receipt_time", fields)]
    erase(timed, "ada")
    assert [each for each in timed.rows() if keys.user_key("ada") in each] == []


@pytest.mark.parametrize("kind", ["marker", "time"])
def test_the_check_finds_a_damaged_row(timed: Store, kind: str) -> None:
    row_key = history_rows.direct("ada", "bob").prefix(history_rows.DELIVERED)
    if kind == "time":
        row_key = keys.user_key("ada") + delivery_markers.TAG + b"bob\0phone"
    row = timed.state.rows[row_key]
    timed.state.rows[row_key] = row[:-1]
    assert timed.findings()
    timed.state.rows[row_key] = row

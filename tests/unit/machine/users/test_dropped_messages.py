"""What Ada learns of the messages that Bob's block has dropped, and a former member of a group's title."""

from __future__ import annotations

import pytest

from kvraft.machine.users.accounts import blocks, dropped_messages
from kvraft.machine.users.core import keys
from kvraft.v1.message_pb2 import Message
from tests.unit.machine.users.history_store import GROUP, HistoryStore

DESTINATIONS = pytest.mark.parametrize("to", ["bob", GROUP])


@pytest.fixture
def store():
    store = HistoryStore(("ada", "phone"), ("bob", "phone"), ("cy", "phone"))
    store.create_group("ada", "bob", "cy")
    yield store
    assert store.findings() == []


def dropped(store: HistoryStore, to: str) -> list[tuple[str, int, int]]:
    ranges = store.conversation("ada", to).summary().dropped_messages
    return [(each.user_id, each.first_revision, each.last_revision) for each in ranges]


@DESTINATIONS
def test_the_sender_learns_of_dropped_messages_only_when_the_block_ends(store: HistoryStore, to: str) -> None:
    store.post("ada", to, "before")
    store.block("bob", "ada", groups=True)
    first, last = store.post("ada", to, "1"), store.post("ada", to, "2")
    store.block("bob", "ada")
    assert dropped(store, to) == []
    store.unblock("bob", "ada")
    events = [
        Message.FromString(each).event
        for to, each in store.machine.touched.receipts
        if each and to[0] == "ada"
    ]
    assert [each.WhichOneof("event") for each in events] == ["synchronize"]
    store.post("ada", to, "after")
    assert dropped(store, to) == [("bob", first, last)]


@DESTINATIONS
def test_level_8_records_no_dropped_messages(store: HistoryStore, to: str) -> None:
    store.level = 8
    store.block("bob", "ada", groups=True)
    before = store.state.get(keys.blocked_key("bob", "ada"))
    store.post("ada", to, "dropped")
    assert store.state.get(keys.blocked_key("bob", "ada")) == before
    store.unblock("bob", "ada")
    assert dropped(store, to) == []


def test_a_block_that_has_dropped_nothing_leaves_no_trace(store: HistoryStore) -> None:
    store.post("ada", "bob", "before")
    store.block("bob", "ada")
    store.post("ada", GROUP, "not covered")
    store.unblock("bob", "ada")
    assert [to for to, _ in store.machine.touched.receipts if to[0] == "ada"] == []
    assert dropped(store, "bob") == dropped(store, GROUP) == []


def test_the_block_list_does_not_show_what_was_dropped(store: HistoryStore) -> None:
    store.block("bob", "ada")
    before = [each.SerializeToString() for each in blocks.scan(store.state, "bob")]
    store.post("ada", "bob", "dropped")
    assert [each.SerializeToString() for each in blocks.scan(store.state, "bob")] == before


def test_a_conversation_keeps_its_newest_ranges(store: HistoryStore, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(dropped_messages, "RANGES_MAX", 2)
    revisions = []
    for text in "123":
        store.block("bob", "ada")
        revisions.append(store.post("ada", "bob", text))
        store.unblock("bob", "ada")
    assert dropped(store, "bob") == [("bob", each, each) for each in revisions[1:]]


def test_the_ranges_are_deleted_with_their_conversation(store: HistoryStore) -> None:
    store.block("bob", "ada")
    store.post("ada", "bob", "dropped")
    store.unblock("bob", "ada")
    store.clear("ada", "bob")
    store.settle()
    store.post("ada", "bob", "new")
    assert dropped(store, "bob") == []


def test_a_former_member_keeps_the_title_from_their_departure(store: HistoryStore) -> None:
    store.update_group(title="Hike", membership_events=True)
    store.leave("bob")
    store.update_group(title="Secret")
    assert store.conversation("bob", GROUP).summary().last_entry.message.event.membership.title == "Hike"

"""What clearing, blocks, retention and changes of a group do to messages that are already queued."""

from __future__ import annotations

import pytest

from tests.unit.machine.users.history_store import HistoryStore
from tests.unit.machine.users.message_store import DAY_MS
from tests.unit.machine.users.test_edits import DEVICES
from tests.unit.machine.users.test_lifetimes import in_days


@pytest.fixture
def store():
    store = HistoryStore(*DEVICES)
    store.create_group("cy", "ada", "bob")
    yield store
    assert store.findings() == []


# --- scheduled messages ---


@pytest.mark.parametrize(("groups", "left"), [(False, ["group", "other"]), (True, ["other"])])
def test_a_block_removes_the_scheduled_messages_that_it_covers(store, groups, left) -> None:
    store.send("queued")
    store.send("direct", deliver_time=in_days(store, 1))
    store.send("group", deliver_time=in_days(store, 1), group_id="g")
    store.send("other", deliver_time=in_days(store, 1), sender_id="cy")
    store.block("bob", "ada")
    store.block("bob", "ada", groups=groups)
    assert store.queue().scheduled == store.queue("bob", "tv").scheduled == len(left)
    store.settle(DAY_MS)
    assert (store.ids(), store.ids("cy")) == (["queued", *left], ["group"])


@pytest.mark.parametrize("rejoins", [False, True])
def test_a_departure_cancels_what_the_member_has_scheduled(store, rejoins) -> None:
    store.send("queued", group_id="g")
    store.send("late", deliver_time=in_days(store, 2), group_id="g")
    store.send("early", deliver_time=in_days(store, 1), group_id="g")
    store.send("direct", deliver_time=in_days(store, 2))
    store.send("other", deliver_time=in_days(store, 2), group_id="g", sender_id="cy")
    store.settle(DAY_MS)
    store.leave("ada")
    if rejoins:
        store.join("ada")
        store.send("new", deliver_time=in_days(store, 1), group_id="g")
    store.settle(DAY_MS)
    assert store.ids() == ["queued", "early", "direct", "other", *["new"] * rejoins]

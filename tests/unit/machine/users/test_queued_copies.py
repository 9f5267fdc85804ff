"""What clearing, blocks, retention and changes of a group do to messages that are already queued."""

from __future__ import annotations

import pytest

from kvraft.api.reasons import Reason
from kvraft.v1 import group_pb2, settings_pb2
from tests.unit.machine.users.history_store import HistoryStore
from tests.unit.machine.users.message_store import DAY_MS
from tests.unit.machine.users.test_edits import DEVICES, delete, edit, queued
from tests.unit.machine.users.test_lifetimes import erase, in_days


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


# --- former members and deleted groups ---


def delete_group(store) -> None:
    assert store.do("delete_group", group_pb2.DeleteGroupRequest(group_id="g")).deleted


@pytest.mark.parametrize("is_created_again", [False, True])
@pytest.mark.parametrize(("actor_id", "days"), [("", 0), ("ada", 0), ("", 2)])
def test_a_message_of_a_deleted_group_can_be_deleted(store, actor_id, days, is_created_again) -> None:
    store.post("ada", "g", "kept")
    revision = store.send("m", payload=b"spam", keep_history=True, group_id="g").header.revision
    edit(store, b"more spam", group_id="g")
    store.leave("bob")
    delete_group(store)
    store.settle(1 + days * DAY_MS)
    if is_created_again:
        store.create_group("ada")
    assert delete(store, group_id="g", revision=revision if days else 0, actor_id=actor_id).deleted
    assert not store.contains("spam")
    assert queued(store, "bob", "tv") == queued(store, "cy", "phone") == [(None, b"kept"), ("deleted", b"")]


@pytest.mark.parametrize("days", [0, 3, 300])
def test_a_former_member_deletes_only_their_own_messages(store, days) -> None:
    own, other = store.post("ada", "g", "own"), store.post("bob", "g", "other")
    store.leave("ada")
    store.settle(days * DAY_MS)
    name = {"group_id": "g", "actor_id": "ada"}
    assert delete(store, message_id="other", sender_id="bob", revision=other, **name) is Reason.NOT_MEMBER
    assert delete(store, message_id="own", revision=own, **name).deleted
    assert store.texts("cy", "g") == ["", "other"]


def test_a_cancelled_message_can_be_deleted_but_not_edited(store) -> None:
    for message_id in "mn":
        store.send(message_id, deliver_time=in_days(store, 1), group_id="g")
    store.leave("ada")
    assert delete(store, message_id="n", group_id="g", actor_id="ada").deleted
    store.join("ada")
    store.settle(DAY_MS)
    assert edit(store, group_id="g") is Reason.MESSAGE_NOT_FOUND
    assert store.live() == []


# --- clearing ---


@pytest.mark.parametrize("is_acknowledged", [False, True])
@pytest.mark.parametrize(("keep_history", "days"), [(False, 0), (True, 0), (True, 40)])
@pytest.mark.parametrize(("to", "conversation"), [({}, "ada"), ({"group_id": "g"}, "g")])
def test_an_edit_skips_a_user_who_has_cleared_the_message(
    store, to, conversation, keep_history, days, is_acknowledged
) -> None:
    def acknowledge_all() -> None:
        for device_id in ("phone", "tv"):
            store.acknowledge(store.queue("bob", device_id).next_seq - 1, device_id=device_id)

    revision = store.send("m", keep_history=keep_history, **to).header.revision
    if is_acknowledged:
        acknowledge_all()
    store.clear("bob", conversation)
    store.settle(days * DAY_MS)
    store.send("later", keep_history=keep_history, **to)
    acknowledge_all()
    edit(store, b"cleared", revision=revision, **to)
    edit(store, b"new", message_id="later", **to)
    assert queued(store, "bob", "phone") == queued(store, "bob", "tv") == [("edited", b"new")]
    assert ("edited", b"cleared") in queued(store, "ada", "web")


def test_clear_marker_spares_scheduled_messages_and_expires(store) -> None:
    store.send("m", deliver_time={"seconds": store.now_ms // 1_000 + 60})
    before = set(store.data_rows())
    store.clear("bob", "ada")
    added = set(store.data_rows()) - before
    store.settle(DAY_MS - 1)
    store.acknowledge(1)
    edit(store)
    assert queued(store, "bob", "phone") == [("edited", b"new")]
    store.settle(1)
    assert not added & set(store.data_rows())
    store.clear("bob", "ada")
    erase(store, "bob")  # the fixture finds a timer that is left


# --- expiry ---


@pytest.mark.parametrize(("keep_history", "left"), [(False, []), (True, [("synchronize", b"")])])
@pytest.mark.parametrize("to", [{}, {"group_id": "g"}])
def test_an_expired_edit_asks_to_synchronize_only_if_the_history_has_it(
    store, to, keep_history, left
) -> None:
    store.send("other", keep_history=True, **to)
    store.send("m", ttl={"seconds": 5}, keep_history=keep_history, **to)
    store.acknowledge(2)
    edit(store, **to)
    store.settle(5_000)
    assert queued(store, "bob", "phone") == left


def retain(store, user_id: str, **retention) -> None:
    request = settings_pb2.UpdateUserSettingsRequest(
        user_id=user_id, settings={"history_retention": retention}
    )
    store.do("update_user_settings", request)


def test_the_max_age_of_a_group_ends_the_queued_copies_of_its_history(store) -> None:
    store.update_group(history_retention={"max_age": {"seconds": 2}})
    store.send("plain", payload=b"plain", group_id="g")
    store.send("m", payload=b"PIN 1", keep_history=True, group_id="g")
    store.acknowledge(2, device_id="tv")
    store.settle(1_000)
    edit(store, b"PIN 2", group_id="g")
    store.settle(999)
    assert (len(store.live()), len(store.live("bob", "tv"))) == (3, 1)
    store.settle(1)
    assert edit(store, b"PIN 3", group_id="g") is Reason.MESSAGE_NOT_FOUND
    assert (queued(store, "bob", "phone"), store.live("bob", "tv")) == ([(None, b"plain")], [])
    assert not store.contains("PIN")


@pytest.mark.parametrize(
    ("brief", "other"), [(("bob", "tv"), ("ada", "web")), (("ada", "web"), ("bob", "tv"))]
)
def test_the_max_age_of_a_user_ends_only_their_own_copies(store, brief, other) -> None:
    retain(store, brief[0], max_age={"seconds": 2})
    store.send("m", payload=b"0", keep_history=True, copy_to_sender=True)
    edit(store, b"1")
    assert len(store.live(*brief)) == 2
    store.settle(2_000)
    assert (store.live(*brief), queued(store, *other)) == ([], [(None, b"1"), ("edited", b"1")])
    edit(store, b"2")
    assert (store.live(*brief), queued(store, *other)) == ([], [(None, b"2"), ("edited", b"2")])


def test_max_messages_removes_no_queued_copy(store) -> None:
    retain(store, "bob", max_messages=1)
    for text in "abc":
        store.post("ada", "bob", text)
    store.settle(DAY_MS)
    assert (store.texts("bob", "ada"), store.ids()) == (["c"], ["a", "b", "c"])

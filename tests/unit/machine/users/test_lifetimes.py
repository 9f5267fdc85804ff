"""A message has one lifetime: deletion and expiry reach all its versions, and a reused ID inherits none."""

from __future__ import annotations

import pytest

from kvraft.api.reasons import Reason
from kvraft.machine import features
from kvraft.machine.users.auth import revocations
from kvraft.machine.users.groups import departures
from kvraft.machine.users.queues import dead_letters, queued_copies
from kvraft.v1 import admin_pb2, group_pb2, message_pb2
from tests.unit.machine.users.message_store import DAY_MS
from tests.unit.machine.users.test_edits import delete, edit, queued, store  # noqa: F401

# ruff: noqa: F811 - `store` is a fixture

GROUP = {"group_id": "g"}


def holds(store, text: bytes) -> bool:
    return any(text in key + row for key, row in store.rows().items())


def in_days(store, days: int) -> dict[str, int]:
    return {"seconds": (store.now_ms + days * DAY_MS) // 1_000}


def reject_all(store) -> None:
    for seq in store.seqs():
        store.acknowledge(nacks=(seq,) * dead_letters.ATTEMPTS_MAX)


def remove(store, user_id: str) -> None:
    store.do("remove_group_members", group_pb2.RemoveGroupMembersRequest(group_id="g", user_ids=[user_id]))


def add(store, user_id: str) -> None:
    store.do("add_group_members", group_pb2.AddGroupMembersRequest(group_id="g", user_ids=[user_id]))


def erase(store, user_id: str) -> None:
    store.do("erase_user", admin_pb2.EraseUserRequest(user_id=user_id))


def reuse(store, user_id: str) -> None:
    erase(store, user_id)
    store.register(user_id, "phone")


# --- versions ---


@pytest.mark.parametrize("edit_level", [2, 4, 5, features.LATEST])
@pytest.mark.parametrize("fate", ["queued", "acknowledged", "dead", "redriven"])
@pytest.mark.parametrize("to", [{}, GROUP])
def test_a_deletion_removes_every_version(store, to, fate, edit_level) -> None:
    store.level = edit_level
    store.create_group("ada", "bob")
    store.send("m", payload=b"PIN 1111", **to)
    if fate == "acknowledged":
        store.acknowledge(1)
    edit(store, b"PIN 2222", **to)
    edit(store, b"PIN 3333", **to)
    store.level = features.LATEST
    if fate in ("dead", "redriven"):
        reject_all(store)
    store.send("other")
    if fate == "redriven":
        store.redrive()
    assert delete(store, **to).deleted
    assert not holds(store, b"PIN")
    assert queued(store, "bob", "phone") == [(None, b""), ("deleted", b"")]


def test_an_edit_replaces_the_earlier_ones(store) -> None:
    store.send("m", payload=b"PIN 0")
    edit(store, b"PIN 1")
    reject_all(store)
    for number in range(2, 6):
        edit(store, b"PIN %d" % number)
    assert queued(store, "bob", "tv") == [(None, b"PIN 5"), ("edited", b"PIN 5")]
    assert not any(holds(store, b"PIN %d" % number) for number in range(5))


@pytest.mark.parametrize("ttl_s", [60, 0])
def test_edits_and_dead_letters_expire_with_their_message(store, ttl_s) -> None:
    store.send("m", payload=b"PIN 1111", **({"ttl": {"seconds": ttl_s}} if ttl_s else {}))
    store.acknowledge(1, device_id="tv")
    store.pass_time(30_000)
    edit(store, b"PIN 2222")
    reject_all(store)
    store.redrive(1)
    store.purge()
    store.pass_time((ttl_s * 1_000 or 30 * DAY_MS) - 30_001)
    assert (store.dead_seqs(), queued(store, "bob", "tv")) == ([2], [("edited", b"PIN 2222")])
    store.pass_time(1)
    assert edit(store, b"PIN 3333") is Reason.MESSAGE_NOT_FOUND
    assert not holds(store, b"PIN")


def test_a_redrive_does_not_replace_a_newer_message_whatever_its_collapse_key(store) -> None:
    store.send("old", collapse_key="edit:draft")
    reject_all(store)
    store.send("new", collapse_key="edit:draft")
    store.redrive()
    assert store.ids() == ["new", "old"]


def test_a_message_in_the_history_can_be_edited_after_its_ttl(store) -> None:
    store.send("m", keep_history=True, ttl={"seconds": 1})
    store.pass_time(1_000)
    edit(store)
    assert queued(store, "bob", "phone") == [("edited", b"new")]


def test_a_deletion_is_complete_however_much_it_has_to_search(store, monkeypatch) -> None:
    monkeypatch.setattr(queued_copies, "SCANNED_ROWS_MAX", 10)
    store.create_group("ada", "bob", "cy")
    for _ in range(40):
        store.send(deliver_time=in_days(store, 1), **GROUP)
    store.send("m", payload=b"PIN", deliver_time=in_days(store, 2), **GROUP)
    for _ in range(40):
        store.send(deliver_time=in_days(store, 3), **GROUP)
    assert delete(store, **GROUP).deleted
    assert not holds(store, b"PIN")


def test_a_search_skips_what_was_queued_long_before(store) -> None:
    def work(message_id: str, backlog: int) -> int:
        for _ in range(backlog):
            store.send()
        store.pass_time(DAY_MS)
        store.send(message_id)
        store.acknowledge(0, store.seqs()[-1])
        before = store.machine._work
        delete(store, message_id=message_id)
        return store.machine._work - before

    assert work("a", 10) + 50 > work("b", 300)


# --- former members and blockers ---


@pytest.mark.parametrize("change", ["left", "rejoined", "blocked"])
def test_a_deletion_reaches_everyone_who_received_the_message(store, change) -> None:
    store.create_group("ada", "bob")
    store.send("m", payload=b"PIN 1111", keep_history=True, **GROUP)
    store.acknowledge(1, device_id="tv")
    store.pass_time(1)
    store.block("bob", "ada", groups=True) if change == "blocked" else remove(store, "bob")
    edit(store, b"PIN 2222", **GROUP)
    assert (queued(store, "bob", "phone"), queued(store, "bob", "tv")) == ([(None, b"PIN 1111")], [])
    if change == "rejoined":
        add(store, "bob")
    delete(store, **GROUP)
    assert queued(store, "bob", "phone") == queued(store, "bob", "tv") == [("deleted", b"")]
    assert not holds(store, b"PIN")


def test_no_event_names_a_message_that_a_user_never_received(store) -> None:
    store.create_group("ada", "bob", "cy")
    remove(store, "cy")
    store.block("bob", "ada", groups=True)
    store.send("m", **GROUP)
    store.send("m")
    add(store, "cy")
    remove(store, "cy")
    assert delete(store).deleted
    assert delete(store, **GROUP).deleted
    assert queued(store, "bob", "phone") == queued(store, "cy", "phone") == []


@pytest.mark.parametrize("end", ["erasure", "time", "group"])
def test_a_former_member_is_forgotten(store, end) -> None:
    store.create_group("ada", "bob", "cy")
    for _ in range(departures.MEMBERSHIPS_MAX + 2):
        add(store, "cy")
        remove(store, "cy")
    if end == "erasure":
        erase(store, "cy")
    else:
        if end == "group":
            store.do("delete_group", group_pb2.DeleteGroupRequest(**GROUP))
        store.pass_time(366 * DAY_MS)
    assert not holds(store, b"g\0lcy")
    assert not holds(store, b"cy\0lg")


# --- moderation ---


@pytest.mark.parametrize("fate", [None, remove, erase, reuse])
@pytest.mark.parametrize("actor_id", ["", "bob"])
def test_the_application_and_admins_delete_any_message(store, actor_id, fate) -> None:
    store.create_group("bob", "ada", "cy")
    store.send("m", payload=b"spam", keep_history=True, **GROUP)
    if fate:
        fate(store, "ada")
    assert delete(store, actor_id="cy", **GROUP) is Reason.NOT_ADMIN
    assert delete(store, actor_id="dan", **GROUP) is Reason.NOT_MEMBER
    assert delete(store, actor_id=actor_id, **GROUP).deleted
    assert not holds(store, b"spam")
    (event,) = [each.message for each in store.live("cy")]
    assert (event.sender_id, event.event.deleted.moderator_id) == ("ada", actor_id)


@pytest.mark.parametrize("erased_id", ["ada", "bob"])
def test_the_application_deletes_an_old_direct_message_of_an_erased_user(store, erased_id) -> None:
    revision = store.send("m", payload=b"spam", keep_history=True).header.revision
    store.pass_time(3 * DAY_MS)
    assert delete(store, revision=revision, actor_id="bob") is Reason.FORBIDDEN
    erase(store, erased_id)
    assert delete(store, revision=revision).deleted
    assert not holds(store, b"spam")


def test_in_an_admins_only_group_a_member_deletes_but_does_not_edit(store) -> None:
    store.create_group("bob", "ada")
    store.send("m", **GROUP)
    update = {"group": GROUP | {"admins_only": True}, "update_mask": {"paths": ["admins_only"]}}
    store.do("update_group", group_pb2.UpdateGroupRequest(**update))
    assert edit(store, **GROUP) is Reason.NOT_ADMIN
    assert delete(store, actor_id="ada", **GROUP).deleted


# --- reused IDs ---


@pytest.mark.parametrize("days", [0, 3, 2 * revocations.ERASURE_RETENTION_MS // DAY_MS])
def test_the_next_owner_of_an_id_cannot_change_its_old_messages(store, days) -> None:
    group = GROUP | {"history_retention": {"max_age": {"seconds": 3_000 * DAY_MS // 1_000}}}
    store.do("create_group", group_pb2.CreateGroupRequest(group=group, owner_id="bob", member_ids=["ada"]))
    names = [
        to | {"revision": store.send("m", keep_history=True, **to).header.revision} for to in ({}, GROUP)
    ]
    reuse(store, "ada")
    add(store, "ada")
    store.pass_time(days * DAY_MS)
    for name in names:
        assert edit(store, **name) is delete(store, actor_id="ada", **name) is Reason.MESSAGE_NOT_FOUND
    assert delete(store, **names[1]).deleted


def test_the_next_owner_of_an_id_gets_no_receipts_and_has_its_own_message_ids(store) -> None:
    store.send("m", payload=b"old", request_receipt=True)
    reuse(store, "ada")
    store.acknowledge(1)
    assert store.live("ada") == []
    assert not store.send("m", payload=b"new", request_receipt=True).duplicate
    assert store.send("m", payload=b"new").duplicate
    edit(store, b"newer")
    assert queued(store, "bob", "tv") == [(None, b"old"), (None, b"newer"), ("edited", b"newer")]
    store.acknowledge(2)
    (receipt,) = [each.message for each in store.live("ada")]
    assert (receipt.receipt.user_id, receipt.receipt.message_ids) == ("bob", ["m"])
    assert receipt.receipt == message_pb2.Receipt.FromString(receipt.payload)


def test_the_next_owner_of_an_id_hears_nothing_of_messages_to_the_previous_one(store) -> None:
    store.send("m")
    reuse(store, "bob")
    edit(store, b"PIN")
    delete(store)
    assert store.send("m").duplicate
    assert store.live() == []
    assert not store.send("m", payload=b"welcome").duplicate


def test_a_retry_is_deduplicated_until_the_senders_id_is_reused(store) -> None:
    store.send("m")
    erase(store, "ada")
    assert store.send("m").duplicate
    store.register("ada", "phone")
    assert not store.send("m").duplicate


def test_a_new_group_inherits_no_messages(store) -> None:
    store.create_group("ada", "bob")
    store.send("m", **GROUP)
    store.do("delete_group", group_pb2.DeleteGroupRequest(**GROUP))
    assert delete(store, actor_id="bob", **GROUP) is Reason.GROUP_NOT_FOUND
    store.pass_time(1)
    store.create_group("bob", "ada")
    assert edit(store, **GROUP) is delete(store, actor_id="bob", **GROUP) is Reason.MESSAGE_NOT_FOUND
    assert not store.send("m", payload=b"welcome", **GROUP).duplicate


# --- scheduled messages ---


@pytest.mark.parametrize("to", [{}, GROUP])
def test_a_scheduled_message_is_edited_and_cancelled_until_it_is_due(store, to) -> None:
    store.create_group("ada", "bob")
    for message_id in "mn":
        store.send(message_id, payload=b"old", deliver_time=in_days(store, 366), **to)
    store.pass_time(2 * DAY_MS)
    assert delete(store, message_id="n", **to).deleted
    store.register("bob", "new")
    store.pass_time(363 * DAY_MS)
    assert not delete(store, message_id="n", **to).deleted
    edit(store, **to)
    assert store.live() == store.live("bob", "new") == store.live("ada", "web") == []
    store.pass_time(DAY_MS)
    assert queued(store, "bob", "phone") == [(None, b"new")]
    assert delete(store, **to).deleted
    store.pass_time(2 * DAY_MS)
    assert not any(key.startswith(b"\x05") for key in store.rows())


def test_the_revision_selects_among_scheduled_messages_with_one_id(store) -> None:
    due = in_days(store, 7)
    first = store.send("m", payload=b"first", deliver_time=due).header.revision
    store.pass_time(2 * DAY_MS)
    store.send("m", payload=b"second", deliver_time=due)
    edit(store, b"latest")
    assert delete(store, revision=first).deleted
    store.pass_time(5 * DAY_MS)
    assert queued(store, "bob", "phone") == [(None, b"latest")]


@pytest.mark.parametrize(
    "change",
    [
        lambda store: store.block("bob", "ada", groups=True),
        lambda store: remove(store, "bob"),
        lambda store: (remove(store, "bob"), add(store, "bob")),
        lambda store: erase(store, "ada"),
        lambda store: reuse(store, "ada"),
    ],
)
def test_a_scheduled_message_is_checked_again_when_it_is_due(store, change) -> None:
    store.create_group("cy", "ada", "bob")
    store.do(
        "set_push_token",
        message_pb2.SetPushTokenRequest(user_id="bob", device_id="phone", token={"token": "t"}),
    )
    store.send(deliver_time=in_days(store, 300), **GROUP)
    change(store)
    idle = store.queue().push
    for _ in range(3):
        store.pass_time(100 * DAY_MS)
    assert (store.live(), store.queue().scheduled, store.queue().push) == ([], 0, idle)

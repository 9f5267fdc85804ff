"""The cost of an edit, a deletion or a cancellation does not depend on what else a queue holds."""

from __future__ import annotations

import pytest

from kvraft.api.reasons import Reason
from kvraft.machine import features
from kvraft.machine.users.queues import queued_copies
from kvraft.v1 import group_pb2
from tests.unit.machine.users.message_store import DAY_MS
from tests.unit.machine.users.test_edits import delete, edit, queued
from tests.unit.machine.users.test_lifetimes import GROUP, holds, in_days, reject_all
from tests.unit.machine.users.test_queued_copies import store  # noqa: F401

# ruff: noqa: F811 - `store` is a fixture


def work_of(store, action) -> int:
    before = store.machine._work
    action()
    return store.machine._work - before


@pytest.mark.parametrize("fate", ["queued", "acknowledged", "scheduled", "due", "redriven"])
@pytest.mark.parametrize("change", [edit, delete])
def test_edit_or_deletion_cost_is_independent_of_the_backlog(store, change, fate) -> None:
    def work(message_id: str, backlog: int) -> int:
        due = {"deliver_time": in_days(store, 1)} if fate in ("scheduled", "due") else {}
        store.purge()
        store.send(message_id, payload=b"PIN " + message_id.encode(), **due)
        if fate == "acknowledged":
            store.acknowledge(0, store.seqs()[-1])
        if fate == "redriven":
            reject_all(store)
        for _ in range(backlog):
            store.send()
            store.send(deliver_time=in_days(store, 1 if fate == "scheduled" else 9))
        store.redrive()
        store.settle(DAY_MS if fate == "due" else 0)
        spent = work_of(store, lambda: change(store, message_id=message_id))
        assert not holds(store, b"PIN " + message_id.encode())
        return spent

    assert work("a", 2) + 30 > work("b", 60)


def test_a_departure_reads_only_what_that_member_has_scheduled(store) -> None:
    def work(backlog: int) -> int:
        for _ in range(backlog):
            store.send(deliver_time=in_days(store, 1), sender_id="cy", **GROUP)
        waiting = store.queue().scheduled
        store.send(deliver_time=in_days(store, 1), **GROUP)
        spent = work_of(store, lambda: store.leave("ada"))
        assert store.queue().scheduled == waiting
        store.join("ada")
        return spent

    assert work(2) + 30 > work(60)


def test_a_removal_does_not_visit_each_member_once_per_sender(store) -> None:
    def work(count: int) -> int:
        user_ids = [f"user-{number}" for number in range(2 * count)]
        for user_id in user_ids:
            store.register(user_id, "phone")
        store.do("add_group_members", group_pb2.AddGroupMembersRequest(user_ids=user_ids, **GROUP))
        for user_id in user_ids[:count]:
            store.send(deliver_time=in_days(store, 1), sender_id=user_id, **GROUP)
        store.settle(DAY_MS)
        request = group_pb2.RemoveGroupMembersRequest(user_ids=user_ids[:count], **GROUP)
        return work_of(store, lambda: store.do("remove_group_members", request))

    assert work(5) * 4 > work(20)


@pytest.mark.parametrize("fate", ["queued", "scheduled", "due", "due later", "redriven later"])
def test_a_deletion_finds_what_was_queued_before_the_upgrade(store, fate) -> None:
    store.level = 2
    due = {"deliver_time": {"seconds": store.now_ms // 1_000 + 60}}
    store.send("m", payload=b"PIN 1", **(due if fate in ("scheduled", "due", "due later") else {}))
    store.send("old")
    store.settle(60_000 if fate == "due" else 0)
    edit(store, payload=b"PIN 2")
    if fate == "redriven later":
        reject_all(store)
    store.level = features.LATEST
    store.send("new")
    store.send("later", deliver_time=in_days(store, 1))
    store.redrive()
    store.settle(60_000 if fate == "due later" else 0)
    store.send("newest")
    assert delete(store).deleted
    assert not holds(store, b"PIN")
    assert {"old", "new", "newest"} <= set(store.ids())


def test_new_messages_are_not_searched_because_of_an_old_one(store, monkeypatch) -> None:
    store.level = 2
    store.send("old")
    store.level = features.LATEST
    store.send("m")
    store.acknowledge(0, store.seqs()[-1])
    for _ in range(60):
        store.send()
    examined, examine = [], queued_copies.Search._examine
    monkeypatch.setattr(queued_copies.Search, "_examine", lambda *args: examined.append(1) or examine(*args))
    assert delete(store).deleted
    assert len(examined) < 10


@pytest.mark.parametrize("was_due", [False, True])
def test_a_member_who_rejoins_can_edit_a_scheduled_message_unless_leaving_cancelled_it(
    store, was_due
) -> None:
    store.send("m", deliver_time=in_days(store, 1), **GROUP)
    store.settle(DAY_MS if was_due else 0)
    store.leave("ada")
    store.join("ada")
    store.settle(0 if was_due else DAY_MS)
    result = edit(store, **GROUP)
    if was_due:
        assert queued(store, "bob", "phone") == [(None, b"new"), ("edited", b"new")]
    else:
        assert (result, store.ids()) == (Reason.MESSAGE_NOT_FOUND, [])


@pytest.mark.parametrize("groups", [False, True])
def test_block_reads_only_the_scheduled_messages_that_it_cancels(store, groups) -> None:
    def work(backlog: int) -> int:
        for _ in range(backlog):
            store.send(deliver_time=in_days(store, 1), sender_id="cy")
            store.send(deliver_time=in_days(store, 1), sender_id="cy" if groups else "ada", **GROUP)
        spent = work_of(store, lambda: store.block("bob", "ada", groups=groups))
        store.unblock("bob", "ada")
        return spent

    assert work(2) + 30 > work(30)

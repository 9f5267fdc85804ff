"""Removals beyond the budget of a command continue in later ones, and spare what has arrived since."""

from __future__ import annotations

import pytest

from kvraft.api.reasons import Reason
from kvraft.machine import work
from kvraft.machine.users.changes import partitions
from kvraft.machine.users.core import erasing, rewrites, timers
from kvraft.machine.users.history import history_rows
from kvraft.v1 import admin_pb2, group_pb2, message_pb2
from tests.unit.machine.users.history_store import GROUP, HistoryStore

COUNT = 40
DEVICES = ("phone", "laptop")


@pytest.fixture
def store(monkeypatch: pytest.MonkeyPatch) -> HistoryStore:
    monkeypatch.setattr(timers, "WORK_MAX", 60)
    store = HistoryStore(("ada", "phone"), ("cat", "phone"), *(("bob", each) for each in DEVICES))
    store.create_group("ada", "bob", "cat")
    store.machine.work_max = 60
    return store


def schedule(store: HistoryStore, count: int, **fields: str) -> None:
    for _ in range(count):
        store.send(deliver_time={"seconds": store.now_ms // 1_000 + 60}, **fields)


def scheduled(store: HistoryStore) -> list[int]:
    return [store.queue("bob", each).scheduled for each in DEVICES]


def texts(store: HistoryStore, device_id: str) -> list[str]:
    return [
        each.message.message_id for each in store.live("bob", device_id) if not each.message.HasField("event")
    ]


def test_clearing_a_long_queue(store: HistoryStore) -> None:
    store.post("cat", "bob", "other")
    last = [store.post("ada", "bob", f"old{number}") for number in range(COUNT)][-1]
    through = store.clear("bob", "ada")
    assert store.texts("bob", "ada") == []
    assert len(texts(store, "laptop")) > COUNT / 2
    assert last <= through < store.post("ada", "bob", "new")
    assert store.findings() == []
    assert store.settle() > 2
    assert [texts(store, each) for each in DEVICES] == [["other", "new"]] * 2
    assert store.findings() == []


@pytest.mark.parametrize(("count", "events"), [(1, 0), (COUNT, 1)])
def test_the_clearing_device_gets_the_event_if_copies_remain(
    store: HistoryStore, count: int, events: int
) -> None:
    for number in range(count):
        store.post("ada", "bob", f"old{number}")
    store.clear("bob", "ada")
    assert sum(each.message.event.HasField("cleared") for each in store.live("bob", "phone")) == events


def test_a_device_can_be_removed_while_its_queue_is_cleared(store: HistoryStore) -> None:
    for number in range(COUNT):
        store.post("ada", "bob", f"old{number}")
    store.clear("bob", "ada")
    store.remove_device("bob", "laptop")
    store.register("bob", "laptop")
    store.post("ada", "bob", "new")
    store.settle()
    assert [texts(store, each) for each in DEVICES] == [["new"]] * 2
    assert store.findings() == []


def test_a_block_cancels_many_scheduled_messages(store: HistoryStore) -> None:
    schedule(store, COUNT)
    schedule(store, 1, sender_id="cat")
    store.block("bob", "ada")
    assert sum(scheduled(store)) > COUNT
    store.settle()
    assert (scheduled(store), store.findings()) == ([1, 1], [])


@pytest.mark.parametrize("wait_ms", [0, 61_000])
def test_unblocking_revives_no_scheduled_message(store: HistoryStore, wait_ms: int) -> None:
    schedule(store, COUNT)
    store.block("bob", "ada")
    store.unblock("bob", "ada")
    schedule(store, 1, message_id="after the block")
    store.settle(wait_ms)
    store.settle(61_000)
    assert [texts(store, each) for each in DEVICES] == [["after the block"]] * 2


def test_a_cleared_message_does_not_survive_as_a_dead_letter(store: HistoryStore) -> None:
    for number in range(COUNT):
        store.post("ada", "bob", f"old{number}")
    store.clear("bob", "ada")
    seq = store.seqs()[-3]
    for _ in range(20):
        store.acknowledge(nacks=(seq,))
    assert store.dead_seqs() == [seq]
    store.settle()
    assert store.dead_seqs() == []


def test_a_group_refuses_an_erased_member_from_the_first_command(store: HistoryStore) -> None:
    for number in range(COUNT):
        store.post("ada", "bob", f"old{number}")
    store.do("erase_user", admin_pb2.EraseUserRequest(user_id="bob"))
    assert list(erasing.users(store.state)) == ["bob"]
    assert store.send(sender_id="bob", group_id=GROUP) is Reason.NOT_MEMBER


def test_a_late_redaction_concerns_no_later_erasure(store: HistoryStore, monkeypatch) -> None:
    monkeypatch.setattr(partitions, "ENTRIES_AT_ONCE", 2)
    store.machine.work_max = work.COMMAND_WORK_MAX
    subscription = {"name": "all", "kinds": [message_pb2.CHANGE_KIND_SEND]}
    store.do("update_subscription", message_pb2.UpdateSubscriptionCommand(subscription=subscription))
    for _ in range(COUNT):
        store.send()
    erasure_id = store.do("erase_user", admin_pb2.EraseUserRequest(user_id="bob")).erasure_id
    erase_ms = store.machine.clock_ms
    store.settle(100)
    last = rewrites.latest(store.state).revision
    assert rewrites.skip_unrelated(store.state, last, erase_ms, 99) == last > erasure_id
    assert rewrites.skip_unrelated(store.state, last, erase_ms + 50, 99) == 0


@pytest.mark.parametrize("wait_ms", [0, 61_000])
def test_no_scheduled_message_of_a_removed_member_arrives(store: HistoryStore, wait_ms: int) -> None:
    schedule(store, COUNT, sender_id="cat", group_id=GROUP)
    store.leave("cat")
    assert sum(scheduled(store)) > COUNT
    store.join("cat")
    schedule(store, 1, sender_id="cat", group_id=GROUP, message_id="after the return")
    store.settle(wait_ms)
    store.settle(61_000)
    assert [texts(store, each) for each in DEVICES] == [["after the return"]] * 2
    assert store.findings() == []


def test_every_former_member_learns_of_a_deletion(store: HistoryStore) -> None:
    former = [f"former{number}" for number in range(COUNT)]
    for user_id in former:
        store.register(user_id, "phone")
        store.join(user_id)
        store.post("ada", GROUP, f"for {user_id}")
        store.leave(user_id)

    def views() -> int:
        return sum(history_rows.group_view(each, GROUP).thread() in store.state.rows for each in former)

    store.do("delete_group", group_pb2.DeleteGroupRequest(group_id=GROUP))
    assert views() > COUNT / 2
    assert store.findings() == []
    store.settle()
    assert (views(), store.findings()) == (0, [])

"""What is left of a message after later edits, its disappear time, and clearing a conversation."""

from __future__ import annotations

import pytest

from kvraft.api.reasons import Reason
from kvraft.machine.users.history import history_rows, removals, versions
from kvraft.v1 import admin_pb2, group_pb2
from tests.unit.machine.users.history_store import GROUP, HistoryStore, destination

DEVICES = ("ada", "phone"), ("ada", "web"), ("bob", "phone"), ("bob", "tv"), ("cy", "phone")


@pytest.fixture
def store():
    store = HistoryStore(*DEVICES)
    store.create_group("ada", "bob", "cy")
    yield store
    assert store.findings() == []


def rows(store: HistoryStore, tag: bytes) -> int:
    return len(list(store.state.scan(*history_rows.group_log(GROUP).all(tag))))


def purge_all(store: HistoryStore) -> None:
    for device in DEVICES:
        store.purge(*device)


def test_departed_or_blocking_user_keeps_the_last_seen_version_after_edits(store) -> None:
    store.post("ada", GROUP, "m")
    for number in range(60):
        store.now_ms += 1
        store.edit("ada", GROUP, "m", f"v{number}")
        if number == 20:
            store.leave("bob")
        elif number == 40:
            store.block("cy", "ada", groups=True)
    assert [store.texts(each, GROUP) for each in ("ada", "bob", "cy")] == [["v59"], ["v20"], ["v40"]]
    assert rows(store, history_rows.VERSION) <= versions.KEPT_MAX


def test_a_version_that_everyone_has_seen_replaced_is_not_kept(store) -> None:
    store.send("m", group_id=GROUP, payload=b"PIN 1111", keep_history=True)
    store.edit("ada", GROUP, "m", "no PIN")
    assert not store.contains("PIN 1111")


@pytest.mark.parametrize("end", ["deletion", "age", "count", "group deletion"])
def test_earlier_versions_are_deleted_with_their_entry(store, end) -> None:
    store.send("m", group_id=GROUP, payload=b"PIN 1111", keep_history=True)
    store.leave("bob")
    store.edit("ada", GROUP, "m", "PIN 2222")
    purge_all(store)
    assert store.texts("bob", GROUP) == ["PIN 1111"]
    if end == "deletion":
        store.delete("ada", GROUP, "m")
    elif end == "age":
        store.outlast_retention()
    elif end == "count":
        store.update_group(history_retention={"max_messages": 1})
        store.post("ada", GROUP, "next")
    else:
        store.do("delete_group", group_pb2.DeleteGroupRequest(group_id=GROUP))
        store.settle()
    assert (store.contains("PIN"), store.texts("bob", GROUP)) == (False, [""] if end == "deletion" else [])


@pytest.mark.parametrize(
    "options",
    [
        {},
        {"group_id": GROUP},
        {"keep_history": True, "copy_to_sender": True},
        {"keep_history": True, "group_id": GROUP},
        {"ttl": {"seconds": 3_600}},
        {
            "device_payloads": [
                {"user_id": each[0], "device_id": each[1], "payload": b"PIN"} for each in DEVICES[1:4]
            ]
        },
    ],
    ids=" ".join,
)
def test_every_copy_disappears_and_a_retry_stays_a_duplicate(store, options) -> None:
    store.disappear_after("bob", GROUP if "group_id" in options else "ada", 60)
    store.send("m", payload=b"PIN", **options)
    assert store.live()[-1].message.disappear_time.ToMilliseconds() == store.now_ms + 60_000
    store.disappear_after("ada", GROUP if "group_id" in options else "bob", 0)
    store.settle(59_999)
    assert "m" in store.ids()
    store.settle(1)
    assert store.send("m", payload=b"PIN", **options).duplicate
    assert not store.contains("PIN")


@pytest.mark.parametrize("to", ["bob", GROUP])
def test_edits_and_dead_letters_disappear_with_their_message(store, to) -> None:
    store.disappear_after("ada", to, 60)
    purge_all(store)
    store.send("m", payload=b"PIN 1111", keep_history=True, **destination(to))
    while not store.dead_seqs():
        store.acknowledge(nacks=tuple(store.seqs()))
    store.leave("cy")
    store.settle(30_000)
    store.edit("ada", to, "m", "PIN 2222")
    store.settle(30_000)
    assert store.edit("ada", to, "m", "PIN 3333") is Reason.MESSAGE_NOT_FOUND
    assert not store.contains("PIN")


def test_a_scheduled_message_lives_from_its_due_time_and_a_ttl_only_ends_its_queued_copies(store) -> None:
    store.disappear_after("ada", "bob", 60)
    due = {"seconds": store.now_ms // 1_000 + 600}
    store.send("later", payload=b"PIN", deliver_time=due, copy_to_sender=True)
    store.post("ada", "bob", "brief", ttl={"seconds": 5})
    store.settle(5_000)
    assert ("brief" in store.ids(), store.texts("bob", "ada")) == (False, ["brief"])
    store.settle(654_000)
    assert store.ids()[-1] == store.ids("ada", "web")[-1] == "later"
    store.settle(1_000)
    assert not store.contains("PIN")


def test_disappeared_messages_leave_one_row_and_do_not_count_toward_retention(store) -> None:
    store.update_group(history_retention={"max_messages": 3})
    store.post("ada", GROUP, "lasting")
    store.disappear_after("ada", GROUP, 1)
    for number in range(30):
        store.post("ada", GROUP, f"m{number}")
        store.settle(500)
    assert (store.texts("bob", GROUP), store.unread("bob", GROUP)) == (["lasting", "m29"], 2)
    assert rows(store, b"") == 4  # two entries, a gap and a disappear time


@pytest.mark.parametrize("to", ["bob", GROUP])
def test_clearing_removes_one_users_history_and_queued_copies(store, to) -> None:
    name = GROUP if to == GROUP else "ada"
    store.post("cy", "bob", "other")
    store.post("ada", to, "one")
    through = store.post("ada", to, "two")
    store.post("ada", to, "three")
    store.edit("ada", to, "one", "edited")
    assert store.clear("bob", name, through) == through
    assert (store.texts("bob", name), store.unread("bob", name)) == (["three"], 1)
    assert store.ids() == ["other", "three"]
    *messages, event = (each.message for each in store.live("bob", "tv"))
    assert ([each.message_id for each in messages], event.event.cleared.through_revision) == (
        store.ids(),
        through,
    )
    assert store.clear("bob", name) > through
    seqs = store.seqs("bob", "tv")
    assert (store.clear("bob", name), store.seqs("bob", "tv"), store.conversation("bob", name)) == (
        0,
        seqs,
        None,
    )
    store.settle()
    store.post("ada", to, "four")
    assert (store.texts("bob", name), store.unread("bob", name)) == (["four"], 1)
    assert store.texts("ada", to) == ["edited", "two", "three", "four"]


def test_clearing_removes_dead_letters_and_keeps_scheduled_messages(store) -> None:
    store.send("dead", payload=b"PIN")
    while not store.dead_seqs():
        store.acknowledge(nacks=(1,))
    store.send("later", deliver_time={"seconds": store.now_ms // 1_000 + 60})
    store.clear("bob", "ada")
    store.settle(60_000)
    assert (store.contains("PIN"), store.ids()) == (False, ["later"])


@pytest.mark.parametrize("end", ["age", "quota", "clearing", "disappearing", "erasure"])
def test_the_removal_of_an_entry_with_a_file_is_reported_once(store, end, monkeypatch) -> None:
    reported = []
    monkeypatch.setattr(
        removals, "_LISTENERS", [lambda _, *each: reported.append((*each[:2], each[2].media.uri))]
    )
    store.disappear_after("ada", "bob", 60 if end == "disappearing" else 0)
    revision = store.post("ada", "bob", "photo", 8_000, media={"uri": "https://example.com/a"})
    store.post("ada", "bob", "text")
    if end == "quota":
        store.set_quota(4_096, evicts=True)
    elif end == "clearing":
        store.clear("bob", "ada")
    elif end == "erasure":
        store.do("erase_user", admin_pb2.EraseUserRequest(user_id="bob"))
    elif end == "age":
        store.outlast_retention()
    store.settle(60_000)
    assert [each for each in reported if each[0] == "bob"] == [("bob", revision, "https://example.com/a")]

"""Byte quotas of history that evict: who loses entries, and how changed quotas reach existing history."""

from __future__ import annotations

import pytest

from kvraft.machine.users.core import keys
from kvraft.machine.users.history import conversations, eviction, history_rows, log_sweep, sizes
from kvraft.v1 import contact_pb2
from tests.unit.machine.users.history_store import GROUP, HistoryStore

QUOTA, LARGE = 256 << 10, 16 << 10


@pytest.fixture
def store():
    store = HistoryStore(("ada", "phone"), ("bob", "phone"), ("cy", "phone"))
    yield store
    assert store.findings() == []


def stored_bytes(store: HistoryStore, owner: bytes = keys.user_key("bob")) -> int:
    """Measures the rows of the logs, independently of the accounting."""
    ranges = (store.state.scan(owner + tag, owner + bytes((tag[0] + 1,))) for tag in (b"a", b"h", b"t", b"u"))
    return sum(len(key) + len(row) for rows in ranges for key, row in rows)


def chat(store: HistoryStore, peer: str, count: int, size: int = LARGE) -> list[str]:
    texts = [f"{peer} {store.machine.revision} {each}" for each in range(count)]
    for text in texts:
        store.post(peer, "bob", text, size)
    store.purge()
    return texts


def test_flood_evicts_only_its_own_history(store) -> None:
    store.set_quota(QUOTA, evicts=True)
    kept = chat(store, "ada", 9)  # more than half of the quota, and never answered
    flood = chat(store, "eve", 40)
    assert store.texts("bob", "ada") == kept
    left = store.texts("bob", "eve")
    assert (left, store.unread("bob", "eve")) == (flood[-6:], 6)
    assert stored_bytes(store) <= sizes.history_bytes(store.state, "bob") <= QUOTA


def test_new_conversation_evicts_the_history_of_an_earlier_flood(store) -> None:
    store.set_quota(QUOTA, evicts=True)
    chat(store, "eve", 20)
    kept = chat(store, "ada", 3)
    chat(store, "eve", 20)
    assert store.texts("bob", "ada") == kept


@pytest.mark.parametrize("size", [1, LARGE])
@pytest.mark.parametrize("friend", ["answered", "contact", "contact later"])
def test_many_strangers_evict_no_known_conversation(store, friend, size) -> None:
    store.set_quota(QUOTA, evicts=True)
    contact = contact_pb2.UpdateContactRequest(user_id="bob", update={"contact": {"contact_id": "ada"}})
    if friend == "contact":
        store.do("update_contact", contact)
    kept = chat(store, "ada", 12)
    if friend == "answered":
        store.post("bob", "ada", "hello")
        kept.append("hello")
    elif friend == "contact later":
        store.do("update_contact", contact)
    for number in range(100):
        chat(store, f"stranger{number}", 1, size)
        assert sizes.history_bytes(store.state, "bob") <= QUOTA
    kept += chat(store, "ada", 2)
    assert (store.texts("bob", "ada"), stored_bytes(store) <= QUOTA) == (kept, True)
    assert len(list(conversations.by_activity(store.state, "bob"))) <= 64  # 1 KiB each, in what is left


def test_history_quota_admits_a_new_sender_and_keeps_earlier_strangers(store) -> None:
    store.set_quota(QUOTA // 8, evicts=True)
    first = chat(store, "ada", 1, 1)
    for number in range(60):
        chat(store, f"stranger{number}", 1, 1)
    assert [chat(store, "cy", 1, 1), first] == [store.texts("bob", each) for each in ("cy", "ada")]


def test_known_conversations_leave_space_for_a_first_message(store) -> None:
    store.set_quota(QUOTA, evicts=True)
    store.post("bob", "ada", "hello")
    recent = chat(store, "ada", 80, 4_000)[-55:]
    assert chat(store, "cy", 2, 4_000) == store.texts("bob", "cy")
    assert store.texts("bob", "ada")[-55:] == recent


@pytest.mark.parametrize("to", ["bob", GROUP])
def test_growth_by_edits_evicts_the_oldest_entries(store, to) -> None:
    store.set_quota(QUOTA, evicts=True)
    store.create_group("ada", "bob", "cy")
    for number in range(20):
        store.post("ada", to, f"m{number}")
    store.leave("cy")  # so that earlier versions are kept
    for number in (*range(10, 20), *[19] * 12):
        store.edit("ada", to, f"m{number}", f"new{number}", LARGE)
        assert stored_bytes(store, history_rows.group_log(GROUP).owner) + stored_bytes(store) <= QUOTA
    for number in range(20, 30):
        store.post("ada", to, f"m{number}")
        store.edit("ada", to, f"m{number}", f"new{number}", LARGE)
    left = store.texts("bob", GROUP if to == GROUP else "ada")
    assert left == [f"new{each}" for each in range(30)][-len(left) :]
    assert 10 <= len(left) < 16


@pytest.mark.parametrize("to", ["bob", GROUP])
def test_a_message_that_exceeds_the_quota_is_delivered_and_not_kept(store, to) -> None:
    store.set_quota(LARGE, evicts=True)
    store.create_group("ada", "bob")
    store.post("ada", to, "large", 2 * LARGE)
    assert (store.ids(), store.texts("bob", GROUP), store.texts("bob", "ada")) == (["large"], [], [])
    store.post("ada", to, "small")
    assert store.texts("bob", GROUP) + store.texts("bob", "ada") == ["small"]


@pytest.mark.parametrize("level", [2, 3])
def test_a_new_or_lower_quota_reaches_idle_history_in_steps(store, level, monkeypatch) -> None:
    monkeypatch.setattr(log_sweep, "TIMERS_AT_ONCE", 2)
    monkeypatch.setattr(eviction, "WORK_MAX", 100)
    monkeypatch.setattr(sizes, "_COUNTING_WORK", 20)
    store.level = level
    store.create_group("ada", "bob")
    store.post("bob", "cy", "hello")
    kept, flood = ["hello", *chat(store, "cy", 6)], chat(store, "eve", 40)
    posts = [f"post{each}" for each in range(40)]
    for text in posts:
        store.post("ada", GROUP, text, LARGE)
    store.level = 3
    store.settle()
    assert (store.texts("bob", "eve"), store.texts("bob", GROUP)) == (flood, posts)
    store.set_quota(2 * QUOTA, evicts=True)
    store.pass_time()
    flood += chat(store, "eve", 1)  # while it is being counted
    assert store.findings() == []
    assert store.settle() > 2
    assert (store.texts("bob", "cy"), store.texts("bob", "eve")) == (kept, flood[-25:])
    assert store.texts("bob", GROUP) == posts[-31:]
    store.set_quota(QUOTA, evicts=True)
    store.settle()
    assert (store.texts("bob", "cy"), store.texts("bob", "eve")) == (kept, flood[-9:])
    assert (store.texts("bob", GROUP), store.unread("bob", GROUP)) == (posts[-15:], 15)


def test_a_quota_that_is_lifted_and_restored_applies_again(store) -> None:
    store.set_quota(QUOTA, evicts=True)
    store.settle()
    store.set_quota(0, evicts=True)
    assert chat(store, "eve", 20) == store.texts("bob", "eve")
    store.set_quota(QUOTA, evicts=True)
    store.settle()
    assert len(store.texts("bob", "eve")) == 15


@pytest.mark.parametrize("tag", [history_rows.USAGE, history_rows.RANKS])
def test_the_check_finds_missing_accounting(tag) -> None:
    store = HistoryStore()
    store.post("ada", "bob", "hello")
    (row_key,) = [each for each in store.state.rows if each.startswith(keys.user_key("bob") + tag)]
    del store.state.rows[row_key]
    assert store.findings() == ["conversation 'ada' is not charged to its user"]

"""Packed history: readers and quotas see no difference, and the rows are smaller."""

from __future__ import annotations

import hashlib
import random
import uuid
from itertools import combinations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvraft.machine.cells.foreign import without_content
from kvraft.machine.space import KvSpace
from kvraft.machine.users.check import StateCheck
from kvraft.machine.users.core import timers
from kvraft.machine.users.core.space import Touched, UserSpace
from kvraft.machine.users.history import entries, entry_blocks, history_rows, packing, sizes
from kvraft.machine.users.history.history_rows import ENTRY, Entry
from kvraft.v1 import admin_pb2, message_pb2, settings_pb2
from tests.unit.machine.users.history_store import GROUP, HistoryStore
from tests.unit.machine.users.message_store import DAY_MS

HOUR_MS = 3_600_000
LOG = history_rows.direct("ada", "bob")
UUID = "0f8fad5b-d9cb-469f-a165-70867728950e"

ids = st.one_of(
    st.sampled_from(["ada", "bob", "", UUID, UUID.upper(), UUID.title(), UUID[:8], "0" * 128, "x" * 255]),
    st.uuids().map(str),
    st.text("0aF-é", max_size=8),
)
messages = st.binary(max_size=20) | st.builds(
    message_pb2.Message,
    message_id=ids,
    sender_id=ids,
    sender_device_id=ids,
    user_id=ids,
    conversation_id=ids,
    payload=st.binary(max_size=20) | st.sampled_from([bytes(1_900), bytes(3_990), bytes(5_000)]),
    request_receipt=st.booleans(),
).map(message_pb2.Message.SerializeToString)
steps = st.sampled_from([1, 2, 300, (1 << 40) - 1, 1 << 50])
fields = st.tuples(
    st.sampled_from([0, 5, 1 << 41]), st.integers(0, 2), messages, st.booleans(), st.booleans()
)


def rows_of(store: HistoryStore, log: history_rows.Place = LOG) -> list[bytes]:
    return [row for _, row in store.state.scan(*log.all(ENTRY))]


def everything(store: HistoryStore, log: history_rows.Place = LOG) -> list[Entry]:
    return list(entries.scan(store.state, log, 0, 1 << 60))


def packed(count: int, to: str = "bob", size: int = 0) -> tuple[HistoryStore, list[int]]:
    store = HistoryStore()
    store.create_group("ada", "bob")
    revisions = [store.post("ada", to, f"<{number}>", size) for number in range(count)]
    store.settle(HOUR_MS)
    return store, revisions


@given(st.lists(st.tuples(steps, steps, fields), max_size=12))
def test_rows_restore_any_entries_byte_for_byte(drawn) -> None:
    revision, number, written = 0, 0, []
    for revision_step, number_step, rest in drawn:
        revision, number = revision + revision_step, number + number_step - 1
        written.append(Entry(revision, number, *rest))
    rows = [(LOG.key(ENTRY, last), row) for last, row in entry_blocks.rows(LOG, written)]
    assert [entry for each in rows for entry in entries.of_row(LOG, *each)] == written
    assert all(len(row) <= 4_072 for _, row in rows if entry_blocks.is_block(row))


def chat(count: int) -> list[Entry]:
    chance, result = random.Random(1), []
    for number in range(1, count + 1):
        message = message_pb2.Message(
            message_id=str(uuid.UUID(bytes=chance.randbytes(16))),
            sender_id=("ada", "bob")[number % 2],
            sender_device_id=UUID,
            user_id=("bob", "ada")[number % 2],
            payload=chance.randbytes(60),
            conversation_id="a conversation",
        )
        result.append(Entry(1_000 * number, number, DAY_MS * number, 0, message.SerializeToString()))
    return result


def test_a_60_byte_message_takes_less_than_100_bytes_and_the_format_is_fixed() -> None:
    rows = b"".join(row for _, row in entry_blocks.rows(LOG, chat(200)))
    assert len(rows) < 100 * 200
    assert hashlib.sha256(rows).hexdigest()[:16] == "4ff93c7f9cacf2e0"


def test_every_range_reads_the_same_in_both_directions() -> None:
    store, revisions = packed(7, size=1_200)
    revisions += [store.post("ada", "bob", "large", 5_000), store.post("bob", "ada", "new")]
    assert len(rows_of(store)) == 5
    for after, through in combinations(range(revisions[0] - 2, revisions[-1] + 2), 2):
        expected = [each for each in revisions if after < each <= through]
        for reverse in (False, True):
            found = entries.scan(store.state, LOG, after, through, reverse=reverse)
            assert [each.revision for each in found] == sorted(expected, reverse=reverse)
        found = entries.find(store.state, LOG, through)
        assert (found and found.revision) == (through if through in revisions else None)


def test_a_slow_conversation_fills_one_block_and_is_charged_the_same() -> None:
    store = HistoryStore()
    for number in range(10):
        store.post("ada", "bob", f"m{number}", 200)
        before = everything(store), sizes.history_bytes(store.state, "ada"), store.unread("bob", "ada")
        store.settle(DAY_MS)
        assert (
            everything(store),
            sizes.history_bytes(store.state, "ada"),
            store.unread("bob", "ada"),
        ) == before
    assert len(rows_of(store)) == 1
    assert store.findings() == []


def test_a_busy_conversation_is_packed_after_a_minute() -> None:
    store = HistoryStore()
    for number in range(32):
        store.post("ada", "bob", f"m{number}")
    store.settle(60_000)
    assert len(rows_of(store)) == 1


@pytest.mark.parametrize("to", ["bob", GROUP])
def test_replaced_and_deleted_text_leaves_the_block(to: str) -> None:
    store = HistoryStore()
    store.create_group("ada", "bob")
    address = {"group_id" if to == GROUP else "user_id": to}
    for name in "abc":
        store.send(name, keep_history=True, payload=f"secret {name}".encode(), **address)
    store.settle(HOUR_MS)
    store.edit("ada", to, "a", "long", 5_000)
    store.delete("ada", to, "b")
    assert store.texts("ada", to) == ["long", "", "secret c"]
    store.delete("ada", to, "a")
    assert [store.contains(f"secret {name}") for name in "abc"] == [False, False, True]
    assert store.findings() == []


def test_a_removed_entry_leaves_none_of_its_ids() -> None:
    store = HistoryStore()
    store.send("first", keep_history=True, conversation_id="topic")
    store.now_ms += HOUR_MS // 2
    revisions = [store.post("ada", "bob", name) for name in ("second", "third", "fourth")]
    store.settle(HOUR_MS)
    store.clear("ada", "bob", revisions[0])
    store.settle()
    (row,) = rows_of(store)
    assert [each for each in (b"first", b"topic", b"second", b"third") if each in row] == [b"third"]


def test_retention_removes_single_entries_of_a_block() -> None:
    store, _ = packed(6)
    settings = {"history_retention": {"max_messages": 4}}
    store.do("update_user_settings", settings_pb2.UpdateUserSettingsRequest(user_id="bob", settings=settings))
    store.settle()
    store.post("ada", "bob", "<6>")
    assert (store.texts("bob", "ada"), store.unread("bob", "ada")) == (["<3>", "<4>", "<5>", "<6>"], 4)
    assert store.findings() == []


def test_a_send_to_a_full_conversation_rewrites_no_block() -> None:
    store, _ = packed(12, size=900)
    settings = {"history_retention": {"max_messages": 12}}
    store.do("update_user_settings", settings_pb2.UpdateUserSettingsRequest(user_id="ada", settings=settings))
    blocks = set(rows_of(store))
    for number in range(6):
        store.post("ada", "bob", f"m{number}")
        assert set(filter(entry_blocks.is_block, rows_of(store))) < blocks
    assert len(store.texts("ada", "bob")) == 12


@pytest.mark.parametrize("revision", [500, 1_500, 41_500, 42_500, 59_500])
def test_a_late_entry_takes_its_place_among_full_blocks(revision: int) -> None:
    store, written = HistoryStore(), chat(60)
    for last, row in entry_blocks.rows(LOG, written):
        store.state.put(LOG.key(ENTRY, last), row, None)
    late = Entry(revision, revision // 1_000, 7, 0, written[0].message, is_numbered=False)
    entries.insert(UserSpace(KvSpace(store.state, 1), 0, Touched(), store.level), LOG, late)
    assert everything(store) == sorted([*written, late], key=lambda each: each.revision)


def test_erasure_leaves_no_block_and_no_timer() -> None:
    store, _ = packed(3)
    store.post("ada", "bob", "waits for its timer")
    store.do("erase_user", admin_pb2.EraseUserRequest(user_id="ada"))
    assert not [each for each in store.state.rows if LOG.owner in each]
    store.settle(HOUR_MS)
    assert len(store.texts("bob", "ada")) == 4
    assert store.findings() == []


def test_a_block_enters_the_log_of_another_cell_without_contents() -> None:
    ((last, row),) = entry_blocks.rows(LOG, written := chat(40))
    row_key = LOG.key(ENTRY, last)
    bare = without_content(row_key, row)
    assert without_content(row_key, bare) == bare
    for before, after in zip(written, entries.of_row(LOG, row_key, bare), strict=True):
        message = message_pb2.Message.FromString(before.message)
        expected = message_pb2.Message(message_id=message.message_id, sender_id=message.sender_id)
        assert (after.revision, after.message) == (before.revision, expected.SerializeToString())


def test_idle_history_is_packed_after_an_upgrade_and_delays_no_other_timer(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(packing, "ROWS_AT_ONCE", 2)
    monkeypatch.setattr(timers, "BACKGROUND_WORK_MAX", 1)
    store = HistoryStore(("ada", "phone"), ("bob", "phone"), ("cy", "phone"))
    store.level = 2
    for number in range(20):
        store.post("ada", "bob", f"m{number}")
    store.settle(DAY_MS)
    before = everything(store)
    assert len(rows_of(store)) == 20
    store.level = 3
    store.disappear_after("ada", "cy", 1)
    store.post("ada", "cy", "brief")
    store.pass_time(10)
    store.pass_time(1_000)
    assert store.texts("cy", "ada") == []
    assert len(rows_of(store)) > 10
    store.settle()
    assert (len(rows_of(store)), everything(store)) == (1, before)
    assert store.findings() == []


def test_a_backlog_is_packed_in_short_commands() -> None:
    """The leader proposes them one after another, and each delays the writes behind it."""
    store = HistoryStore()
    store.level = 2
    for number in range(800):
        store.post("ada", "bob", f"m{number}")
    store.level = 3
    assert store.settle() >= 3
    assert len(rows_of(store)) < 20


def test_a_step_of_check_is_bounded_by_entries_and_not_by_blocks() -> None:
    check = StateCheck(packed(60)[0].state)
    while check.step(10):
        pass
    assert check.checked_rows > 3 * 60  # each message is in two histories and one queue


@pytest.mark.parametrize(
    "damage",
    [lambda row: row[:-1], lambda row: row[:34] + b"\x09" + row[35:], lambda row: b"\xff" * 8 + row[8:]],
)
def test_check_reports_a_damaged_block(damage) -> None:
    store, revisions = packed(3)
    store.state.rows[LOG.key(ENTRY, revisions[-1])] = damage(rows_of(store)[0])
    assert store.findings()

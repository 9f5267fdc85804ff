"""Stored unread counts of data from feature level 2, and their invariant checks."""

from __future__ import annotations

import pytest

from kvraft.machine.users.check import StateCheck
from kvraft.machine.users.core import keys
from kvraft.machine.users.history import conversations, history_rows, unread
from kvraft.v1 import admin_pb2, history_pb2, message_pb2
from tests.unit.machine.users.message_store import DAY_MS, MessageStore

BOB = keys.user_key("bob")
PEERS = [f"peer{each:03}" for each in range(3 * unread.COUNTED_AT_ONCE + 1)]


def findings(store: MessageStore) -> list[str]:
    check = StateCheck(store.state)
    while check.step(1_000):
        pass
    return [each.detail for each in check.findings]


def total(store: MessageStore) -> int:
    stored, uncounted = unread.find(store.state, BOB)
    rest = conversations.without_stored_counts(store.state, "bob", history_rows.GROUP, uncounted)
    return stored + sum(conversations.find(store.state, place).unread_count() for place, _ in rest)


def delete(store: MessageStore, sender_id: str, message_id: str) -> None:
    request = message_pb2.DeleteMessageRequest(message_id=message_id, sender_id=sender_id, user_id="bob")
    assert store.do("delete_message", request).deleted


def test_conversations_of_level_2_are_counted_by_later_writes() -> None:
    store = MessageStore()
    store.level = 2
    for peer in PEERS:
        store.send("first", sender_id=peer, keep_history=True)
        store.send("second", sender_id=peer, keep_history=True)
    delete(store, PEERS[40], "first")
    assert store.state.get(BOB + history_rows.UNREAD) is None
    store.level, expected = 3, 2 * len(PEERS) - 1
    read = history_pb2.MarkReadRequest(user_id="bob", peer_id=PEERS[-2], through_revision=1 << 40)
    for write, change in (
        (lambda: delete(store, PEERS[0], "second"), -1),
        (lambda: store.send(sender_id=PEERS[-1], keep_history=True), 1),  # not counted yet
        (lambda: delete(store, PEERS[1], "second"), -1),
        (lambda: store.do("mark_read", read), -2),
        (lambda: store.send(sender_id=PEERS[40], keep_history=True), 1),
        (lambda: store.send(sender_id="bob", user_id="ada", keep_history=True), 0),
    ):
        assert unread.find(store.state, BOB)[1]
        write()
        expected += change
        assert (total(store), findings(store)) == (expected, [])
    assert unread.find(store.state, BOB) == (expected, b"")
    store.do("update_quotas", admin_pb2.UpdateQuotasRequest(history_retention={"max_age": {"seconds": 1}}))
    store.pass_time(400 * DAY_MS)
    assert (unread.find(store.state, BOB), findings(store)) == ((0, b""), [])


def test_next_owner_of_an_erased_id_has_no_unread_messages() -> None:
    store = MessageStore()
    store.send(keep_history=True)
    store.do("erase_user", admin_pb2.EraseUserRequest(user_id="bob"))
    store.register("bob", "phone")
    assert (total(store), findings(store)) == (0, [])


@pytest.mark.parametrize(
    ("sum_row", "finding"),
    [((2).to_bytes(8), "the unread total is 2"), (None, "stores 1 unread messages instead of 0")],
)
def test_state_check_detects_a_wrong_unread_total(sum_row: bytes | None, finding: str) -> None:
    store = MessageStore()
    store.send(keep_history=True)
    del store.state.rows[BOB + history_rows.UNREAD]
    if sum_row is not None:
        store.state.rows[BOB + history_rows.UNREAD] = sum_row
    (found,) = findings(store)
    assert finding in found

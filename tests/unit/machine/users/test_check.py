"""The invariant check finds each planted violation, and none in a state that commands produced."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from typing import Any

import pytest
from google.protobuf.message import Message

from kvraft.internal.v1 import row_pb2
from kvraft.machine.users.check import StateCheck
from kvraft.machine.users.core import keys, timers
from kvraft.machine.users.core.invariants import Finding
from kvraft.machine.users.queues.queue_rows import EntryRow, QueueRow
from kvraft.v1 import contact_pb2, group_pb2, message_pb2, session_pb2
from tests.unit.machine.users.message_store import MessageStore
from tests.unit.machine.users.test_erasure import erase, live_a_life

ERIN = "erin"
QUEUE = keys.queue_key(ERIN, "phone")


@pytest.fixture
def store() -> MessageStore:
    """Something of everything: erin has a queue with entries 2..32 on each device, and is in group g."""
    store = MessageStore(("ada", "phone"), ("bob", "phone"))
    live_a_life(store, store.grant())
    store.create_group("ada", ERIN)
    store.send(group_id="g")
    erase(store, "bob")
    return store


def findings(store: MessageStore, rows_at_once: int = 7) -> list[Finding]:
    check = StateCheck(store.state)
    while check.step(rows_at_once):
        assert 0 <= check.progress <= 1
    assert check.progress == 1
    assert check.checked_rows > 0
    return check.findings


def change(store: MessageStore, row_key: bytes, kind: type[Message], **fields: Any) -> None:
    row = kind.FromString(store.state.rows[row_key])
    for name, value in fields.items():
        setattr(row, name, value)
    store.state.rows[row_key] = row.SerializeToString(deterministic=True)


def first_key(store: MessageStore, prefix: bytes) -> bytes:
    return next(key for key in store.rows() if key.startswith(prefix))


def delete(store: MessageStore, row_key: bytes) -> None:
    del store.state.rows[row_key]


def session_of_erin(store: MessageStore) -> session_pb2.Session:
    return session_pb2.Session.FromString(store.state.rows[keys.session_key(ERIN, "phone")])


def contact_of_erin(store: MessageStore) -> contact_pb2.Contact:
    return contact_pb2.Contact.FromString(store.state.rows[keys.contact_key(ERIN, "ada")])


def entry_with_body(store: MessageStore) -> tuple[bytes, EntryRow]:
    for row_key, row in store.state.scan(*keys.entry_range(QUEUE, 0)):
        entry = EntryRow.decode(row)
        if entry.body_id:
            return row_key, entry
    raise AssertionError("no message is shared")


def body_of_erin(store: MessageStore) -> bytes:
    _, entry = entry_with_body(store)
    return keys.body_key(entry.body_owner, entry.body_id)


def due_of_erin(store: MessageStore) -> bytes:
    return keys.due_key(store.queue(ERIN).due_ms, ERIN, "phone")


def slot_of_erin(store: MessageStore) -> bytes:
    row_key = due_of_erin(store)
    first, _ = next(store.state.scan(*keys.due_range(keys.slot_of_row(row_key))))
    return keys.due_slot_key(keys.queue_of_due_row(first)[0], keys.slot_of_row(first))


def lease_slot_of_erin(store: MessageStore) -> bytes:
    return keys.BY_LEASE.slot_key(session_of_erin(store).lease_id, keys.slot_of_row(keys.user_key(ERIN)))


def forget_user(store: MessageStore) -> None:
    delete(store, keys.user_key(ERIN))


def lose_entry(store: MessageStore) -> None:
    delete(store, keys.entry_key(QUEUE, 5))


def count(**fields: int) -> Callable[[MessageStore], None]:
    return lambda store: change(store, keys.user_key(ERIN), row_pb2.UserRow, **fields)


def queue(**fields: int) -> Callable[[MessageStore], None]:
    def spoil(store: MessageStore) -> None:
        store.state.rows[QUEUE] = replace(QueueRow.decode(store.state.rows[QUEUE]), **fields).encode()

    return spoil


PLANTED: list[tuple[str, Callable[[MessageStore], None], str, str]] = [
    ("contacts", count(contacts=9), "COUNTER_LAW", "contacts is 9, but the actual count is 2"),
    (
        "deletions",
        count(deleted_contacts=9),
        "COUNTER_LAW",
        "deleted_contacts is 9, but the actual count is 1",
    ),
    ("blocked", count(blocked=9), "COUNTER_LAW", "blocked is 9, but the actual count is 1"),
    ("groups", count(groups=9), "COUNTER_LAW", "groups is 9, but the actual count is 1"),
    ("acked", queue(acked=9), "COUNTER_LAW", "are accounted for"),
    ("live", queue(live=9), "COUNTER_LAW", "live is 9"),
    ("live bytes", queue(live_bytes=9), "COUNTER_LAW", "live_bytes is 9"),
    ("scheduled", queue(scheduled=9), "COUNTER_LAW", "scheduled is 9, but the actual count is 1"),
    ("dead letters", queue(dead_letters=9), "COUNTER_LAW", "dead_letters is 9, but the actual count is 1"),
    ("ack floor", queue(ack_floor=9), "COUNTER_LAW", "ack_floor is 9, but all messages up to 1 are removed"),
    ("entry lost", lose_entry, "COUNTER_LAW", "but the actual count is"),
    (
        "members",
        lambda store: change(store, keys.group_key("g"), group_pb2.Group, member_count=9),
        "COUNTER_LAW",
        "member_count is 9, but the actual count is 2",
    ),
    (
        "owner",
        lambda store: change(
            store, keys.member_key("g", "ada"), group_pb2.GroupMember, role=group_pb2.GROUP_ROLE_MEMBER
        ),
        "COUNTER_LAW",
        "no owner",
    ),
    ("user", forget_user, "DANGLING_REFERENCE", "does not exist"),
    ("queue", lambda store: delete(store, QUEUE), "DANGLING_REFERENCE", "does not exist"),
    ("group", lambda store: delete(store, keys.group_key("g")), "DANGLING_REFERENCE", "does not exist"),
    (
        "member",
        lambda store: delete(store, keys.member_key("g", ERIN)),
        "DANGLING_REFERENCE",
        "but the group has no matching member",
    ),
    (
        "membership",
        lambda store: delete(store, keys.user_group_key(ERIN, "g")),
        "DANGLING_REFERENCE",
        "has no matching membership row",
    ),
    (
        "time of joining",
        lambda store: store.state.rows.__setitem__(keys.user_group_key(ERIN, "g"), (7).to_bytes(8)),
        "DANGLING_REFERENCE",
        "joined group 'g' at revision 7, but the group has no matching member",
    ),
    (
        "lease",
        lambda store: delete(store, b"\x02\x01" + session_of_erin(store).lease_id.to_bytes(8)),
        "DANGLING_REFERENCE",
        "which no longer exists",
    ),
    (
        "device",
        lambda store: store.state.rows.__setitem__(
            keys.session_key(ERIN, "watch"), session_of_erin(store).SerializeToString()
        ),
        "DANGLING_REFERENCE",
        "not registered",
    ),
    (
        "body",
        lambda store: [
            delete(store, each)
            for each in (body_of_erin(store), keys.body_references_key(body_of_erin(store)))
        ],
        "DANGLING_REFERENCE",
        "is missing, but",
    ),
    (
        "references",
        lambda store: store.state.rows.__setitem__(
            keys.body_references_key(body_of_erin(store)), (9).to_bytes(4)
        ),
        "REFERENCE_COUNT",
        "2 entries refer to it, but its reference count is 9",
    ),
    (
        "uncounted",
        lambda store: delete(store, keys.body_references_key(body_of_erin(store))),
        "REFERENCE_COUNT",
        "no reference count",
    ),
    (
        "orphan",
        lambda store: [
            store.state.rows.__setitem__(keys.body_key("ada", 999), b""),
            store.state.rows.__setitem__(
                keys.body_references_key(keys.body_key("ada", 999)), (1).to_bytes(4)
            ),
        ],
        "ORPHANED_BODY",
        "reference count is 1",
    ),
    (
        "due",
        lambda store: delete(store, due_of_erin(store)),
        "MISPLACED_INDEX",
        "missing from the deadline index",
    ),
    (
        "due twice",
        lambda store: store.state.rows.__setitem__(keys.due_key(7, ERIN, "phone"), b""),
        "MISPLACED_INDEX",
        "different time in the deadline index",
    ),
    (
        "slot that is due",
        lambda store: delete(store, slot_of_erin(store)),
        "MISPLACED_INDEX",
        "missing from the deadline index",
    ),
    (
        "slot in which nothing is due",
        lambda store: store.state.rows.__setitem__(keys.due_slot_key(7, 7), b""),
        "MISPLACED_INDEX",
        "is indexed at 7",
    ),
    ("due too late", queue(due_ms=1 << 50), "MISPLACED_INDEX", "the next deadline is"),
    (
        "collapse key",
        lambda store: delete(store, first_key(store, keys.collapse_row_key(QUEUE, "position"))),
        "MISPLACED_INDEX",
        "missing from the collapse key index",
    ),
    (
        "collapse key of nothing",
        lambda store: store.state.rows.__setitem__(keys.collapse_row_key(QUEUE, "x"), (999).to_bytes(8)),
        "MISPLACED_INDEX",
        "the missing message 999",
    ),
    (
        "expiry",
        lambda store: delete(store, next(iter(store.state.scan(*keys.expiry_range(QUEUE))))[0]),
        "MISPLACED_INDEX",
        "missing from the expiry index",
    ),
    (
        "session of lease",
        lambda store: delete(
            store, keys.BY_LEASE.session_key(session_of_erin(store).lease_id, ERIN, "phone")
        ),
        "MISPLACED_INDEX",
        "not listed under lease",
    ),
    (
        "lease of session",
        lambda store: delete(store, keys.session_key(ERIN, "phone")),
        "MISPLACED_INDEX",
        "that does not belong to it",
    ),
    (
        "slot of lease",
        lambda store: delete(store, lease_slot_of_erin(store)),
        "MISPLACED_INDEX",
        "but no index row",
    ),
    (
        "slot without sessions",
        lambda store: store.state.rows.__setitem__(keys.BY_LEASE.slot_key(7, 7), b""),
        "MISPLACED_INDEX",
        "slot 7, but has no sessions",
    ),
    (
        "contact change",
        lambda store: delete(
            store, keys.contact_change_key(ERIN, contact_of_erin(store).mod_revision, "ada")
        ),
        "MISPLACED_INDEX",
        "is not indexed under revision",
    ),
    (
        "contact",
        lambda store: delete(store, keys.contact_key(ERIN, "ada")),
        "MISPLACED_INDEX",
        "does not have that revision",
    ),
    (
        "deletion",
        lambda store: delete(store, keys.contact_deletion_key(ERIN, "gone")),
        "MISPLACED_INDEX",
        "does not have that revision",
    ),
    (
        "unreadable user",
        lambda store: store.state.rows.__setitem__(keys.user_key(ERIN), b"\xff\xff"),
        "UNREADABLE_ROW",
        "cannot be read",
    ),
    (
        "unreadable contact",
        lambda store: store.state.rows.__setitem__(keys.contact_key(ERIN, "ada"), b"\xff\xff"),
        "UNREADABLE_ROW",
        "row ",
    ),
    (
        "unreadable body",
        lambda store: store.state.rows.__setitem__(body_of_erin(store), b"\xff\xff"),
        "UNREADABLE_ROW",
        "",
    ),
    (
        "unreadable audit entry",
        lambda store: store.state.rows.__setitem__(keys.audit_key(1), bytes(8) + b"\xff\xff"),
        "UNREADABLE_ROW",
        "row ",
    ),
    (
        "unknown row",
        lambda store: store.state.rows.__setitem__(keys.user_key(ERIN) + b"?", b""),
        "UNREADABLE_ROW",
        "unknown kind",
    ),
]


def test_state_check_counts_each_row_once(store: MessageStore) -> None:
    check = StateCheck(store.state)
    while check.step(7):
        pass
    spaces = (
        keys.OWNED,
        keys.SHARED_BODIES,
        keys.BY_LEASE.slots,
        keys.SENT,
        keys.DUE,
        keys.DUE_SLOTS,
        keys.AUDIT,
        keys.DELETIONS,
        timers.ALL,
    )
    rows = [sum(1 for _ in store.state.scan(*space)) for space in spaces]
    assert all(rows)
    assert check.checked_rows == sum(rows)


def test_state_check_passes_on_a_state_built_by_commands(store: MessageStore) -> None:
    assert findings(store) == []
    assert findings(store, rows_at_once=100_000) == []


@pytest.mark.parametrize(
    ("plant", "law", "detail"), [each[1:] for each in PLANTED], ids=[each[0] for each in PLANTED]
)
def test_state_check_detects_a_planted_violation(
    store: MessageStore, plant: Callable[[MessageStore], None], law: str, detail: str
) -> None:
    plant(store)
    found = findings(store)
    assert any(each.law == law and detail in each.detail for each in found), found


def test_state_check_finding_names_its_location(store: MessageStore) -> None:
    queue(acked=9)(store)
    (found,) = findings(store)
    assert found.subject == "user erin, device phone"


def test_state_check_passes_on_an_empty_state() -> None:
    store = MessageStore()
    store.state.rows.clear()
    check = StateCheck(store.state)
    assert not check.step(10)
    assert (check.findings, check.checked_rows, check.progress) == ([], 0, 1.0)


def test_state_check_detects_an_unassigned_sequence_number(store: MessageStore) -> None:
    row_key, entry = entry_with_body(store)
    store.state.rows[keys.entry_key(QUEUE, 999)] = entry.encode()
    assert any("message 999 exists" in each.detail for each in findings(store))
    assert row_key in store.state.rows
    assert message_pb2.Message.FromString(store.state.rows[body_of_erin(store)]).sender_id == "ada"

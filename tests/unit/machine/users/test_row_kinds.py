"""One declaration of a kind of row covers its timer, the check and an erasure. `test_moves` moves one."""

from __future__ import annotations

import pytest

from kvraft.machine.keys import timer_key
from kvraft.machine.users import erasure
from kvraft.machine.users.core import keys, row_kinds, timers
from kvraft.machine.users.core.invariants import DANGLING_REFERENCE, MISPLACED_INDEX, UNREADABLE_ROW, Report
from kvraft.machine.users.core.row_kinds import USER, Kind, Pass, Timer
from kvraft.machine.users.core.space import UserSpace
from kvraft.storage.state import sizes
from tests.unit.machine.users.message_store import MessageStore
from tests.unit.machine.users.test_check import findings
from tests.unit.machine.users.test_erasure import erase, state_of_others

TAG, TIMER = b"z", b"Z"
LIFETIME_MS = 60_000


def reminder_rows(user_id: str, due_ms: int, text: bytes = b"call") -> dict[bytes, bytes]:
    """Returns a row of the new kind, its timer and its index entry."""
    row_key = keys.user_key(user_id) + TAG + b"first"
    return {
        row_key: b"%d %b" % (due_ms, text),
        timer_key(due_ms, TIMER, row_key): keys.NO_ROW,
        index_key(row_key): keys.NO_ROW,
    }


def index_key(row_key: bytes, _: bytes = b"") -> bytes:
    return b"\x1f" + row_key


def expire(space: UserSpace, row_key: bytes) -> None:
    space.delete(row_key, space.get(row_key))
    space.delete(index_key(row_key), keys.NO_ROW)


def check_text(report: Report, _: bytes, row: bytes) -> None:
    if row.endswith(b" "):
        report.found(DANGLING_REFERENCE, "reminder", "has no text")


def declare_reminders(patch: pytest.MonkeyPatch, **fields: object) -> None:
    """Declares a kind that the product does not know, until the end of the test."""
    patch.setattr(row_kinds, "KINDS", dict(row_kinds.KINDS))
    patch.setattr(timers, "HANDLERS", dict(timers.HANDLERS))
    timer = Timer(TIMER, lambda row: int(row.partition(b" ")[0]), expire)
    Kind(USER, TAG, "accounts", [timer], index_key=index_key, check=check_text, **fields).declare()


def test_the_timer_of_a_new_kind_fires(monkeypatch: pytest.MonkeyPatch) -> None:
    declare_reminders(monkeypatch)
    store = MessageStore()
    rows = reminder_rows("bob", store.now_ms + LIFETIME_MS)
    store.state.rows.update(rows)
    store.pass_time(LIFETIME_MS - 1)
    assert rows.keys() <= store.rows().keys()
    store.pass_time(1)
    assert not rows.keys() & store.rows().keys()


def test_the_check_covers_a_new_kind(monkeypatch: pytest.MonkeyPatch) -> None:
    store = MessageStore()
    rows = reminder_rows("bob", 7)
    row_key, timer, entry = rows

    def found_with(changes: dict[bytes, bytes | None]) -> list[tuple[str, str]]:
        planted = {key: row for key, row in (rows | changes).items() if row is not None}
        store.state.rows.update(planted)
        found = [(each.law, each.subject) for each in findings(store)]
        for key in planted:
            del store.state.rows[key]
        return found

    assert found_with({}) == [(UNREADABLE_ROW, "user bob")]
    declare_reminders(monkeypatch)
    assert found_with({}) == []
    assert found_with({timer: None}) == found_with({entry: None}) == [(MISPLACED_INDEX, "user bob")]
    assert found_with({row_key: None}) == [(MISPLACED_INDEX, "timers")]
    assert found_with({row_key: b"8 call"}) == [(MISPLACED_INDEX, "user bob"), (MISPLACED_INDEX, "timers")]
    assert found_with({row_key: b"soon"}) == [(UNREADABLE_ROW, "user bob"), (MISPLACED_INDEX, "timers")]
    assert found_with({row_key: b"7 "}) == [(DANGLING_REFERENCE, "reminder")]


def test_an_erasure_covers_a_new_kind(monkeypatch: pytest.MonkeyPatch) -> None:
    seen = []

    declare_reminders(monkeypatch, on_erase=[Pass(9, TAG, lambda _, row_key, __: seen.append(row_key))])
    store = MessageStore()
    store.state.rows.update(reminder_rows("bob", store.now_ms + LIFETIME_MS))
    before = state_of_others(store)
    store.register("erin", "phone")
    store.state.rows.update(rows := reminder_rows("erin", store.now_ms + LIFETIME_MS))

    erase(store, "erin")

    assert seen == list(rows)[:1]
    assert state_of_others(store) == before


def test_a_tag_or_a_kind_of_timer_cannot_be_declared_twice(monkeypatch: pytest.MonkeyPatch) -> None:
    declare_reminders(monkeypatch)
    with pytest.raises(AssertionError, match="declared twice"):
        Kind(USER, TAG, "accounts").declare()
    with pytest.raises(AssertionError, match="already has a handler"):
        Kind(USER, b"Y", "accounts", [Timer(TIMER, int, lambda *_: None)]).declare()


def test_storage_counts_each_kind_under_its_declared_size_class() -> None:
    for kind in row_kinds.KINDS.values():
        row_key = keys.OWNED[0] + b"\xab\xcd" + bytes((kind.owner,)) + b"ann\0" + kind.tag
        assert sizes.KINDS[sizes.kind_of(row_key)] == kind.size_class, kind


@pytest.mark.parametrize(
    ("size_class", "first"),
    {"accounts": 0x80, "history": 0x90, "queues": 0xA0, "groups": 0xB0, "media": 0xC0, "push": 0xD0}.items(),
)
def test_storage_counts_a_new_tag_under_its_size_class(size_class: str, first: int) -> None:
    row_keys = [keys.user_key("ann") + bytes((tag,)) for tag in range(first, first + 16)]
    assert {sizes.KINDS[sizes.kind_of(each)] for each in row_keys} == {size_class}


NOT_EXPORTED = {
    b"\x80": "exists only for a user who is being erased",
    b"\x91": "digests of the IDs of imported messages, which are exported with the history",
    b"\xa1": "exists only while messages are being removed",
    b"\xa2": "holds no ID or content",
    b"a": "an index of threads",
    b"u": "sums over threads",
    b"x": "holds no ID or content",
    b"y": "holds no ID or content",
}


def test_each_user_row_kind_is_exported_or_listed_as_exempt() -> None:
    without_export = {kind.tag for kind in row_kinds.of_users() if kind.export is None}
    assert without_export == NOT_EXPORTED.keys()


def test_erasure_steps_have_distinct_ranks() -> None:
    ranks = [*erasure._PARTS, *(each.rank for kind in row_kinds.of_users() for each in kind.on_erase)]
    assert len(ranks) == len(set(ranks))

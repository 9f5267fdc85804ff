"""The journal, and the pages that Synchronize reads from it."""

from __future__ import annotations

import base64
from collections.abc import Iterator

import pytest

from kvraft.api.errors import RequestError
from kvraft.api.limits import DAY_MS
from kvraft.api.reasons import Reason
from kvraft.machine.machine import read_memory
from kvraft.machine.users.core import keys
from kvraft.machine.users.history import journal
from kvraft.rpc.users.history import sync_cursor, synchronization
from kvraft.storage.interfaces import StateReader
from kvraft.v1 import admin_pb2, group_pb2, message_pb2
from kvraft.v1.history_pb2 import SynchronizeResponse
from tests.unit.machine.users.history_store import GROUP, HistoryStore
from tests.unit.machine.users.test_read_markers import connect

ALL = 1 << 52


class Counting:
    """Counts the rows that are read."""

    def __init__(self, state: StateReader) -> None:
        self._state, self.rows = state, 0

    def get(self, key: bytes) -> bytes | None:
        self.rows += 1
        return self._state.get(key)

    def scan(
        self, start: bytes, end: bytes | None, *, reverse: bool = False
    ) -> Iterator[tuple[bytes, bytes]]:
        for row in self._state.scan(start, end, reverse=reverse):
            self.rows += 1
            yield row


class Store(HistoryStore):
    def synchronize(
        self, cursor: str = "", user_id: str = "bob", page_size: int = 50, *, snapshot: bool = False
    ) -> SynchronizeResponse:
        start, self.reader = sync_cursor.Position(*read_memory(self.state)), Counting(self.state)
        query = synchronization.Query(
            user_id, sync_cursor.decode(user_id, cursor), page_size, start, self.now_ms, snapshot
        )
        return synchronization.read_page(query, self.reader, frozenset())

    def journal_rows(self) -> list[bytes]:
        return [row for _, row in self.state.scan(*keys.of_user_range("bob", journal.TAG))]


@pytest.fixture
def store() -> Store:
    return Store()


def texts(entries) -> list[str]:
    return [each.message.payload.decode().rstrip() for each in entries]


def rows_for_10_changes(conversations: int) -> int:
    store, peers = Store(), [f"peer{number}" for number in range(conversations)]
    store.state._check = lambda *_, **__: None  # it would take most of the time
    for peer in peers:
        store.mark_read("bob", peer, store.post(peer, "bob", "old"))
        store.purge("bob", "phone")
    cursor, changed = store.synchronize().cursor, peers[:: conversations // 10]
    for peer in changed[:4]:
        store.post(peer, "bob", "new")
    for peer in changed[4:7]:
        store.edit(peer, "bob", "old", "edited")
    for peer in changed[7:]:
        store.clear("bob", peer)
    assert [each.peer_id for each in store.synchronize(cursor).changes] == changed
    return store.reader.rows


@pytest.mark.parametrize("many", [1_000, pytest.param(10_000, marks=pytest.mark.nightly)])
def test_10_changes_cost_the_same_with_few_and_with_many_conversations(many: int) -> None:
    assert abs(rows_for_10_changes(many) - rows_for_10_changes(100)) <= 1  # the journal's head may be sealed


def test_synchronize_returns_only_changes(store: Store) -> None:
    first, *_ = [store.post("ada", "bob", each) for each in ("one", "two", "three")]
    cursor = store.synchronize().cursor
    store.edit("ada", "bob", "one", "edited")
    store.delete("ada", "bob", "two")
    store.post("ada", "bob", "four")
    store.mark_read("bob", "ada", first)
    response = store.synchronize(cursor)
    (change,) = response.changes
    assert (texts(change.entries), texts(change.updated_entries)) == (["four"], ["edited", ""])
    assert (change.conversation.unread_count, change.conversation.read_revision) == (2, first)
    assert store.synchronize(cursor) == response
    assert not store.synchronize(response.cursor).changes
    assert store.reader.rows < 10


def test_a_conversation_that_changes_between_pages_is_returned_with_all_its_changes(store: Store) -> None:
    cursor = store.synchronize().cursor
    for peer in ("p1", "p2", "p3"):
        store.post(peer, "bob", "one")
    first = store.synchronize(cursor, page_size=1)
    for peer in ("p1", "p2"):
        store.post(peer, "bob", "two")
    rest = store.synchronize(first.cursor)
    assert (first.has_more, rest.has_more) == (True, False)
    assert [(each.peer_id, texts(each.entries)) for each in (*first.changes, *rest.changes)] == [
        ("p1", ["one"]),
        ("p3", ["one"]),
        ("p1", ["one", "two"]),
        ("p2", ["one", "two"]),
    ]


def test_too_many_entries_reset_the_timeline(store: Store) -> None:
    cursor = store.synchronize().cursor
    for count, is_reset in ((100, False), (101, True)):
        for number in range(len(store.texts("bob", "ada")), count):
            store.post("ada", "bob", str(number))
        (change,) = store.synchronize(cursor).changes
        assert (change.reset_timeline, texts(change.entries)) == (is_reset, store.texts("bob", "ada")[-100:])


def test_a_reset_for_too_many_changes_tells_which_entries_are_unchanged(store: Store) -> None:
    first, second = (store.post("ada", "bob", each) for each in ("one", "two"))
    cursor = store.synchronize().cursor
    third, *_ = [store.post("ada", "bob", str(number)) for number in range(101)]
    assert second <= store.synchronize(cursor).changes[0].unchanged_through_revision < third
    store.edit("ada", "bob", "two", "edited")
    assert first <= store.synchronize(cursor).changes[0].unchanged_through_revision < second
    store.clear("bob", "ada", first)
    assert not store.synchronize(cursor).changes[0].HasField("unchanged_through_revision")


def test_a_snapshot_has_the_newest_conversations_first_and_then_groups_and_settings(store: Store) -> None:
    store.create_group("ada", "bob")
    store.update_group(title="Team")
    store.register("cyd", "phone")
    store.disappear_after("bob", "cyd", 60)
    for peer, text in (("p1", "one"), ("p2", "two"), ("p1", "three")):
        store.post(peer, "bob", text)
    response = store.synchronize(snapshot=True)
    assert (response.reload, response.snapshot, response.has_more) == (True, True, False)
    assert [
        (each.peer_id or each.group.title, texts(each.entries), each.conversation.unread_count)
        for each in response.changes
    ] == [("p1", ["three"], 2), ("p2", ["two"], 1), ("Team", [], 0), ("cyd", [], 0)]
    assert response.changes[-1].settings.disappear_after.seconds == 60
    assert not store.synchronize(response.cursor, snapshot=True).changes


def test_a_conversation_that_overtakes_the_pages_of_a_snapshot_is_returned_whole(store: Store) -> None:
    for peer in ("p1", "p2", "p3"):
        store.post(peer, "bob", "one")
    pages = [store.synchronize(page_size=1, snapshot=True)]
    store.post("p1", "bob", "two")
    while pages[-1].has_more:
        pages.append(store.synchronize(pages[-1].cursor, page_size=1, snapshot=True))
    assert [each.reload for each in pages] == [True, False, False]
    assert [
        (each.peer_id, each.reset_timeline, texts(each.entries)) for p in pages for each in p.changes
    ] == [
        ("p3", True, ["one"]),
        ("p2", True, ["one"]),
        ("p1", True, ["one", "two"]),
    ]


def test_the_first_page_of_a_snapshot_costs_the_same_with_few_and_with_many_conversations() -> None:
    costs = []
    for count in (20, 200):
        store = Store()
        store.state._check = lambda *_, **__: None
        for number in range(count):
            store.post(f"peer{number}", "bob", "one")
        store.synchronize(page_size=10, snapshot=True)
        costs.append(store.reader.rows)
    assert costs[0] == costs[1]


def test_a_cursor_of_an_earlier_cluster_with_the_same_revisions_reloads(store: Store) -> None:
    store.post("ada", "bob", "old")
    cursor, recreated = store.synchronize().cursor, Store()
    revision, _ = read_memory(store.state)
    recreated.pass_time(60_000)
    recreated.register("cyd", "phone")
    for number in range(revision + 1):
        recreated.post("ada", "cyd", str(number))
    position = sync_cursor.decode("bob", cursor).since._replace(revision=read_memory(recreated.state)[0])
    assert recreated.synchronize(sync_cursor.encode("cyd", sync_cursor.Cursor(position)), "cyd").reload


def test_connected_devices_learn_of_a_group_without_events_at_once(store: Store) -> None:
    def notified() -> list[tuple[str, str]]:
        receipts = [(device, each) for device, each in store.machine.touched.receipts if each]
        assert all(message_pb2.Message.FromString(each).event.HasField("synchronize") for _, each in receipts)
        return list(dict.fromkeys(device for device, _ in receipts))

    store.register("cyd", "phone")
    connect(store, "bob", ephemeral_read_receipts=True)
    connect(store, "cyd")
    group = group_pb2.Group(group_id=GROUP)
    store.do("create_group", group_pb2.CreateGroupRequest(group=group, owner_id="ada", member_ids=["cyd"]))
    assert notified() == []
    for change in (
        lambda: store.join("bob"),
        lambda: store.update_group(title="A"),
        lambda: store.leave("bob"),
    ):
        cursor = store.synchronize().cursor
        change()
        assert notified() == [("bob", "phone")]
        assert [each.group_id for each in store.synchronize(cursor).changes] == [GROUP]


def test_large_messages_fit_into_a_response(store: Store) -> None:
    cursor, sizes = store.synchronize().cursor, []
    for peer in range(5):
        for number in range(17):
            store.post(f"peer{peer}", "bob", str(number), size=64 << 10)
    while (response := store.synchronize(cursor)).changes:
        cursor = response.cursor
        sizes.append((len(response.changes), response.ByteSize() < 4 << 20))
    assert sizes == [(2, True), (2, True), (1, True)]


def test_an_edit_after_leaving_or_blocking_is_not_reported(store: Store) -> None:
    store.register("cyd", "phone")
    store.create_group("ada", "bob", "cyd")
    store.post("ada", GROUP, "original")
    store.post("ada", "bob", "direct")
    store.leave("cyd")
    store.block("bob", "ada", groups=True)
    cursors = {user: store.synchronize(user_id=user).cursor for user in ("bob", "cyd")}
    store.edit("ada", GROUP, "original", "secret")
    store.edit("ada", "bob", "direct", "secret")
    store.post("ada", GROUP, "secret")
    for user, cursor in cursors.items():
        assert not store.synchronize(cursor, user).changes
    store.delete("ada", GROUP, "original")
    for user, cursor in cursors.items():
        (change,) = store.synchronize(cursor, user).changes
        assert [each.deleted for each in change.updated_entries] == [True]
        assert change.HasField("group") == (user == "bob")


def test_a_cursor_of_another_user_or_from_before_a_restore_or_an_erasure_reloads(store: Store) -> None:
    assert store.synchronize().reload
    assert store.synchronize(store.synchronize(user_id="ada").cursor).reload

    def recreate() -> None:
        store.do("erase_user", admin_pb2.EraseUserRequest(user_id="bob"))
        store.register("bob", "phone")

    for event in (store.restore, recreate):
        store.mark_read("bob", "ada", store.post("ada", "bob", "one"))
        cursor = store.synchronize().cursor
        event()
        response = store.synchronize(cursor)
        assert (response.reload, store.synchronize(response.cursor).reload) == (True, False)
    assert (store.journal_rows(), store.findings()) == ([], [])


def test_a_cursor_lasts_30_days_and_a_record_at_most_60(store: Store) -> None:
    store.post("ada", "bob", "one")
    store.mark_read("bob", "ada", ALL)  # the journal's timer fires after 30 and 60 days
    store.pass_time(29 * DAY_MS)
    cursor = store.synchronize().cursor
    store.post("ada", "bob", "two")
    store.edit("ada", "bob", "two", "secret")
    store.clear("bob", "ada")
    assert not any(b"secret" in each for each in store.journal_rows())
    store.settle()
    store.pass_time(DAY_MS)
    store.pass_time(29 * DAY_MS - 1)
    assert [each.reset_timeline for each in store.synchronize(cursor).changes] == [True]
    store.pass_time(1)
    assert store.synchronize(cursor).reload
    store.pass_time(DAY_MS)
    assert (store.journal_rows(), store.findings()) == ([], [])


def test_a_flood_of_changes_is_bounded_and_reloads(store: Store, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(journal, "SEGMENTS_MAX", 2)
    cursors = []
    for number in range(200):
        cursors.append(store.synchronize().cursor)
        store.post("ada", "bob", str(number))
        store.edit("ada", "bob", str(number), "edited")
    assert (len(store.journal_rows()), store.findings()) == (3, [])
    assert store.synchronize(cursors[0]).reload
    assert texts(store.synchronize(cursors[-60]).changes[0].entries) == ["edited"] * 60


def test_repeated_changes_of_one_conversation_share_a_record(store: Store) -> None:
    for number in range(100):
        store.mark_read("bob", "ada", store.post("ada", "bob", str(number)))
    assert len(list(journal.after(store.state, "bob", 0))) == 1


def test_no_journal_is_written_below_feature_level_3(store: Store) -> None:
    store.level = 2
    store.create_group("ada", "bob")
    store.mark_read("bob", "ada", store.post("ada", "bob", "one"))
    store.edit("ada", "bob", "one", "edited")
    assert store.journal_rows() == []


def test_the_check_finds_a_missing_segment(store: Store, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(journal, "SEGMENT_BYTES", 1)
    for peer in ("p1", "p2"):
        store.mark_read("bob", peer, store.post(peer, "bob", "one"))
    del store.state.rows[journal.segment_key(journal.key("bob"), 0)]
    assert store.findings() == ["journal segments is 1, but the actual count is 0"]


def test_a_string_that_is_no_cursor_is_refused(store: Store) -> None:
    cursor = store.synchronize().cursor
    flipped = bytearray(base64.urlsafe_b64decode(cursor))
    flipped[20] ^= 1
    for text in ("12", "é", "AAAA", cursor[:-4], cursor + "AAAA", base64.urlsafe_b64encode(flipped).decode()):
        with pytest.raises(RequestError, match="cursor is invalid") as raised:
            store.synchronize(text)
        assert raised.value.reason.code == Reason.INVALID_ARGUMENT.code


@pytest.mark.parametrize("ending", ["deleted", "abandoned", "erased"])
def test_a_former_member_learns_at_once_that_the_group_is_gone(ending: str) -> None:
    store = Store()
    store.create_group("ada", "bob")
    store.post("ada", GROUP, "secret")
    store.leave("bob")
    cursor = store.synchronize().cursor
    if ending == "deleted":
        store.do("delete_group", group_pb2.DeleteGroupRequest(group_id=GROUP))
    elif ending == "abandoned":
        store.leave("ada")
    else:
        store.do("erase_user", admin_pb2.EraseUserRequest(user_id="ada"))
    (change,) = store.synchronize(cursor).changes
    assert (change.group_id, change.reset_timeline, texts(change.entries)) == (GROUP, True, [])
    assert store.findings() == []

"""A later import beside users who join, block, react and write in the app."""

from __future__ import annotations

from collections.abc import Iterator
from types import SimpleNamespace
from typing import Any

import pytest

from kvraft.api.reasons import Reason
from kvraft.machine import features, work
from kvraft.machine.users.core import group_rows
from kvraft.machine.users.history import conversations, entries, history_rows, import_rows
from kvraft.machine.users.messages import imported_views
from kvraft.v1 import common_pb2
from tests.unit.machine.users.history_store import GROUP
from tests.unit.machine.users.message_store import DAY_MS
from tests.unit.machine.users.test_import import item
from tests.unit.machine.users.test_import_again import RELEASED_LEVEL, Source, in_both_kinds, lines

at_both_levels = pytest.mark.parametrize("first_level", [RELEASED_LEVEL, features.LATEST])


class App(Source):
    """The group has ada and bob, and dee can join."""

    def begin(self, level: int = features.LATEST, *, has_events: bool = True) -> None:
        self.level = level
        self.register("dee", "phone")
        self.load_group("ada", "bob", membership_events=has_events)

    def said(self, user_id: str, to: str = GROUP) -> list[str]:
        """Returns the texts without events and placeholders."""
        return list(filter(None, self.texts(user_id, to)))

    def reactions(self, to: str) -> list[list[bytes]]:
        return [sorted(count.value for count in each.reactions.counts) for each in self.entries("ada", to)]


@pytest.fixture
def store() -> Iterator[App]:
    store = App()
    yield store
    assert store.findings() == []


def of_bob(to: str) -> str:
    """Returns bob's name for a conversation of ada."""
    return GROUP if to == GROUP else "ada"


@at_both_levels
@pytest.mark.parametrize("has_events", [False, True])
@pytest.mark.parametrize("is_listed", [False, True])
@pytest.mark.parametrize("is_live", [False, True])
def test_a_late_member_gets_the_history_unless_the_group_is_live_and_the_source_omits_them(
    store: App, first_level: int, has_events: bool, is_listed: bool, is_live: bool
) -> None:
    store.begin(first_level, has_events=has_events)
    store.run(GROUP, *lines(GROUP, 4))
    if is_live:
        store.post("ada", GROUP, "before")
    store.join("dee")
    if is_live:
        store.post("ada", GROUP, "after")
    store.level = features.LATEST
    if is_listed:
        store.update_group_line("ada", "bob", "dee")
    for part in (lines(GROUP, 4)[:2], lines(GROUP, 4)[2:]):
        store.run(GROUP, *part)
    imported = ["m1", "m2", "m3", "m4"] if is_listed or not is_live else []
    assert (store.said("dee"), store.unread("dee", GROUP)) == (imported + ["after"] * is_live, is_live)
    rows = store.rows()
    store.run(GROUP, *lines(GROUP, 4))
    assert store.rows() == rows


@pytest.mark.parametrize(("level", "shown"), [(8, ["m2"]), (features.LATEST, ["m1", "m2"])])
def test_a_plain_request_shows_earlier_messages_to_a_new_member(
    store: App, level: int, shown: list[str]
) -> None:
    store.begin(level)
    store.run(GROUP, *lines(GROUP, 1))
    store.join("dee")
    store.run(GROUP, *lines(GROUP, 2))
    assert store.said("dee") == shown


@pytest.mark.parametrize("returns_in_app", [False, True])
def test_a_returning_member_gets_what_they_have_missed_but_neither_blocked_nor_cleared(
    store: App, returns_in_app: bool
) -> None:
    store.begin()
    given = [item(each, "gone" if each == 4 else "ada", GROUP) for each in range(1, 7)]
    store.run(GROUP, *given[:2])
    store.clear("bob", GROUP, store.entries("bob", GROUP)[0].revision)
    store.block("bob", "gone", groups=True)
    if returns_in_app:
        store.leave("bob")
    else:
        store.update_group_line("ada")
    store.run(GROUP, *given[2:5])
    if returns_in_app:
        store.join("bob")
    store.update_group_line("ada", "bob")
    store.run(GROUP, *given, update=True)
    assert (store.said("bob"), store.unread("bob", GROUP)) == (["m2", "m3", "m5", "m6"], 0)


def test_a_member_who_has_reacted_from_outside_sees_no_earlier_live_message(store: App) -> None:
    store.begin()
    store.run(GROUP, *lines(GROUP, 2))
    store.post("ada", GROUP, "before")
    reacted = lines(GROUP, 2, reactions={"dee": b"+"})
    store.run(GROUP, *reacted, update=True)
    store.join("dee")
    store.update_group_line("ada", "bob", "dee")
    store.run(GROUP, *reacted, update=True)
    assert store.said("dee") == ["m1", "m2"]


def test_an_update_removes_nobody_who_has_returned_in_the_app(store: App) -> None:
    store.begin()
    store.leave("bob")
    store.join("bob")
    store.update_group_line("ada")
    assert group_rows.member_ids(store.state, GROUP) == ["ada", "bob"]


@in_both_kinds
@pytest.mark.parametrize("removal_level", [RELEASED_LEVEL, features.LATEST])
def test_an_update_restores_no_removed_reaction_from_before_the_upgrade(
    store: App, to: str, removal_level: int
) -> None:
    store.begin(RELEASED_LEVEL)
    given = lines(to, 2, reactions={"ada": b"+", "bob": b"!"})
    store.run(to, *given)
    store.level = removal_level
    store.react("ada", to, store.entries("ada", to)[0].revision, "")
    store.level = features.LATEST
    store.run(to, item(3, "ada", to), update=True)
    assert store.outcomes(to, *given, update=True) == ["changed_by_user", "present"]
    store.run(to, *given, update=True)
    assert store.reactions(to) == [[b"!"], [b"!", b"+"], []]
    store.run(to, *lines(to, 1, reactions={"ada": b"+", "bob": b"?"}), update=True)
    assert store.reactions(to)[0] == [b"?"]


@in_both_kinds
def test_an_update_changes_reactions_from_before_the_upgrade_that_no_user_has_touched(
    store: App, to: str
) -> None:
    store.begin(RELEASED_LEVEL)
    store.run(to, *lines(to, 3, reactions={"ada": b"+"}), item(4, "ada", to))
    store.level = features.LATEST
    wanted = {"ada": b"+", "bob": b"!"}, {"ada": b"?"}, {}, {"bob": b"!"}
    given = [item(at, "ada", to, reactions=each) for at, each in enumerate(wanted, 1)]
    assert store.outcomes(to, *given, update=True) == ["updated"] * 4
    assert store.reactions(to) == [[b"!", b"+"], [b"?"], [], [b"!"]]
    store.run(to, item(3, "ada", to, reactions={"bob": b"!"}), update=True)
    assert store.reactions(to)[2] == [b"!"]


@in_both_kinds
def test_a_reaction_in_the_app_does_not_keep_out_a_new_one_of_the_source(store: App, to: str) -> None:
    store.begin()
    store.run(to, *lines(to, 1))
    store.react("ada", to, store.entries("ada", to)[0].revision, "+")
    store.run(to, *lines(to, 1, reactions={"bob": b"!"}), update=True)
    assert store.reactions(to) == [[b"!", b"+"]]


@in_both_kinds
def test_an_update_gives_a_blocker_no_new_text_but_deletes_for_them(store: App, to: str) -> None:
    store.begin()
    store.run(to, *lines(to, 4))
    store.run(to, update=True, deleted_message_ids=["m3"])
    store.now_ms += 1
    store.block("bob", "ada", groups=True)
    changed = lines(to, 3, b"new")
    assert store.outcomes(to, *changed, update=True, deleted_message_ids=["m4"]) == ["updated"] * 3
    assert (store.said("ada", to), store.said("bob", of_bob(to))) == (["new"] * 3, ["m1", "m2"])
    assert [each.deleted for each in store.entries("bob", of_bob(to))] == [False, False, True, True]
    assert set(store.outcomes(to, *changed, update=True)) <= {"present", "changed_by_user"}
    store.now_ms += 1
    store.edit_imported(to, 0, b"by ada")
    assert store.said("bob", of_bob(to)) == ["m1", "m2"]
    store.unblock("bob", "ada")
    store.run(to, *changed, update=True)
    assert store.said("bob", of_bob(to))[1:] == ["new", "new"]


def test_a_deleted_message_that_a_block_keeps_from_returning_needs_no_reactions(store: App) -> None:
    store.begin()
    given = lines("bob", 1, reactions={"ada": b"+"})
    store.run("bob", *given)
    store.run("bob", update=True, deleted_message_ids=["m1"])
    store.block("bob", "ada")
    assert store.outcomes("bob", *given, update=True) == ["updated"]
    assert store.outcomes("bob", *given, update=True) == ["changed_by_user"]
    store.unblock("bob", "ada")
    assert [store.outcomes("bob", *given, update=True) for _ in range(2)] == [["updated"], ["present"]]


def test_a_later_member_sees_an_update_and_a_former_one_does_not(store: App) -> None:
    store.begin()
    store.run(GROUP, *lines(GROUP, 2))
    store.leave("bob")
    store.run(GROUP, *lines(GROUP, 2, b"new"), update=True)
    store.update_group_line("ada", "dee")
    assert (store.said("bob"), store.said("dee")) == (["m1", "m2"], ["new", "new"])
    store.leave("dee")
    assert store.said("dee") == ["new", "new"]
    store.run(GROUP, update=True, deleted_message_ids=["m1", "m2"])
    assert (store.said("bob"), store.contains("new")) == ([], False)


def test_a_later_member_sees_the_edit_of_a_user(store: App) -> None:
    store.begin()
    store.run(GROUP, *lines(GROUP, 2))
    store.leave("bob")
    store.edit_imported(GROUP, 0, b"by ada")
    store.join("dee")
    store.run(GROUP, *lines(GROUP, 2))
    assert (store.said("bob"), store.said("dee")) == (["m1", "m2"], ["by ada", "m2"])
    store.leave("dee")
    store.edit_imported(GROUP, 0, b"again")
    assert store.said("dee") == ["by ada", "m2"]
    # Commands of earlier levels count the size of the version that earlier releases chose.
    view = conversations.find(store.state, history_rows.group_view("dee", GROUP))
    assert not any(b"by ada" in each.message for each in view.entries(level=0))


@at_both_levels
def test_an_evicted_message_is_missing_even_if_its_sender_is_blocked_since(
    store: App, first_level: int
) -> None:
    store.begin(first_level)
    settings: dict[str, Any] = {"settings": {"history_retention": {"max_messages": 2}}}
    settings["update_mask"] = {"paths": ["history_retention"]}
    store.do("update_user_settings", common_pb2.UpdateUserSettingsRequest(user_id="bob", **settings))
    store.run("bob", *lines("bob", 3), allow_eviction=True)
    store.block("bob", "ada")
    store.run("bob", *lines("bob", 4), allow_eviction=True)
    store.level = features.LATEST
    assert store.outcomes("bob", *lines("bob", 4)) == ["missing", "present", "present", "changed_by_user"]


@in_both_kinds
def test_read_state_is_found_behind_many_live_messages(store: App, to: str) -> None:
    store.begin()
    store.load(to, *lines(to, 2), bob=0)
    for number in range(1_000):
        store.post("ada", to, f"live{number}")
    store.run(to, read_times=[{"user_id": "bob", "time": {"seconds": 1}}], update=True)
    assert store.unread("bob", of_bob(to)) == 1_001


def test_the_search_for_a_read_time_ends_at_a_live_message(store: App) -> None:
    store.begin()
    store.load(GROUP, *lines(GROUP, 2), bob=0)
    for number in range(1_010):  # more than the newest 1,000, which are read without a search
        store.post("ada", GROUP, f"live{number}")
    store.settle(91 * DAY_MS)  # the import's record has expired
    store.run(GROUP, read_times=[{"user_id": "bob", "time": {"seconds": 60}}], update=True)
    assert store.unread("bob", GROUP) == 1_010


@pytest.mark.release(covered_by="test_the_search_for_read_state_is_bounded_for_all_readers_together")
def test_a_read_time_behind_more_events_than_a_search_passes_is_reported(store: App) -> None:
    """It has the real limits, so that its log is a candidate for the golden data."""
    store.begin()
    store.load(GROUP, *lines(GROUP, 2), bob=0)
    for _ in range(5_510):  # the newest 1,000 events are read without a search
        store.join("dee")
        store.leave("dee")
    store.settle(91 * DAY_MS)  # the import's record has expired
    response = store.run(GROUP, read_times=[{"user_id": "bob", "time": {"seconds": 60}}], update=True)
    assert response.inexact_read_user_ids == ["bob"]


def test_read_state_is_exact_behind_more_live_messages_than_a_search_passes(
    store: App, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(imported_views, "READ_RECEIPT_MESSAGES_MAX", 3)
    monkeypatch.setattr(imported_views, "_SKIPPED_MAX", 12)
    store.begin()
    messages = lines(GROUP, 4)
    store.load(GROUP, *messages[:2], bob=0)
    for _ in range(2):
        store.join("dee")
        store.leave("dee")
    store.load(GROUP, *messages[2:], bob=0)
    for number in range(30):
        store.post("ada", GROUP, f"live{number}")
    store.settle(91 * DAY_MS)  # the import's record has expired
    response = store.run(GROUP, read_times=[{"user_id": "bob", "time": {"seconds": 3}}], update=True)
    assert store.unread("bob", GROUP) == 31
    assert not response.inexact_read_user_ids


@in_both_kinds
def test_read_state_is_found_far_before_the_messages_of_a_partial_file(
    store: App, to: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(imported_views, "READ_RECEIPT_MESSAGES_MAX", 3)
    store.begin()
    messages = lines(to, 60)
    store.load(to, *messages[:40], bob=0)
    for count, read in enumerate((0, 1, 2, 17, 18, 33), 41):
        store.load(to, messages[count - 1], bob=read)
        assert store.unread("bob", of_bob(to)) == count - read


@pytest.mark.parametrize(("skipped_max", "scanned_max"), [(1_000, 100), (10, 40)])
def test_the_search_for_read_state_is_bounded_for_all_readers_together(
    store: App, monkeypatch: pytest.MonkeyPatch, skipped_max: int, scanned_max: int
) -> None:
    def counted(*arguments: Any, **options: Any) -> Iterator[history_rows.Entry]:
        for entry in scan(*arguments, **options):
            scanned.append(entry)
            yield entry

    store.begin()
    for each in range(60):
        store.post("ada", GROUP, f"live{each}")
    scan, scanned = entries.scan, []
    monkeypatch.setattr(imported_views, "READ_RECEIPT_MESSAGES_MAX", 3)
    monkeypatch.setattr(imported_views, "_SKIPPED_MAX", skipped_max, raising=False)
    monkeypatch.setattr(imported_views, "entries", SimpleNamespace(scan=counted))
    read_times = [{"user_id": f"user{each}", "time": {"seconds": 1}} for each in range(20)]
    store.run(GROUP, read_times=read_times)
    assert 0 < len(scanned) <= scanned_max


def test_a_group_with_many_events_is_searched_in_steps(store: App, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(import_rows, "_SEARCHED_AT_ONCE", 2)
    store.begin()
    for _ in range(3):
        store.join("dee")
        store.leave("dee")
    assert (
        len(list(import_rows.live_refusal(store.state, history_rows.group_log(GROUP), 0, store.level))) == 3
    )
    store.post("ada", GROUP, "live")
    assert store.run(GROUP, *lines(GROUP, 1)) is Reason.IMPORT_REFUSED
    store.delete("ada", GROUP, "live")
    assert store.run(GROUP, *lines(GROUP, 1)).imported == 1


@pytest.mark.parametrize("known_work", [0, 100])
def test_a_replay_of_many_searches_fits_the_compiled_allowance(
    store: App, monkeypatch: pytest.MonkeyPatch, known_work: int
) -> None:
    """Unlike a node, a restore never renews the allowance, which has 64 bits in the compiled module. Some
    commands, such as an erasure, add their known work to the announcement."""
    monkeypatch.setattr(work, "ENDLESS", work.ENDLESS + known_work)
    monkeypatch.setattr(import_rows, "_SEARCHED_AT_ONCE", 2)
    store.begin()
    for _ in range(10):
        store.join("dee")
        store.leave("dee")
    assert store.run(GROUP, *lines(GROUP, 1)).imported == 1
    assert store.machine.allowance > -(2**62)


def test_the_search_of_a_direct_conversation_is_bounded(store: App, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(import_rows, "_SEARCHED_AT_ONCE", 2)
    store.begin()
    for name in ("one", "two"):
        store.post("ada", "bob", name)
        store.delete("ada", "bob", name)
    assert store.run("bob", *lines("bob", 1)) is Reason.IMPORT_REFUSED


@in_both_kinds
def test_messages_with_the_same_time_and_text_are_all_imported(store: App, to: str) -> None:
    store.begin()
    same = [item(1, "ada", to, message={"message_id": f"same{each}"}) for each in range(4)]
    for part in (same[:1], same[1:2], same):
        store.run(to, *part, update=True)
    assert store.shown(to) == ["m1"] * 4

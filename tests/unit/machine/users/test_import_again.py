"""A later import: what it reports, what it updates, and what it leaves as the users have made it."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import pytest

from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
from kvraft.machine import features
from kvraft.machine.users.core import group_rows
from kvraft.machine.users.history import reaction_rows, reaction_writes
from kvraft.v1 import admin_pb2, group_pb2, message_pb2
from tests.unit.machine.users.history_store import GROUP, destination
from tests.unit.machine.users.test_import import Store, item, request_of, validate
from tests.unit.machine.users.test_media import REF, SHA256, MediaStore

Response = message_pb2.ImportHistoryResponse
RELEASED_LEVEL = features.COMPARED_IMPORTS - 1
FILLER = {"payload": bytes(4_000)}
in_both_kinds = pytest.mark.parametrize("to", ["bob", GROUP])


class Source(Store):
    """Ada has written the messages."""

    def run(self, to: str, *items: dict, **options: Any) -> Any:
        request = request_of(to, *items)
        request.MergeFrom(message_pb2.ImportHistoryRequest(**options))
        validate(request)
        return self.do("import_history", request)

    def outcomes(self, to: str, *items: dict, **options: Any) -> list[str]:
        found = self.run(to, *items, **options).outcomes
        return [Response.Outcome.Name(each).removeprefix("OUTCOME_").lower() for each in found]

    def update_group_line(self, *member_ids: str, **fields: Any) -> Any:
        members = [{"user_id": each} for each in member_ids]
        group = {"group_id": GROUP, **fields}
        return self.do(
            "import_group", group_pb2.ImportGroupRequest(group=group, members=members, update=True)
        )

    def edit_imported(self, to: str, position: int, text: bytes) -> None:
        entry = self.entries("ada", to)[position]
        name = {"message_id": entry.message.message_id, "sender_id": "ada", **destination(to)}
        self.do("edit_message", message_pb2.EditMessageRequest(revision=entry.revision, payload=text, **name))

    def shown(self, to: str) -> list[str]:
        """Returns the texts, which both users must have."""
        texts = self.texts("ada", to)
        assert self.texts("bob", GROUP if to == GROUP else "ada") == texts
        return texts


def lines(to: str, count: int, text: bytes = b"", **fields: Any) -> list[dict]:
    content = {"payload": text} if text else {}
    return [item(each, "ada", to, message=content, **fields) for each in range(1, count + 1)]


@pytest.fixture
def store() -> Iterator[Source]:
    store = Source()
    store.load_group("ada", "bob", title="Old")
    yield store
    assert store.findings() == []


@in_both_kinds
@pytest.mark.parametrize("first_level", [RELEASED_LEVEL, features.LATEST])
def test_an_edit_is_reported_and_only_an_update_applies_it(store: Source, to: str, first_level: int) -> None:
    store.level = first_level
    store.run(to, *lines(to, 70))
    store.level = features.LATEST
    changed = lines(to, 70)
    for position in (0, 69):  # the record has the first IDs in its head, and the others in rows
        changed[position]["message"]["payload"] = b"new"
    assert store.outcomes(to, *changed) == ["outdated", *["present"] * 68, "outdated"]
    assert "new" not in store.shown(to)
    assert store.outcomes(to, *changed, update=True) == ["updated", *["present"] * 68, "updated"]
    assert store.shown(to) == ["new", *(f"m{each}" for each in range(2, 70)), "new"]
    assert (store.outcomes(to, *changed), store.live("bob")) == (["present"] * 70, [])
    assert store.unread("bob", GROUP if to == GROUP else "ada") == 0


@in_both_kinds
def test_the_id_of_another_message_is_a_conflict(store: Source, to: str) -> None:
    store.run(to, *lines(to, 3))
    shifted = [item(each + 1, "ada", to, message={"message_id": f"m{each}"}) for each in range(1, 5)]
    assert store.outcomes(to, *shifted, update=True, validate_only=True) == [*["conflict"] * 3, "imported"]
    assert store.run(to, *shifted, update=True) is Reason.IMPORT_REFUSED
    assert store.outcomes(to, item(1, "bob", GROUP if to == GROUP else "ada"), update=True) == ["conflict"]
    assert store.run(to, *lines(to, 5), update=True).imported == 2
    assert store.shown(to) == ["m1", "m2", "m3", "m4", "m5"]


@in_both_kinds
@pytest.mark.parametrize("level", [RELEASED_LEVEL, features.LATEST])
def test_an_old_line_does_not_refuse_a_new_message_with_the_last_time(
    store: Source, to: str, level: int
) -> None:
    store.level = level
    store.run(to, *lines(to, 3))
    later = [item(each, "ada", to, message={"message_id": f"n{each}", "payload": b"new"}) for each in (2, 3)]
    if level == features.LATEST:
        assert store.run(to, *later, update=True) is Reason.IMPORT_REFUSED
        assert store.outcomes(to, *later, validate_only=True) == ["out_of_order", "imported"]
    assert store.run(to, *later).out_of_order_message_ids == ["n2"]
    assert store.shown(to) == ["m1", "m2", "m3", "new"]


@in_both_kinds
def test_an_update_undoes_nothing_that_a_user_has_done(store: Source, to: str) -> None:
    store.run(to, *lines(to, 3))
    store.edit_imported(to, 0, b"by ada")
    store.delete_imported("ada", to, 1)
    store.post("ada", to, "live")
    assert store.outcomes(to, *lines(to, 3, b"new"), update=True) == [*["changed_by_user"] * 2, "updated"]
    store.run(to, update=True, deleted_message_ids=["m1", "live"])
    assert store.shown(to) == ["by ada", "", "new", "live"]


def test_an_update_does_not_return_what_one_user_has_cleared(store: Source) -> None:
    store.run("bob", *lines("bob", 1))
    store.clear("ada", "bob")
    assert store.outcomes("bob", *lines("bob", 1)) == ["changed_by_user"]
    assert store.outcomes("bob", *lines("bob", 1, b"new"), update=True) == ["updated"]
    assert (store.texts("ada", "bob"), store.texts("bob", "ada")) == ([], ["new"])


@in_both_kinds
def test_a_deletion_of_the_source_is_carried_over_and_can_be_taken_back(store: Source, to: str) -> None:
    store.run(to, *lines(to, 1, b"secret"), item(2, "ada", to))
    store.run(to, update=True, deleted_message_ids=["m1", "unknown"])
    assert (store.shown(to), store.contains("secret")) == (["", "m2"], False)
    assert store.run(to, validate_only=True, list_after_revision=0).listed_message_ids == ["m2"]
    assert store.outcomes(to, *lines(to, 1)) == ["outdated"]
    store.run(to, *lines(to, 1), update=True)
    assert store.shown(to) == ["m1", "m2"]


@in_both_kinds
def test_an_update_applies_only_the_reactions_that_the_source_has_changed(store: Source, to: str) -> None:
    store.run(to, *lines(to, 2, reactions={"ada": b"+"}))
    store.react("ada", to, store.entries("ada", to)[0].revision, "")
    changed = item(1, "ada", to, reactions={"ada": b"+"}), item(2, "ada", to, reactions={"bob": b"!"})
    assert store.outcomes(to, *changed, update=True) == ["present", "updated"]
    assert [[count.value for count in each.reactions.counts] for each in store.entries("ada", to)] == [
        [],
        [b"!"],
    ]


@in_both_kinds
@pytest.mark.parametrize(("level", "totals"), [(RELEASED_LEVEL, [1, 1]), (features.LATEST, [0, 1])])
def test_a_plain_import_can_leave_a_removed_reaction_once_finalized(
    store: Source, to: str, level: int, totals: list[int]
) -> None:
    store.level = level
    store.run(to, first := item(1, "ada", to, reactions={"ada": b"+"}), item(2, "ada", to))
    store.react("ada", to, store.entries("ada", to)[0].revision, "")
    store.run(to, first, item(2, "ada", to, reactions={"bob": b"!"}))
    assert store.totals("ada", to) == totals


def test_an_evicted_reaction_is_not_taken_for_a_removal_by_its_user(
    store: Source, monkeypatch: pytest.MonkeyPatch
) -> None:
    given = item(1, "ada", GROUP, reactions={"ada": b"+"}), item(2, "ada", GROUP)
    store.run(GROUP, *given)
    store.do("update_quotas", admin_pb2.UpdateQuotasRequest(evict_reactions=True))
    store.set_quota(1 << 20, evicts=True)
    one_bytes = reaction_rows.SUMMARY_BYTES + reaction_rows.size_of("ada", b"+")
    with monkeypatch.context() as patch:
        patch.setattr(reaction_writes, "GROUP_DIVISOR", (1 << 20) // one_bytes)
        store.react("bob", GROUP, store.entries("ada", GROUP)[1].revision, "+")
    assert store.totals("ada", GROUP) == [0, 1]
    assert store.outcomes(GROUP, *given, update=True) == ["updated", "present"]
    assert store.totals("ada", GROUP) == [1, 1]


@in_both_kinds
@pytest.mark.parametrize("imported", [0, 2])
def test_a_deleted_test_message_costs_no_history(store: Source, to: str, imported: int) -> None:
    store.run(to, *lines(to, imported))
    store.post("ada", to, "test")
    assert store.run(to, *lines(to, 3)) is Reason.IMPORT_REFUSED
    store.delete("ada", to, "test")
    assert store.run(to, *lines(to, 3)).imported == 3 - imported
    assert store.outcomes(to, *lines(to, 4)) == [*["present"] * 3, "imported"]
    assert list(filter(None, store.shown(to))) == ["m1", "m2", "m3", "m4"]


@in_both_kinds
def test_an_evicted_message_is_missing(store: Source, to: str) -> None:
    store.set_quota(1 << 20, evicts=True)
    large = lines(to, 20, bytes(60_000))
    assert sum(store.run(to, *part, allow_eviction=True).evicted for part in (large[:10], large[10:]))
    store.set_quota(0, evicts=True)
    evicted = 20 - len(store.texts("ada", to))
    assert store.outcomes(to, *large[:10]) == ["missing"] * evicted + ["present"] * (10 - evicted)


@in_both_kinds
def test_an_eviction_for_reactions_is_reported(store: Source, to: str) -> None:
    store.run(to, *lines(to, 100))
    store.set_quota(1 << 20, evicts=True)
    store.run(to, *(item(each, "ada", to, message={"payload": bytes(60_000)}) for each in range(101, 116)))
    number = 116
    while not isinstance(store.run(to, item(number, "ada", to, message=FILLER)), Reason):
        number += 1
    reacted = lines(to, 100, reactions={"ada": b"+", "bob": b"+"})
    assert store.run(to, *reacted) is Reason.IMPORT_REFUSED
    assert store.run(to, *reacted, allow_eviction=True).evicted


@in_both_kinds
def test_a_limit_can_be_checked_and_raised_before_anything_is_evicted(store: Source, to: str) -> None:
    store.set_quota(1 << 20, evicts=True)
    large = lines(to, 20, bytes(60_000))
    store.run(to, *large[:10])
    rows = store.rows()
    assert any(each.needed > each.free for each in store.run(to, *large[10:], validate_only=True).limits)
    assert store.run(to, *large[10:]) is Reason.IMPORT_REFUSED
    assert store.rows() == rows
    store.set_quota(2 << 20, evicts=True)
    assert store.run(to, *large[10:]).imported == 10
    assert len(store.shown(to)) == 20


@pytest.mark.parametrize("first_level", [RELEASED_LEVEL, features.LATEST])
def test_no_run_reverts_a_changed_title(first_level: int) -> None:
    store = Source()
    store.level = first_level
    store.load_group("ada", "bob", title="Old")
    store.level = features.LATEST
    assert store.load_group("ada", "bob", title="Source").group.title == "Source"
    store.update_group(title="Renamed")
    assert store.load_group("ada", "bob", title="Source") is Reason.IMPORT_REFUSED
    assert store.update_group_line("ada", "bob", title="Other").group.title == "Renamed"


def test_a_title_that_was_changed_before_the_upgrade_stays() -> None:
    store = Source()
    store.level = RELEASED_LEVEL
    store.load_group("ada", "bob", title="Old")
    store.update_group(title="Renamed")
    store.level = features.LATEST
    assert store.load_group("ada", "bob", title="Old") is Reason.IMPORT_REFUSED
    store.update_group_line("ada", "bob", title="Old")
    assert group_rows.find(store.state, GROUP).title == "Renamed"


def test_an_update_merges_the_members_and_creates_no_deleted_group(store: Source) -> None:
    store.register("dee", "phone")
    store.leave("bob")
    store.join("dee")
    assert store.update_group_line("ada", "bob", "cy", title="New").group.title == "New"
    assert group_rows.member_ids(store.state, GROUP) == ["ada", "cy", "dee"]
    store.run(GROUP, *lines(GROUP, 1))
    store.do("delete_group", group_pb2.DeleteGroupRequest(group_id=GROUP))
    assert store.update_group_line("ada") is Reason.IMPORT_REFUSED


@pytest.mark.parametrize("first_level", [RELEASED_LEVEL, features.LATEST])
def test_a_user_who_has_reacted_before_joining_sees_all_that_they_have_not_cleared(
    store: Source, first_level: int
) -> None:
    store.level = first_level
    store.run(GROUP, *lines(GROUP, 3, reactions={"cy": b"+"}))
    store.level = features.LATEST
    store.clear("bob", GROUP, store.entries("bob", GROUP)[0].revision)
    store.load_group("ada")
    store.run(GROUP, item(4, "ada", GROUP, reactions={"bob": b"+"}))
    assert (store.texts("bob", GROUP), store.texts("cy", GROUP)) == (["m2", "m3"], [])
    store.load_group("ada", "bob", "cy")
    assert (store.texts("cy", GROUP), store.unread("cy", GROUP)) == (["m1", "m2", "m3", "m4"], 0)
    assert store.texts("bob", GROUP) == ["m2", "m3", "m4"]


def test_an_update_writes_no_text_of_an_erased_author(store: Source) -> None:
    def written(number: int, text: bytes) -> dict:
        return item(number, "cy", GROUP, message={"payload": text})

    store.run(GROUP, written(1, b"secret"), written(2, b"old"))
    store.run(GROUP, update=True, deleted_message_ids=["m1"])
    store.erase("cy")
    for each in (written(1, b"secret"), written(2, b"secret")):
        assert store.run(GROUP, each, update=True) is Reason.IMPORT_REFUSED
    assert not store.contains("secret")
    assert store.outcomes(GROUP, written(2, b"old"), update=True) == ["present"]


@pytest.mark.parametrize("change", ["leave", "join"])
def test_an_update_keeps_a_change_of_members_from_before_the_upgrade(change: str) -> None:
    store = Source()
    store.level = RELEASED_LEVEL
    store.register("dee", "phone")
    store.load_group("ada", "bob", membership_events=True)
    if change == "leave":
        store.leave("bob")
    else:
        store.join("dee")
    store.run(GROUP, *lines(GROUP, 1))
    store.level = features.LATEST
    members = group_rows.member_ids(store.state, GROUP)
    assert store.update_group_line("ada", "bob") is Reason.IMPORT_REFUSED
    assert group_rows.member_ids(store.state, GROUP) == members


def test_an_update_adds_nobody_who_has_joined_and_left_in_the_app() -> None:
    store = Source()
    store.register("dee", "phone")
    store.load_group("ada", "bob", membership_events=True)
    store.update_group_line("ada")
    store.join("dee")
    store.leave("dee")
    store.update_group_line("ada", "bob", "dee")
    assert group_rows.member_ids(store.state, GROUP) == ["ada", "bob"]


@pytest.mark.parametrize("has_events", [False, True])
def test_a_user_who_has_joined_in_the_app_gets_the_history_once_the_source_lists_them(
    has_events: bool,
) -> None:
    store = Source()
    store.register("dee", "phone")
    store.load_group("ada", "bob", membership_events=has_events)
    store.run(GROUP, *lines(GROUP, 2))
    store.join("dee")
    store.update_group_line("ada", "bob")
    assert not any(store.texts("dee", GROUP))
    store.update_group_line("ada", "bob", "dee")
    store.run(GROUP, *lines(GROUP, 3), update=True)
    assert list(filter(None, store.texts("dee", GROUP))) == ["m1", "m2", "m3"]
    assert (store.unread("dee", GROUP), store.findings()) == (0, [])


class WithFiles(Source, MediaStore):
    """Ada can upload."""


def test_an_update_can_change_the_text_of_a_file_and_delete_it_but_not_replace_it() -> None:
    store = WithFiles()
    store.upload()
    store.load_group("ada", "bob")

    def photo(text: bytes, **media: Any) -> dict:
        return item(1, "ada", GROUP, message={"payload": text, "media": {"uri": REF.uri, **media}})

    store.run(GROUP, photo(b"old", sha256=SHA256))
    assert store.outcomes(GROUP, photo(b"old")) == ["present"]
    assert store.outcomes(GROUP, photo(b"old", sha256=bytes(32)), update=True) == ["conflict"]
    assert store.outcomes(GROUP, photo(b"new", sha256=SHA256), update=True) == ["updated"]
    assert (store.shown(GROUP), "bob" in store.readers()) == (["new"], True)
    store.run(GROUP, update=True, deleted_message_ids=["m1"])
    assert store.outcomes(GROUP, photo(b"new"), update=True) == ["missing"]
    assert (store.shown(GROUP), "bob" in store.readers(), store.findings()) == ([""], False, [])


@pytest.mark.parametrize("option", ["update", "prevent_eviction", "validate_only"])
def test_the_options_need_their_feature_level(store: Source, option: str) -> None:
    store.level = RELEASED_LEVEL
    assert store.run("bob", *lines("bob", 1), **{option: True}) is Reason.IMPORT_REFUSED
    assert store.shown("bob") == []


@pytest.mark.parametrize(
    ("options", "problem"),
    [
        ({"deleted_message_ids": ["m2"]}, "needs `update`"),
        ({"deleted_message_ids": ["m1"], "update": True}, "duplicate"),
        ({"deleted_message_ids": [f"d{each}" for each in range(101)], "update": True}, "100"),
        ({"list_after_revision": 0}, "needs `validate_only`"),
    ],
)
def test_invalid_options_are_refused(store: Source, options: dict[str, Any], problem: str) -> None:
    with pytest.raises(RequestError, match=problem):
        store.run("bob", *lines("bob", 1), **options)

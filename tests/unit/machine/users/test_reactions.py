"""Reactions in one cell. `tests.sim.test_cell_reactions` has several."""

from __future__ import annotations

import asyncio
import json
import random
from collections import Counter
from collections.abc import Iterator
from functools import partial

import pytest

from kvraft.api.limits import DAY_MS, REACTION_COUNTS_MAX
from kvraft.api.reasons import Reason
from kvraft.machine.machine import read_memory
from kvraft.machine.users.changes import partitions
from kvraft.machine.users.core import effects, keys
from kvraft.machine.users.groups import departures
from kvraft.machine.users.history import (
    history_rows,
    packing,
    reaction_reads,
    reaction_rows,
    reaction_writes,
    sizes,
)
from kvraft.rpc.users.admin import export
from kvraft.rpc.users.history import sync_cursor, synchronization
from kvraft.rpc.users.user_service import user_of
from kvraft.v1 import admin_pb2, group_pb2, message_pb2
from kvraft.v1.history_pb2 import SynchronizeResponse
from tests.unit.machine.plain_state import PlainState
from tests.unit.machine.users.history_store import GROUP, HistoryStore
from tests.unit.machine.users.test_changes import Feed
from tests.unit.machine.users.test_synchronization import Counting

NOT_FOUND = Reason.MESSAGE_NOT_FOUND
BOTH = pytest.mark.parametrize("to", ["bob", GROUP])


class Store(HistoryStore):
    """ada, bob and cy, and any further users, are in one group."""

    def __init__(self, others: int = 0) -> None:
        self.others = [f"u{number:04}" for number in range(others)]
        super().__init__(*((each, "phone") for each in ("ada", "bob", "cy", *self.others)))
        if others:
            self.state._check = lambda *_, **__: None  # it would take most of the time
        self.create_group("ada", "bob", "cy", *self.others)

    def seen(self, user_id: str, to: str, revision: int) -> tuple[dict[str, int], str]:
        """Returns the counts and the user's own value."""
        (entry,) = [each for each in self.entries(user_id, to) if each.revision == revision]
        return counts(entry.reactions), entry.reactions.own_value.decode()

    def erase(self, user_id: str) -> None:
        self.do("erase_user", admin_pb2.EraseUserRequest(user_id=user_id))

    def reaction_keys(self) -> list[bytes]:
        owned = (key for key in self.state.rows.irange(*keys.OWNED) if key[3] in (1, 7))
        tagged = (key for key in owned if key.startswith(keys.owner_prefix(key) + reaction_rows.TAG))
        return [key for key in tagged if reaction_rows.parts(key)]

    def page(self, cursor: str = "", size: int = 50, *, reactions: bool = True) -> SynchronizeResponse:
        start = sync_cursor.Position(*read_memory(self.state))
        query = synchronization.Query("bob", sync_cursor.decode("bob", cursor), size, start, self.now_ms)
        query.wants_reactions = reactions
        return synchronization.read_page(query, self.state, frozenset())

    def pages(self, cursor: str, size: int = 50) -> Iterator[SynchronizeResponse]:
        while True:
            yield (response := self.page(cursor, size))
            if not response.has_more:
                return
            cursor = response.cursor


def counts(reactions: message_pb2.Reactions) -> dict[str, int]:
    return {each.value.decode(): each.count for each in reactions.counts}


def of_bob(to: str) -> str:
    """Returns bob's name for the conversation in which ada writes."""
    return GROUP if to == GROUP else "ada"


@pytest.fixture
def store() -> Iterator[Store]:
    yield (store := Store())
    assert store.findings() == []


@BOTH
def test_a_user_has_one_reaction(store: Store, to: str) -> None:
    message = store.post("ada", to, "hi")
    assert not store.entries("ada", to)[0].HasField("reactions")
    first = store.react("bob", of_bob(to), message, "yes").reactions
    assert (counts(first), first.total, first.own_value) == ({"yes": 1}, 1, b"yes")
    store.react("ada", to, message, "yes")
    assert store.seen("ada", to, message) == store.seen("bob", of_bob(to), message) == ({"yes": 2}, "yes")
    store.react("bob", of_bob(to), message, "no")
    assert store.seen("ada", to, message) == ({"yes": 1, "no": 1}, "yes")
    last = store.react("bob", of_bob(to), message, "").reactions
    assert store.seen("bob", of_bob(to), message) == ({"yes": 1}, "")
    assert last.version > first.version
    assert store.texts("ada", to) == ["hi"]  # also compares the conversation's last entry


@BOTH
def test_repeated_reaction_changes_nothing(store: Store, to: str) -> None:
    message = store.post("ada", to, "hi")
    response, rows = store.react("ada", to, message, "yes"), store.rows()
    assert store.react("ada", to, message, "yes").reactions == response.reactions
    assert counts(store.react("bob", of_bob(to), message, "").reactions) == {"yes": 1}
    assert store.rows() == rows


@BOTH
def test_a_reaction_is_not_queued_unread_or_listed(store: Store, to: str) -> None:
    message = store.post("ada", to, "hi")
    before = store.rows()
    store.react("bob", of_bob(to), message, "yes")
    changed = {key for key, _ in store.rows().items() ^ before.items() if key[0] == 4 and key[3] == 1}
    assert {key[len(keys.owner_prefix(key)) :][:1] for key in changed} <= {b"r", b"j", b"t", b"u"}
    assert (store.unread("ada", to), store.unread("bob", of_bob(to)), store.ids("ada")) == (0, 1, [])


def test_a_user_reacts_in_their_own_notes(store: Store) -> None:
    message = store.post("ada", "ada", "note")
    store.react("ada", "ada", message, "done")
    assert store.seen("ada", "ada", message) == ({"done": 1}, "done")


def test_only_a_message_in_the_history_takes_reactions(store: Store) -> None:
    store.register("dan", "phone")
    store.update_group(membership_events=True)
    early, deleted = store.post("ada", GROUP, "early"), store.post("ada", GROUP, "deleted")
    assert store.react("dan", GROUP, early, "x") is Reason.NOT_MEMBER
    store.join("dan")
    event = store.machine.revision
    assert store.react("dan", GROUP, early, "x") is NOT_FOUND
    store.delete("ada", GROUP, "deleted")
    store.block("cy", "ada", groups=True)
    blocked = store.post("ada", GROUP, "blocked")
    store.unblock("cy", "ada")
    assert store.react("cy", GROUP, blocked, "x") is NOT_FOUND
    store.post("ada", GROUP, "later")
    store.clear("bob", GROUP, early)
    direct, unkept = store.post("ada", "bob", "direct"), store.send().header.revision
    refused = [
        *(("dan", GROUP, early), ("dan", GROUP, event), ("bob", GROUP, deleted), ("cy", GROUP, blocked)),
        *(("bob", GROUP, early), ("bob", GROUP, direct), ("cy", "ada", direct), ("bob", "ada", unkept)),
        ("bob", "ada", (1 << 64) - 1),
        ("bob", GROUP, (1 << 64) - 1),
    ]
    assert [store.react(*each, "x") for each in refused] == [NOT_FOUND] * len(refused)
    assert store.react("nobody", "ada", direct, "x") is Reason.USER_NOT_FOUND
    assert counts(store.react("cy", GROUP, early, "x").reactions) == {"x": 1}


def test_a_former_member_removes_a_reaction() -> None:
    store = FeedStore()
    message = store.post("ada", GROUP, "hi")
    for user_id in ("ada", "bob"):
        store.react(user_id, GROUP, message, user_id)
    store.leave("bob")
    store.register("dan", "phone")
    assert store.react("dan", GROUP, message, "") is Reason.NOT_MEMBER
    store.level = 4
    assert store.react("bob", GROUP, message, "") is Reason.NOT_MEMBER
    store.level = 5
    for revision in (message, message, message + 1):
        assert not store.react("bob", GROUP, revision, "").HasField("reactions")
    assert counts(store.entries("ada", GROUP)[0].reactions) == {"ada": 1}
    assert [each.message.event.reacted.reactions.total for each in store.drain()] == [1, 2, 1]
    assert store.findings() == []


def test_a_former_member_neither_reacts_nor_sees_reactions(store: Store) -> None:
    message = store.post("ada", GROUP, "hi")
    store.react("bob", GROUP, message, "before")
    cursor = store.page().cursor
    store.leave("bob")
    store.react("cy", GROUP, message, "after")
    assert store.react("bob", GROUP, message, "x") is Reason.NOT_MEMBER
    assert store.seen("bob", GROUP, message) == ({}, "")
    assert store.seen("ada", GROUP, message) == ({"before": 1, "after": 1}, "")
    response = store.page(cursor)
    assert b"after" not in response.SerializeToString()
    assert [(each.group_id, each.HasField("group")) for each in response.changes] == [(GROUP, False)]
    store.join("bob")
    (change,) = store.page(response.cursor).changes
    assert counts(change.updated_entries[0].reactions) == {"before": 1, "after": 1}


def test_members_react_to_announcements_and_suspended_users_only_remove(store: Store) -> None:
    store.update_group(admins_only=True)
    message = store.post("ada", GROUP, "news")
    assert counts(store.react("bob", GROUP, message, "yes").reactions) == {"yes": 1}
    store.do(
        "suspend_user",
        admin_pb2.SuspendUserRequest(user_id="bob", end_time={"seconds": store.now_ms // 1_000 + 60}),
    )
    assert store.react("bob", GROUP, message, "no") is Reason.USER_SUSPENDED
    assert counts(store.react("bob", GROUP, message, "").reactions) == {}


def test_a_blocked_peer_cannot_tell_that_reactions_do_not_arrive(store: Store) -> None:
    one, two = store.post("ada", "bob", "one"), store.post("ada", "bob", "two")
    store.react("bob", "ada", one, "before")
    store.block("ada", "bob")
    assert counts(store.react("bob", "ada", two, "rude").reactions) == {"rude": 1}
    store.react("bob", "ada", one, "")
    store.unblock("ada", "bob")
    assert [store.seen("ada", "bob", each) for each in (one, two)] == [({}, ""), ({}, "")]
    assert store.seen("bob", "ada", two) == ({"rude": 1}, "rude")


@pytest.mark.parametrize("further_blocks", [0, 5])
def test_a_group_hides_the_reactions_of_those_whom_a_member_blocks_there(
    store: Store, further_blocks
) -> None:
    message = store.post("ada", GROUP, "hi")
    for number in range(further_blocks):
        store.block("ada", f"stranger{number}", groups=True)
    store.block("ada", "bob", groups=True)
    store.block("cy", "bob")
    store.react("bob", GROUP, message, "rude")
    own = store.react("ada", GROUP, message, "yes").reactions
    assert (counts(own), own.total) == ({"yes": 1}, 1)
    assert store.seen("ada", GROUP, message)[0] == {"yes": 1}
    assert (
        store.seen("bob", GROUP, message)[0] == store.seen("cy", GROUP, message)[0] == {"rude": 1, "yes": 1}
    )


def test_the_most_frequent_values_are_counted_exactly() -> None:
    store, chance, values = Store(80), random.Random(1), dict[str, str]()
    message = store.post("ada", GROUP, "hi")
    for _ in range(300):
        user_id = chance.choice(store.others)
        values[user_id] = chance.choice(["", *(f"v{each:02}" for each in range(60))])
        reactions = store.react(user_id, GROUP, message, values[user_id]).reactions
        expected = Counter(filter(None, values.values()))
        ranked = sorted(expected.items(), key=lambda each: (-each[1], each[0]))
        assert list(counts(reactions).items()) == ranked[:REACTION_COUNTS_MAX]
        assert reactions.total == expected.total()
    assert len(expected) > REACTION_COUNTS_MAX
    assert store.findings() == []


def costs(members: int, monkeypatch: pytest.MonkeyPatch) -> list[Counter[str]]:
    """Returns the cost of setting, replacing and removing a reaction: as the first one, and after every other
    member has reacted with a value of their own."""
    store, used, found = Store(members - 3), Counter[str](), []
    message = store.post("ada", GROUP, "hi")

    def count(owner: type, name: str) -> None:
        method = getattr(owner, name)
        patch.setattr(owner, name, lambda *args, **named: used.update([name]) or method(*args, **named))

    def scan(self, *args, unpatched=PlainState.scan, **named):
        for row in unpatched(self, *args, **named):
            used["scanned"] += 1
            yield row

    for reactors in ([], store.others):
        for user_id in reactors:
            store.react(user_id, GROUP, message, user_id)
        for value in ("x", "y", ""):
            used.clear()
            with monkeypatch.context() as patch:
                for name in ("get", "put", "delete"):
                    count(PlainState, name)
                patch.setattr(PlainState, "scan", scan)
                # No effect can be applied. The compiled module hides this table.
                patch.setattr(effects, "_KINDS", {}, raising=False)
                store.react("bob", GROUP, message, value)
            found.append(Counter(used, events=len(store.machine.touched.receipts)))
    return found


def test_a_reaction_costs_the_same_with_10_and_with_1000_members(monkeypatch: pytest.MonkeyPatch) -> None:
    small, medium, large = (costs(members, monkeypatch) for members in (10, 100, 1_000))
    assert small[:3] == large[:3]
    assert medium == large  # values beyond the 32 that are listed take a few more rows
    assert all(each["events"] == 1 and each["put"] for each in small + large)
    assert max(each.total() for each in large) < 70


def test_history_without_reactions_costs_one_lookup(store: Store) -> None:
    for number in range(20):
        store.post("ada", GROUP, f"m{number}")
    reader = Counting(store.state)
    viewer = reaction_reads.Viewer(reader, history_rows.group_view("bob", GROUP))
    assert [viewer.of(each.revision) for each in store.entries("bob", GROUP)] == [None] * 20
    assert reader.rows == 1


def delete_group(store: Store, _: str) -> None:
    store.do("delete_group", group_pb2.DeleteGroupRequest(group_id=GROUP))


def displace(store: Store, to: str) -> None:
    store.set_quota(8_000, evicts=True)
    store.post("ada", to, "large", 7_000)


ENDS = {
    "deletion": lambda store, to: store.delete("ada", to, "hi"),
    "disappearance": lambda store, _: store.settle(DAY_MS),
    "retention": lambda store, _: store.outlast_retention(),
    "eviction": displace,
}


@pytest.mark.parametrize("is_packed", [False, True])
@pytest.mark.parametrize(
    ("to", "end"), [*((to, end) for to in ("bob", GROUP) for end in ENDS), (GROUP, "group")]
)
def test_reactions_end_with_their_message(store: Store, to: str, end: str, is_packed: bool) -> None:
    if end == "disappearance":
        store.disappear_after("ada", to, 86_400)
    message = store.post("ada", to, "hi", 1_000)
    store.post("ada", to, "next")
    for user_id, name in [("ada", to), ("bob", of_bob(to)), *([("cy", to)] if to == GROUP else [])]:
        store.react(user_id, name, message, "secret")
    if is_packed:
        store.settle(packing.DELAY_MS)
    store.edit("ada", to, "hi", "edited", 1_000)
    assert store.seen("ada", to, message)[1] == "secret"
    ENDS.get(end, delete_group)(store, to)
    assert not any(each.HasField("reactions") for each in store.entries("bob", of_bob(to)))
    assert store.findings() == []
    store.settle()
    assert store.reaction_keys() == []
    assert not store.contains("secret")


def test_clearing_removes_the_reactions_of_one_side(store: Store) -> None:
    message = store.post("ada", "bob", "hi")
    store.react("bob", "ada", message, "yes")
    store.clear("bob", "ada")
    store.react("ada", "bob", message, "no")
    store.settle()
    assert store.seen("ada", "bob", message) == ({"yes": 1, "no": 1}, "no")
    assert {keys.owner_of_row(each) for each in store.reaction_keys()} == {"ada"}


def test_a_message_with_many_reactions_is_removed_in_steps() -> None:
    store = Store(250)
    message = store.post("ada", GROUP, "hi")
    for user_id in store.others:
        store.react(user_id, GROUP, message, user_id.upper())
    before = len(store.reaction_keys())
    store.delete("ada", GROUP, "hi")
    assert before - len(store.reaction_keys()) < 5
    store.erase(store.others[-1])
    assert not any(store.others[-1].encode() in each for each in store.reaction_keys())
    while before := len(store.reaction_keys()):
        assert store.findings() == []
        store.pass_time()
        assert 0 < before - len(store.reaction_keys()) <= 400


@pytest.mark.parametrize("days_ago", [None, 0, departures.KEPT_MS // DAY_MS + 8])
def test_an_erasure_removes_reactions_in_groups_that_the_user_has_left(store: Store, days_ago) -> None:
    store.update_group(history_retention={"max_age": {"seconds": 1_000 * 86_400}})
    message = store.post("ada", GROUP, "hi")
    for user_id in ("bob", "cy"):
        store.react(user_id, GROUP, message, "yes")
    store.clear("cy", GROUP)
    if days_ago is not None:
        store.leave("cy")
        store.settle(days_ago * DAY_MS)
    cursor = store.page().cursor
    store.erase("cy")
    assert store.seen("bob", GROUP, message) == ({"yes": 1}, "yes")
    assert not any(b"cy" in each for each in store.reaction_keys())
    assert counts(store.page(cursor).changes[0].updated_entries[0].reactions) == {"yes": 1}


@BOTH
def test_the_message_of_an_erased_author_keeps_only_the_reactions_of_others(store: Store, to: str) -> None:
    message = store.post("ada", to, "hi")
    store.react("ada", to, message, "secret")
    store.react("bob", of_bob(to), message, "yes")
    store.clear("ada", to)
    store.settle()
    store.erase("ada")
    store.register("ada", "phone")
    assert store.seen("bob", of_bob(to), message) == ({"yes": 1}, "yes")
    assert not store.contains("secret")
    store.react("bob", of_bob(to), message, "later")
    assert {keys.owner_of_row(each) for each in store.reaction_keys()} == {GROUP if to == GROUP else "bob"}


def test_reactions_count_towards_the_quota(store: Store) -> None:
    store.set_quota(8_192, evicts=True)
    messages = [store.post("ada", "bob", f"m{number}") for number in range(30)]
    used = sizes.history_bytes(store.state, "bob")
    for message in messages:
        store.react("ada", "bob", message, "x" * 128)
    assert sizes.history_bytes(store.state, "bob") > used + 30 * 128
    store.settle(reaction_writes.EVICTION_DELAY_MS)
    assert 0 < len(store.texts("bob", "ada")) < 15


def test_reactions_evict_at_most_an_eighth_of_a_group(store: Store) -> None:
    store.state._check = lambda *_, **__: None
    store.set_quota(16_384, evicts=True)
    store.update_group(admins_only=True)
    messages = [store.post("ada", GROUP, f"m{number}", 200) for number in range(60)]
    kept = messages[-len(store.entries("cy", GROUP)) :]
    results = [store.react("bob", GROUP, each, "x" * 128) for each in reversed(kept)]
    assert results[3:] == [Reason.TOO_MANY_REACTIONS] * (len(kept) - 3)  # each takes 562 of 2,048 bytes
    store.settle(reaction_writes.EVICTION_DELAY_MS)
    assert len(kept) * 7 // 8 <= len(store.entries("cy", GROUP)) < len(kept)
    assert store.react("bob", GROUP, kept[-1], "y" * 128).reactions.total == 1
    store.delete("ada", GROUP, "m59")
    assert store.react("bob", GROUP, kept[-4], "x" * 128).reactions.total == 1


def test_changing_a_reaction_while_blocked_removes_it_for_the_blocker(store: Store) -> None:
    message = store.post("bob", "ada", "hi")
    store.react("ada", "bob", message, "a")
    store.block("bob", "ada")
    for value, expected in (("a", {"a": 1}), ("b", {})):
        store.react("ada", "bob", message, value)
        assert store.seen("bob", "ada", message)[0] == expected
    store.unblock("bob", "ada")
    store.react("ada", "bob", message, "b")
    assert store.seen("bob", "ada", message)[0] == {"b": 1}


@BOTH
def test_a_user_removes_a_reaction_after_clearing_its_message(to: str) -> None:
    feed = FeedStore()
    message = feed.post("ada", to, "hi")
    feed.react("bob", of_bob(to), message, "yes")
    feed.clear("bob", of_bob(to))
    feed.settle()
    assert feed.react("bob", of_bob(to), message, "no") is NOT_FOUND
    for _ in range(2):
        assert not feed.react("bob", of_bob(to), message, "").HasField("reactions")
    assert feed.entries("ada", to)[0].reactions.total == 0
    assert [each.message.event.reacted.reactions.total for each in feed.drain()] == [1, 0]


def test_a_long_block_list_is_not_read_for_a_few_reactions(store: Store) -> None:
    store.state._check = lambda *_, **__: None
    message = store.post("ada", GROUP, "hi")
    for user_id in ("ada", "cy"):
        store.react(user_id, GROUP, message, user_id)
    store.block("bob", "ada")
    for user_id in ("cy", *(f"z{number}" for number in range(50))):
        store.block("bob", user_id, groups=True)
    reader = Counting(store.state)
    viewer = reaction_reads.Viewer(reader, history_rows.group_view("bob", GROUP))
    assert (counts(viewer.of(message)), list(viewer.users(message))) == ({"ada": 1}, [("ada", b"ada")])
    assert reader.rows < 20


def test_an_export_has_the_reactions_that_the_user_sees_and_all_of_their_own(store: Store) -> None:
    direct, in_group = store.post("ada", "bob", "direct"), store.post("ada", GROUP, "hi")
    store.react("ada", "bob", direct, "yes")
    store.react("bob", GROUP, in_group, "no")
    store.clear("bob", GROUP)
    store.leave("bob")
    store.settle(DAY_MS)

    async def lines() -> list[dict]:
        async def read(part: export.Part):
            return part(store.state)

        user = user_of(store.state, "bob")
        found = export.export_across_cells(store.state, "bob", user, read, store.now_ms)
        return [json.loads(each) async for each in found]

    exported = asyncio.run(lines())
    own = {"kind": "reaction", "group_id": GROUP, "revision": str(in_group), "value": "bm8="}
    assert [each for each in exported if each["kind"] == "reaction"] == [own]
    seen = [each["reactions"]["counts"] for each in exported if "reactions" in each]
    assert seen == [[{"value": "eWVz", "count": 1}]]


@pytest.mark.parametrize("tag", [b"", b"c", b"k", b"m", b"n", b"p", b"u"])
def test_the_check_finds_a_lost_row(tag: bytes) -> None:
    store = Store(REACTION_COUNTS_MAX + 1)
    message = store.post("ada", GROUP, "hi")
    for user_id in store.others:
        store.react(user_id, GROUP, message, user_id)
    del store.state.rows[next(each for each in store.reaction_keys() if reaction_rows.parts(each)[1] == tag)]
    assert any("reactions" in each for each in store.findings())


def test_the_check_finds_a_wrong_size_of_all_reactions() -> None:
    store = Store()
    store.react("bob", GROUP, store.post("ada", GROUP, "hi"), "yes")
    head = next(each for each in store.reaction_keys() if reaction_rows.parts(each)[1] == b"")
    row = store.state.rows[head]
    store.state.rows[head] = row[:-1] + bytes([row[-1] ^ 1])
    assert sum("miscounts the size of its reactions" in each for each in store.findings()) == 1


# --- Synchronize --------------------------------------------------------------------------------


@BOTH
def test_synchronize_reports_a_reacted_message_as_updated(store: Store, to: str) -> None:
    message, _ = store.post("ada", to, "one"), store.post("ada", to, "two")
    cursor = store.page().cursor
    store.react("ada", to, message, "yes")
    store.react("ada", to, store.post("ada", to, "three"), "no")
    response = store.page(cursor)
    (change,) = response.changes
    assert [(each.revision, counts(each.reactions)) for each in change.updated_entries] == [
        (message, {"yes": 1})
    ]
    assert [counts(each.reactions) for each in change.entries] == [{"no": 1}]
    assert not store.page(response.cursor).changes
    assert not store.page(cursor, reactions=False).changes[0].updated_entries


def test_a_block_in_groups_updates_the_entries_with_that_users_reactions(store: Store) -> None:
    one, two = store.post("ada", GROUP, "one"), store.post("ada", GROUP, "two")
    store.react("cy", GROUP, one, "rude")
    store.react("ada", GROUP, two, "yes")
    for change, expected in ((partial(store.block, groups=True), {}), (store.unblock, {"rude": 1})):
        cursor = store.page().cursor
        change("bob", "cy")
        (found,) = store.page(cursor).changes
        assert [(each.revision, counts(each.reactions)) for each in found.updated_entries] == [
            (one, expected)
        ]
        assert not store.page(cursor, reactions=False).changes


@BOTH
def test_any_number_of_reactions_is_paged_without_a_reset(store: Store, to: str) -> None:
    store.state._check = lambda *_, **__: None
    messages = [store.post("ada", to, f"m{number}") for number in range(250)]
    cursor, seen = store.page().cursor, {}
    store.post("cy", "bob", "fills the first page")
    for message in messages:
        store.react("ada", to, message, "old")
    for at, response in enumerate(store.pages(cursor, size=1)):
        assert not response.reload
        assert not any(each.reset_timeline for each in response.changes)
        for change in response.changes:
            seen |= {each.revision: counts(each.reactions) for each in change.updated_entries}
        if at == 1:  # one that has been returned, and one that has not
            store.react("ada", to, messages[-1], "new")
            store.react("ada", to, messages[0], "new")
    assert seen == {each: {"new" if each in (messages[0], messages[-1]) else "old": 1} for each in messages}


def test_a_message_that_arrives_between_pages_of_reactions_is_returned_before_they_end(store: Store) -> None:
    message, cursor = store.post("ada", GROUP, "hi"), store.page().cursor
    store.post("cy", "bob", "fills the first page")
    store.react("ada", GROUP, message, "yes")
    first = store.page(cursor, 1)
    late = store.post("ada", "bob", "late")
    changes = [each for page in store.pages(first.cursor) for each in page.changes]
    assert [[entry.revision for entry in each.entries] for each in changes] == [[], [late]]


# --- the change feed ----------------------------------------------------------------------------


class FeedStore(Feed, HistoryStore):
    def __init__(self, **options) -> None:
        super().__init__(**{"kinds": [message_pb2.CHANGE_KIND_REACTION]} | options)
        self.create_group("ada", "bob")


@BOTH
def test_a_subscription_receives_reactions_only_if_it_names_them(to: str) -> None:
    feed = FeedStore()
    feed.subscribe("all", include_payloads=True)
    feed.subscribe("bare", kinds=[message_pb2.CHANGE_KIND_REACTION])
    message = feed.post("ada", to, "hi")
    feed.block("ada", "bob")
    for value in ("yes", ""):
        feed.react("bob", of_bob(to), message, value)
    events = [(each.message.sender_id, each.message.event.reacted, each.blocked) for each in feed.drain()]
    assert [
        (user, each.revision, each.value, each.reactions.total, blocked) for user, each, blocked in events
    ] == [
        ("bob", message, b"yes", 1, to != GROUP),
        ("bob", message, b"", 0, to != GROUP),
    ]
    assert [each.message.event.reacted.value for each in feed.drain("bare")] == [b"", b""]
    assert [each.kind for each in feed.drain("all")] == [message_pb2.CHANGE_KIND_SEND]


@BOTH
@pytest.mark.parametrize("end", ["deletion", "erasure", "disappearance"])
def test_the_feed_forgets_a_reaction_with_its_message_or_user(to: str, end: str) -> None:
    feed = FeedStore()
    feed.disappear_after("ada", to, 86_400)
    feed.react("bob", of_bob(to), feed.post("ada", to, "hi"), "secret")
    if end == "erasure":
        feed.do("erase_user", admin_pb2.EraseUserRequest(user_id="bob"))
    else:
        ENDS[end](feed, to)
    assert not feed.contains("secret")
    (event,) = feed.drain()
    assert (event.content_removed, event.message.sender_id) == (True, "" if end == "erasure" else "bob")


@BOTH
@pytest.mark.parametrize("wait_ms", [None, 1_000])
def test_deletion_scrubs_feed_reactions_beyond_its_rewrite_limit(to: str, wait_ms, monkeypatch) -> None:
    monkeypatch.setattr(partitions, "ENTRIES_AT_ONCE", 3)
    feed = FeedStore()
    message, other = feed.post("ada", to, "hi"), feed.post("ada", to, "other")
    for number in range(10):
        feed.react("bob", of_bob(to), message, f"secret{number}")
    feed.react("bob", of_bob(to), other, "stays")
    feed.delete("ada", to, "hi")
    if wait_ms:
        feed.settle(wait_ms)
        assert not feed.contains("secret")
    found = [(each.content_removed, each.message.event.reacted.value) for each in feed.drain()]
    assert found == [(True, b"")] * 10 + [(False, b"stays")]

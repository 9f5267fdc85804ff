"""A group's oldest reactions make room for new ones, if the cluster has chosen that."""

from __future__ import annotations

import random
from collections import Counter

import pytest

from kvraft import compiled
from kvraft.api.reasons import Reason
from kvraft.internal.v1.cell_pb2 import RowsCommand
from kvraft.machine.cells import copies
from kvraft.machine.space import KvSpace
from kvraft.machine.users.core import quotas
from kvraft.machine.users.core.space import Touched, UserSpace
from kvraft.machine.users.history import history_rows, reaction_eviction, reaction_rows, reaction_writes
from kvraft.machine.users.messages import reactions
from kvraft.v1 import admin_pb2, message_pb2
from tests.sim.cells.mutants import _edit
from tests.unit.machine.users.history_store import GROUP
from tests.unit.machine.users.test_reactions import Store, counts
from tests.unit.machine.users.user_store import UserStore

LOG = history_rows.group_log(GROUP)
LIMIT = 4_096
"""It holds 13 messages with one short reaction each."""


class Group(Store):
    def __init__(self, messages: int, *, evicts: bool = True, others: int = 1) -> None:
        super().__init__(others)
        self.set_quota(8 * LIMIT, evicts=True)
        self.messages = [self.post("ada", GROUP, f"m{number}") for number in range(messages)]
        self.evict(evicts)

    def evict(self, evicts: bool) -> None:
        self.do("update_quotas", admin_pb2.UpdateQuotasRequest(evict_reactions=evicts))

    def accepts(self, number: int, value: str = "x", user_id: str = "bob") -> bool:
        result = self.react(user_id, GROUP, self.messages[number], value)
        assert result is Reason.TOO_MANY_REACTIONS or result.reactions.own_value == value.encode()
        return result is not Reason.TOO_MANY_REACTIONS

    def reacted(self) -> list[int]:
        return [
            self.messages.index(each.revision) for each in self.entries("cy", GROUP) if each.reactions.total
        ]

    def size(self) -> int:
        return reaction_rows.size_of_log(self.state, LOG)


@pytest.mark.parametrize(("levels", "expected"), [((5,), True), ((4,), False), ((4, 5), False)])
def test_below_level_9_only_a_new_cluster_evicts_by_default(levels: tuple[int, ...], expected: bool) -> None:
    store = UserStore()
    for previous, level in zip((0, *levels), levels, strict=False):
        store.machine.initialize(level, previous)
    store.do("update_quotas", admin_pb2.UpdateQuotasRequest(quotas=quotas.DEFAULTS))
    assert quotas.evicts_reactions(store.state, levels[-1]) == expected


def test_a_new_cell_of_an_upgraded_cluster_does_not_evict() -> None:
    cluster, cell = UserStore(), UserStore()
    cluster.machine.initialize(4)
    cell.machine.initialize(5)
    rows = [{"key": key, "value": row} for key, row in cluster.state.scan(*copies.AUTH_ROWS)]
    copies.copy_auth(UserSpace(KvSpace(cell.state, 100), cell.now_ms, Touched(), 5), RowsCommand(rows=rows))
    assert not quotas.evicts_reactions(cell.state, 5)


def test_a_group_keeps_reacting_once_the_cluster_has_opted_in() -> None:
    group = Group(60, evicts=False)
    assert [group.accepts(each) for each in range(14)] == [True] * 13 + [False]
    group.level = 4
    group.evict(True)
    group.level = 5
    assert not group.accepts(13)
    group.evict(True)
    group.level = 4  # a cell that finalization has not reached
    assert not group.accepts(13)
    group.level = 5
    assert all(map(group.accepts, range(13, 60)))
    group.settle(reaction_writes.EVICTION_DELAY_MS)
    assert (group.reacted(), len(group.entries("cy", GROUP))) == (list(range(47, 60)), 60)
    group.evict(False)
    assert not group.accepts(0)
    assert group.findings() == []
    for number in range(60):
        group.delete("ada", GROUP, f"m{number}")
    assert (group.reaction_keys(), group.findings()) == ([], [])


def test_reaction_is_evicted_by_its_own_age_not_its_messages() -> None:
    group = Group(30)
    assert all(map(group.accepts, [*range(14), 0, 2, 20, 21]))
    assert group.accepts(4, user_id="cy")  # the next in line
    assert group.reacted() == [0, 4, *range(6, 14), 20, 21]


def test_removed_reactions_do_not_keep_their_space() -> None:
    group = Group(40, evicts=False)
    for number in range(19):
        assert group.accepts(number)
        assert group.accepts(number, "")
    group.evict(True)
    assert all(map(group.accepts, range(20, 33)))
    assert (group.reacted(), group.findings()) == (list(range(20, 33)), [])


def test_reactions_to_one_message_are_capped_and_evicted_gradually() -> None:
    group = Group(20, others=40)
    assert [group.accepts(0, user_id=each) for each in group.others] == [True] * 34 + [False] * 6
    totals = []
    for number in range(1, 14):
        assert group.accepts(number)
        totals.append(group.entries("cy", GROUP)[0].reactions.total)
    assert (totals[0], totals[-1], group.reacted()) == (32, 0, list(range(1, 14)))
    assert group.findings() == []


def test_an_excess_after_a_lower_quota_shrinks_in_bounded_steps() -> None:
    group = Group(20, others=30)
    group.set_quota(32 * LIMIT, evicts=True)
    assert all(group.accepts(number, user_id=each) for number in range(4) for each in group.others)
    group.set_quota(8 * LIMIT, evicts=True)
    sizes = [group.size()]
    for user_id in group.others[:15]:
        assert group.accepts(19, user_id=user_id)
        sizes.append(group.size())
    assert sizes[0] - 1_000 < sizes[1] < sizes[0]
    assert (sizes[-1] <= LIMIT, group.findings()) == (True, [])


def play(seed: int, patch: pytest.MonkeyPatch) -> None:
    """One device of bob has only the events, and another only Synchronize. Both must see the history."""
    chance, group = random.Random(seed), Group(25, others=6)
    live, synchronized, cursor = {}, {}, group.page().cursor
    announce, order = reactions._announce, list[int]()

    def receive(space: UserSpace, *arguments) -> None:
        announce(space, *arguments)
        event = message_pb2.Message.FromString(space.touched.receipts[-1][1])
        reacted = event.event.reacted
        version, seen, own = live.get(reacted.revision, (0, {}, b""))
        if reacted.reactions.version > version:
            version, seen = reacted.reactions.version, counts(reacted.reactions)
        live[reacted.revision] = version, seen, reacted.value if event.sender_id == "bob" else own

    patch.setattr(reactions, "_announce", receive)
    before = {}
    for _ in range(150):
        number, value = (
            chance.choice((0, 1, 2, chance.randrange(25))),
            chance.choice(("", "a", "b", "c" * 128)),
        )
        number, last_revision = chance.choice((number, chance.randrange(25))), group.machine.revision
        revision, is_accepted = (
            group.messages[number],
            group.accepts(number, value, chance.choice(["bob", *group.others])),
        )
        assert is_accepted or reaction_rows.size_of_message(group.state, LOG, revision) > LIMIT - 400
        for page in group.pages(cursor):
            cursor = page.cursor
            synchronized |= {e.revision: e.reactions for each in page.changes for e in each.updated_entries}
        stored = {e.revision: e.reactions for e in group.entries("bob", GROUP) if e.HasField("reactions")}
        assert synchronized == stored, "Synchronize diverges"
        assert live == {key: (e.version, counts(e), e.own_value) for key, e in stored.items()}, (
            "events diverge"
        )
        assert group.size() <= LIMIT, "the limit is exceeded"
        totals = Counter({key: each.total for key, each in stored.items()})
        losers = {each for each in Counter(before) - totals if each != revision}
        if group.machine.revision > last_revision:
            order = [*(each for each in order if each != revision), revision]
        oldest = [each for each in order if before.get(each) and each != revision]
        assert losers == set(oldest[: len(losers)]), "newer reactions gave way"
        before = totals
    assert group.findings() == []


@pytest.mark.parametrize("seed", range(3))
def test_devices_follow_evictions(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    play(seed, monkeypatch)


MUTANTS = {
    "no event": (_edit(reactions, "_evict", "in removed:", "in ():"), "events diverge"),
    "the version stays": (
        _edit(reaction_writes, "uncount", "Summary(found.reactions, 0)", "Summary(Reactions(), 0)"),
        "diverge",
    ),
    "the summary counts": (
        _edit(reaction_eviction, "make_room", "total <= 1", "total < 0"),
        "limit is exceeded",
    ),
    "an eviction is not continued": (
        _edit(reaction_eviction, "make_room", "evicted_version=space.revision", "evicted_version=0"),
        "newer reactions gave way",
    ),
}


@pytest.mark.skipif(compiled.in_use(), reason="mutants need the interpreted modules")
@pytest.mark.parametrize("name", MUTANTS)
def test_reaction_eviction_mutant_is_caught(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    inject, symptom = MUTANTS[name]
    inject(monkeypatch)
    with pytest.raises(AssertionError, match=symptom):
        play(0, monkeypatch)

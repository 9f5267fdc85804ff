"""History stays unless somebody chooses a limit, and a full quota refuses instead of evicting."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import pytest

from kvraft.api.reasons import Reason
from kvraft.internal.v1.cell_pb2 import RowsCommand
from kvraft.machine import features
from kvraft.machine.cells import copies
from kvraft.machine.space import KvSpace
from kvraft.machine.users.core import quotas
from kvraft.machine.users.core.space import Touched, UserSpace
from kvraft.machine.users.history import history_rows, sizes
from kvraft.node.replica.history_alarm import HistoryAlarm
from kvraft.v1 import admin_pb2, common_pb2
from tests.unit.machine.users.history_store import GROUP, HistoryStore, destination
from tests.unit.machine.users.message_store import DAY_MS

QUOTA, LARGE = 256 << 10, 16 << 10
in_both_kinds = pytest.mark.parametrize("to", ["bob", GROUP])


class Store(HistoryStore):
    def __init__(self, level: int = features.LATEST) -> None:
        super().__init__(("ada", "phone"), ("bob", "phone"), ("cy", "phone"))
        self.level = level
        self.machine.initialize(level)
        self.create_group("ada", "bob")

    def finalize(self) -> None:
        self.machine.initialize(features.LATEST, self.level)
        self.level = features.LATEST

    def configure(self, **fields: Any) -> None:
        self.do("update_quotas", admin_pb2.UpdateQuotasRequest(**fields))

    def offer(self, sender_id: str, to: str, size: int = LARGE) -> str | Reason:
        """Returns the text of a new message, or the reason for its refusal."""
        text = f"{sender_id}{self.machine.revision}"
        fields = {"sender_id": sender_id, "payload": text.encode().ljust(size), **destination(to)}
        result = self.send(text, keep_history=True, **fields)
        return result if isinstance(result, Reason) else text

    def fill(self, sender_id: str, to: str) -> list[str]:
        """Sends until the quota refuses. Returns the accepted texts."""
        results = [self.offer(sender_id, to) for _ in range(QUOTA // LARGE + 1)]
        assert results[-1] is Reason.HISTORY_FULL
        return [each for each in results if isinstance(each, str)]

    def of_bob(self, to: str) -> list[str]:
        return self.texts("bob", GROUP if to == GROUP else "ada")

    def history_quotas(self) -> tuple[int, int]:
        limits = quotas.in_effect(self.state, self.level)
        return limits.user_history_bytes, limits.group_history_bytes


@pytest.fixture
def store() -> Iterator[Store]:
    store = Store()
    yield store
    assert store.findings() == []


@pytest.fixture
def small(store: Store) -> Store:
    store.set_quota(QUOTA)
    return store


@in_both_kinds
@pytest.mark.parametrize("first_level", [8, features.LATEST])
def test_history_has_no_age_limit(to: str, first_level: int) -> None:
    store = Store(first_level)
    store.post("ada", to, "hello")
    store.settle(365 * DAY_MS)
    store.finalize()
    store.settle(3_650 * DAY_MS)
    assert store.of_bob(to) == ["hello"]


def test_a_deadline_that_passed_before_the_finalization_deletes_nothing() -> None:
    store = Store(8)
    store.post("ada", "bob", "hello")
    store.now_ms += 400 * DAY_MS
    store.finalize()
    store.settle()
    assert store.of_bob("bob") == ["hello"]


@in_both_kinds
def test_history_has_no_count_limit(store: Store, to: str) -> None:
    store.post("ada", to, "first")
    log = history_rows.group_log(GROUP) if to == GROUP else history_rows.direct("bob", "ada")
    thread = history_rows.decode_thread(row := store.state.get(log.thread()))
    thread.unnumbered += 20_000_000  # as if it had that many more entries
    store.state.put(log.thread(), thread.encode(), row)
    store.post("ada", to, "second")
    thread = history_rows.decode_thread(row := store.state.get(log.thread()))
    thread.unnumbered -= 20_000_000
    store.state.put(log.thread(), thread.encode(), row)
    assert store.of_bob(to) == ["first", "second"]


@in_both_kinds
@pytest.mark.parametrize("retention", [{"max_age": {"seconds": 86_400}}, {"max_messages": 1}])
def test_the_default_retention_reaches_idle_history(store: Store, to: str, retention: dict) -> None:
    store.post("ada", to, "old")
    store.settle(2 * DAY_MS)
    store.post("ada", to, "new")
    store.settle()
    store.configure(history_retention=retention)
    store.settle()
    assert store.of_bob(to) == ["new"]


def test_a_users_own_retention_replaces_the_default(store: Store) -> None:
    store.configure(history_retention={"max_age": {"seconds": 86_400}})
    settings = {"history_retention": {"max_age": {"seconds": 3 * 86_400}}}
    store.do("update_user_settings", common_pb2.UpdateUserSettingsRequest(user_id="bob", settings=settings))
    store.post("ada", "bob", "hello")
    store.settle(2 * DAY_MS)
    assert (store.texts("ada", "bob"), store.texts("bob", "ada")) == ([], ["hello"])


def test_removing_the_default_retention_keeps_what_is_left(store: Store) -> None:
    store.configure(history_retention={"max_age": {"seconds": 86_400}})
    store.post("ada", "bob", "hello")
    store.configure(history_retention={})
    store.settle(2 * DAY_MS)
    assert store.of_bob("bob") == ["hello"]


@pytest.mark.parametrize("first_level", [8, features.LATEST])
def test_the_default_quotas_are_1_gib(first_level: int) -> None:
    store = Store(first_level)
    store.finalize()
    store.configure(quotas={"queue_share_percent": 10})
    assert store.history_quotas() == (1 << 30, 1 << 30)


@pytest.mark.parametrize("chosen", [0, 8 << 20, 2 << 30])
def test_a_quota_that_was_set_stays_at_the_finalization(chosen: int) -> None:
    store = Store(8)
    store.configure(quotas={"user_history_bytes": chosen}, update_mask={"paths": ["user_history_bytes"]})
    store.finalize()
    assert store.history_quotas() == (chosen, 1 << 30)


def test_the_former_default_can_be_chosen(store: Store) -> None:
    store.set_quota(64 << 20)
    assert store.history_quotas() == (64 << 20, 64 << 20)


def test_a_copy_from_a_cell_at_level_8_does_not_lower_the_quotas(store: Store) -> None:
    home = Store(8)
    home.configure(quotas={"queue_share_percent": 10})
    rows = [{"key": key, "value": row} for key, row in home.state.scan(*copies.AUTH_ROWS)]
    space = UserSpace(KvSpace(store.state, 100), store.now_ms, Touched(), store.level)
    copies.copy_auth(space, RowsCommand(rows=rows))
    assert store.history_quotas() == (1 << 30, 1 << 30)


@pytest.mark.parametrize("first_level", [8, features.LATEST])
def test_reactions_are_not_evicted_by_default(first_level: int) -> None:
    store = Store(first_level)
    store.finalize()
    assert not quotas.evicts_reactions(store.state, store.level)


@in_both_kinds
def test_a_full_history_refuses_a_send_and_loses_nothing(small: Store, to: str) -> None:
    accepted = small.fill("ada", to)
    small.settle(DAY_MS)
    assert len(accepted) >= 14
    assert small.of_bob(to) == small.texts("ada", to) == small.ids() == accepted


@in_both_kinds
def test_a_full_history_refuses_an_edit(small: Store, to: str) -> None:
    small.post("ada", to, "short")
    small.fill("ada", to)
    assert small.edit("ada", to, "short", "long", LARGE) is Reason.HISTORY_FULL


@pytest.mark.parametrize("size", [10, LARGE])
def test_a_full_history_accepts_a_direct_edit_that_does_not_grow(small: Store, size: int) -> None:
    first = small.fill("ada", "bob")[0]
    small.set_quota(QUOTA // 2)
    small.edit("ada", "bob", first, "edited", size)
    assert small.of_bob("bob")[0] == "edited"


def test_a_direct_edit_needs_space_only_for_its_growth(small: Store) -> None:
    small.edit("ada", "bob", small.fill("ada", "bob")[0], "edited", LARGE + 100)
    assert small.of_bob("bob")[0] == "edited"


@in_both_kinds
def test_a_deletion_makes_room(small: Store, to: str) -> None:
    small.delete("ada", to, small.fill("ada", to)[0])
    assert small.offer("ada", to) == small.of_bob(to)[-1]


def test_a_retry_of_an_accepted_message_is_not_refused(small: Store) -> None:
    fields = {"sender_id": "ada", "user_id": "bob", "payload": bytes(LARGE), "keep_history": True}
    small.send("first", **fields)
    small.fill("ada", "bob")
    assert small.send("first", **fields).duplicate


def test_a_full_history_accepts_a_message_without_history(small: Store) -> None:
    small.fill("ada", "bob")
    small.send("plain", sender_id="ada", user_id="bob", payload=bytes(LARGE))
    assert small.ids()[-1] == "plain"


@pytest.mark.parametrize("is_blocked", [False, True])
def test_a_full_recipient_refuses_a_contact_whether_or_not_it_is_blocked(
    small: Store, is_blocked: bool
) -> None:
    small.post("bob", "cy", "hello")
    small.fill("bob", "ada")
    if is_blocked:
        small.block("bob", "cy")
    assert small.offer("cy", "bob") is Reason.HISTORY_FULL


def test_a_flood_is_refused_instead_of_evicting_itself_or_a_smaller_conversation(small: Store) -> None:
    first = small.offer("ada", "bob")
    flood = small.fill("eve", "bob")
    assert (small.texts("bob", "ada"), small.texts("bob", "eve")) == ([first], flood)


def test_a_stranger_evicts_the_largest_other_stranger(small: Store) -> None:
    flood = small.fill("eve", "bob")
    assert [small.offer("ada", "bob") for _ in range(2)] == small.texts("bob", "ada")
    assert small.texts("bob", "eve") == flood[2:]


def test_a_contact_is_neither_refused_for_a_flood_nor_evicts_it(small: Store) -> None:
    small.post("bob", "ada", "hello")
    flood = small.fill("eve", "bob")
    assert [small.offer("ada", "bob") for _ in range(5)] == small.texts("bob", "ada")[1:]
    small.settle(DAY_MS)
    assert small.texts("bob", "eve") == flood


def test_many_strangers_stay_within_the_quota_and_evict_no_contact(small: Store) -> None:
    kept = small.fill("bob", "ada")
    for number in range(40):
        small.offer(f"stranger{number}", "bob", 4_000)
    assert small.texts("bob", "ada") == kept
    assert sizes.history_bytes(small.state, "bob") <= QUOTA


@in_both_kinds
def test_a_lower_quota_deletes_nothing_until_eviction_is_chosen(small: Store, to: str) -> None:
    accepted = small.fill("ada", to)
    small.set_quota(QUOTA // 2)
    small.settle(DAY_MS)
    assert small.of_bob(to) == accepted
    small.configure(evict_history=True)
    small.settle()
    assert small.of_bob(to) == accepted[-7:]


@pytest.mark.parametrize(("to", "name"), [("bob", "user 'bob'"), (GROUP, "group 'g'")])
def test_the_alarm_precedes_the_refusal_and_ends_with_a_higher_quota(
    small: Store, to: str, name: str
) -> None:
    def messages() -> list[str]:
        alarm.watch(small.machine.touched.nearly_full)
        return [each.message for each in alarm.find(small.state, small.level)]

    alarm = HistoryAlarm()
    for _ in range(12):
        small.offer("ada", to)
    assert messages() == []
    small.offer("ada", to)
    assert name in messages()[0]
    assert small.offer("ada", to) is not Reason.HISTORY_FULL
    small.set_quota(2 * QUOTA)
    assert messages() == []

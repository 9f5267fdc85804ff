"""The change feed in one cell."""

from __future__ import annotations

import asyncio
import json
from base64 import b64decode
from typing import Any

import pytest

from kvraft.api.limits import SUBSCRIPTIONS_MAX
from kvraft.api.reasons import Reason
from kvraft.api.shards import shard_of
from kvraft.internal.v1.command_pb2 import Command
from kvraft.machine.users import due
from kvraft.machine.users.changes import backlog, change_export, change_rows, partitions, subscriptions
from kvraft.machine.users.check import StateCheck
from kvraft.machine.users.core import keys, rewrites
from kvraft.node.settings import NodeSettings
from kvraft.rpc.users.admin import export
from kvraft.rpc.users.user_service import user_of
from kvraft.v1 import admin_pb2, group_pb2, message_pb2, settings_pb2
from kvraft.v1.message_pb2 import (
    CHANGE_KIND_DELETION,
    CHANGE_KIND_EDIT,
    CHANGE_KIND_ERASURE,
    CHANGE_KIND_GAP,
    CHANGE_KIND_GROUP,
    CHANGE_KIND_SEND,
)
from tests.unit.machine.test_work import entry, pauses_of
from tests.unit.machine.users.message_store import DAY_MS, MessageStore


class Feed(MessageStore):
    def __init__(self, **options: Any) -> None:
        super().__init__(("ada", "phone"), ("bob", "phone"), ("carol", "phone"))
        self.subscribe(**{"include_payloads": True} | options)

    def subscribe(self, name: str = "s", **options: Any) -> Any:
        request = message_pb2.UpdateSubscriptionCommand(subscription={"name": name, **options})
        return self.do("update_subscription", request)

    def unsubscribe(self) -> bool:
        return self.do("delete_subscription", message_pb2.DeleteSubscriptionCommand(subscription="s")).deleted

    def lease(self, name: str = "s", **fields: Any) -> list[message_pb2.ChangeBatch]:
        return list(
            self.do("lease_changes", message_pb2.LeaseChangesCommand(subscription=name, **fields)).batches
        )

    def finish(self, *batches: message_pb2.ChangeBatch, name: str = "s", **fields: Any) -> int:
        results = [
            {"partition": each.partition, "lease_revision": each.lease_revision, **fields} for each in batches
        ]
        request = message_pb2.AcknowledgeChangesRequest(subscription=name, results=results)
        return self.do("acknowledge_changes", request).acknowledged

    def drain(self, name: str = "s") -> list[message_pb2.ChangeEvent]:
        assert self.findings() == []
        events = []
        while batches := self.lease(name):
            events += [event for batch in batches for event in batch.events]
            assert self.finish(*batches, name=name) == len(batches)
        assert self.findings() == []
        return events

    def change(self, message_id: str, payload: bytes | None = None, **fields: Any) -> None:
        """Edits a message of ada or, without a payload, deletes it."""
        fields = {"message_id": message_id, "sender_id": "ada", **(fields or {"user_id": "bob"})}
        if payload is None:
            assert self.do("delete_message", message_pb2.DeleteMessageRequest(**fields)).deleted
        else:
            assert self.do(
                "edit_message", message_pb2.EditMessageRequest(payload=payload, **fields)
            ).edit_time

    def erase(self, user_id: str) -> None:
        assert self.do("erase_user", admin_pb2.EraseUserRequest(user_id=user_id)).existed

    def backlog(self) -> backlog.Backlog:
        return backlog.of(backlog.first_rows(self.state, subscriptions.find(self.state, "s").id))

    def stored(self) -> bytes:
        """Returns the keys and values of all partitions."""
        rows = self.state.scan(*keys.OWNED)
        return b"".join(key + row for key, row in rows if key[3] == keys.RowKind.CHANGES)

    def exported(self, user_id: str) -> list[dict[str, Any]]:
        """Returns the events in a user's export, oldest first."""

        async def read(part: export.Part) -> Any:
            return part(self.state)

        async def lines() -> list[dict[str, Any]]:
            user = user_of(self.state, user_id)
            found = export.export_across_cells(self.state, user_id, user, read, self.now_ms)
            return [json.loads(each) async for each in found]

        events = [each for each in asyncio.run(lines()) if each["kind"] == "change_event"]
        return sorted(events, key=lambda each: int(each["revision"]))

    def findings(self) -> list[str]:
        check = StateCheck(self.state)
        while check.step(10_000):
            pass
        return [each.law for each in check.findings]


def ids(events: Any) -> list[str]:
    return [each.message.message_id for each in events]


def test_a_conversation_is_reported_in_order_and_a_retried_send_once() -> None:
    feed = Feed()
    sent = feed.send("1", payload=b"question", keep_history=True)
    feed.send("1", payload=b"question", keep_history=True)
    feed.send("2", payload=b"answer", sender_id="bob", user_id="ada")
    feed.change("1", b"better question")
    first, second, edit = feed.drain()
    assert (first.kind, first.revision, first.has_history) == (CHANGE_KIND_SEND, sent.header.revision, True)
    assert (first.message.payload, first.time.ToMilliseconds()) == (b"question", feed.now_ms)
    assert (second.message.payload, second.has_history) == (b"answer", False)
    assert (edit.kind, edit.message.payload) == (CHANGE_KIND_EDIT, b"better question")
    assert edit.message.event.edited.revision == first.revision
    assert feed.backlog() == (0, 0, 0, None)


def test_a_group_has_one_event_for_each_change() -> None:
    feed = Feed()
    feed.create_group("ada", "bob", "carol")
    feed.send("1", group_id="g")
    feed.do("update_group", group_pb2.UpdateGroupRequest(group={"group_id": "g", "title": "Tea"}))
    feed.do(
        "remove_group_members",
        group_pb2.RemoveGroupMembersRequest(group_id="g", user_ids=["ada", "bob", "carol"]),
    )
    created, sent, updated, removed, deleted = feed.drain()
    assert (created.kind, created.message.event.membership.user_ids) == (
        CHANGE_KIND_GROUP,
        ["ada", "bob", "carol"],
    )
    assert (sent.message.group_id, updated.message.event.group_update.title) == ("g", "Tea")
    assert removed.message.event.membership.change == message_pb2.MEMBERSHIP_CHANGE_REMOVED
    assert deleted.message.event.membership.change == message_pb2.MEMBERSHIP_CHANGE_DELETED


def test_change_feed_marks_blocked_changes() -> None:
    feed = Feed()
    feed.send("1", keep_history=True)
    feed.block("bob", "ada")
    feed.send("2", keep_history=True)
    feed.change("1", b"new")
    assert [each.blocked for each in feed.drain()] == [False, True, True]


def test_subscriptions_are_independent() -> None:
    feed = Feed(kinds=[CHANGE_KIND_DELETION])
    feed.subscribe("counts", kinds=[CHANGE_KIND_SEND])
    feed.send("1", payload=b"secret")
    feed.send("2", payload=b"secret")
    assert b"secret" not in feed.stored()
    feed.change("1")
    assert [each.message.event.deleted.message_id for each in feed.drain()] == ["1"]
    assert ids(feed.drain("counts")) == ["1", "2"]
    for number in range(2, SUBSCRIPTIONS_MAX):
        feed.subscribe(f"s{number}")
    assert feed.subscribe("too many") is Reason.TOO_MANY_SUBSCRIPTIONS
    assert feed.subscribe("counts").subscription.max_age.ToMilliseconds() == 7 * DAY_MS


def test_a_partition_has_one_worker_at_a_time() -> None:
    feed = Feed()
    for name in "123":
        feed.send(name)
    (crashed,) = feed.lease(max_events=2, lease_ms=5_000)
    feed.send("other", sender_id="carol", user_id="bob")
    assert ids(feed.drain()) == ["other"]
    feed.pass_time(4_999)
    assert feed.lease() == []
    feed.pass_time(1)
    (second,) = feed.lease(max_events=1)
    assert (ids(crashed.events), ids(second.events), second.attempt) == (["1", "2"], ["1"], 2)
    assert feed.finish(crashed) == 0
    assert feed.finish(second, retry_delay={"seconds": 2}) == 1
    assert (feed.finish(second), feed.lease()) == (0, [])
    feed.pass_time(2_000)
    assert ids(feed.drain()) == ["1", "2", "3"]


def test_the_partition_that_has_waited_longest_is_leased_first() -> None:
    feed, groups = Feed(kinds=[CHANGE_KIND_SEND]), ["g3", "g1", "g4", "g2", "g5"]
    for group_id in groups:
        feed.do("create_group", group_pb2.CreateGroupRequest(group={"group_id": group_id}, owner_id="ada"))
    first_ms = feed.now_ms
    for group_id in groups:
        feed.send(group_id, group_id=group_id)
        feed.now_ms += 1
    assert feed.backlog().oldest_ms == first_ms
    assert [ids(feed.lease(max_events=1)[0].events) for _ in groups] == [[each] for each in groups]
    assert feed.backlog().oldest_ms == first_ms


@pytest.mark.parametrize("max_events", [2, 100])
def test_only_the_proposing_node_reads_the_events_of_a_lease(max_events: int) -> None:
    proposer, other = Feed(), Feed()
    other.machine.node_id = 99
    for feed in (proposer, other):
        for name in "123":
            feed.send(name, keep_history=True)
    assert ids(proposer.lease(max_events=max_events)[0].events) == ["1", "2", "3"][:max_events]
    assert other.lease(max_events=max_events) == []
    assert (other.state.rows, other.machine._work) == (proposer.state.rows, proposer.machine._work)


def test_change_feed_lease_is_limited_in_size() -> None:
    feed = Feed()
    for _ in range(20):
        feed.send(payload=bytes(65_536))
    assert len(feed.lease()[0].events) == 16


@pytest.mark.parametrize("kinds", [(), (CHANGE_KIND_SEND, CHANGE_KIND_EDIT)])
@pytest.mark.parametrize("destination", [{"user_id": "bob"}, {"group_id": "g"}])
def test_a_deletion_removes_every_version(kinds: tuple[int, ...], destination: dict[str, str]) -> None:
    feed = Feed(kinds=kinds)
    feed.create_group("ada", "bob")
    for number in range(9):
        feed.send(str(number), payload=b"PIN 1111" if number == 6 else b"kept", **destination)
    feed.change("6", b"PIN 2222", **destination)
    feed.change("6", b"PIN 3333", **destination)
    feed.lease(lease_ms=1_000)
    feed.change("6", **destination)
    assert b"PIN" not in feed.stored()
    feed.pass_time(1_000)
    events = [each for each in feed.drain() if each.kind in (CHANGE_KIND_SEND, CHANGE_KIND_EDIT)]
    assert [each.message.payload for each in events] == [b"kept"] * 6 + [b""] + [b"kept"] * 2 + [b""] * 2
    assert [at for at, each in enumerate(events) if each.content_removed] == [6, 9, 10]


@pytest.mark.parametrize("has_timer_fired", [False, True])
@pytest.mark.parametrize("cause", ["ttl", "history_retention", "disappear_after"])
def test_change_feed_content_is_removed_with_its_message(cause: str, has_timer_fired: bool) -> None:
    feed, limit = Feed(kinds=[CHANGE_KIND_SEND, CHANGE_KIND_EDIT]), {"seconds": 60}
    options = {"history_retention": {"max_age": limit}, "disappear_after": limit}
    group = {"group_id": "g"} | ({cause: options[cause]} if cause in options else {})
    feed.do("create_group", group_pb2.CreateGroupRequest(group=group, owner_id="ada", member_ids=["bob"]))
    feed.send(
        "1",
        payload=b"PIN 1111",
        group_id="g",
        **({"ttl": limit} if cause == "ttl" else {"keep_history": True}),
    )
    feed.now_ms += 30_000
    feed.change("1", b"PIN 2222", group_id="g")
    (batch,) = feed.lease()
    assert [each.message.payload for each in batch.events] == [b"PIN 1111", b"PIN 2222"]
    feed.finish(batch, retry_delay={})
    feed.now_ms += 30_000
    if has_timer_fired:
        feed.pass_time()
        assert b"PIN" not in feed.stored()
    assert [(each.message.payload, each.content_removed) for each in feed.drain()] == [(b"", True)] * 2


def test_a_ttl_does_not_end_a_message_with_history() -> None:
    feed = Feed()
    feed.send(payload=b"kept", keep_history=True, ttl={"seconds": 1})
    feed.pass_time(2_000)
    assert [each.message.payload for each in feed.drain()] == [b"kept"]


def test_content_is_withheld_once_the_history_of_its_group_has_lost_it() -> None:
    feed = Feed(kinds=[CHANGE_KIND_SEND])
    group = {"group_id": "g", "history_retention": {"max_messages": 1}}
    feed.do("create_group", group_pb2.CreateGroupRequest(group=group, owner_id="ada", member_ids=["bob"]))
    for payload in (b"old", b"new"):
        feed.send(payload=payload, group_id="g", keep_history=True)
    assert [each.message.payload for each in feed.drain()] == [b"", b"new"]
    feed.send(payload=b"last", group_id="g", keep_history=True)
    feed.do("delete_group", group_pb2.DeleteGroupRequest(group_id="g"))
    assert [each.message.payload for each in feed.drain()] == [b""]


@pytest.mark.parametrize("user_ids", [["ada"], ["bob"], ["ada", "bob"]])
def test_direct_content_is_withheld_once_both_sides_have_lost_it(user_ids: list[str]) -> None:
    feed = Feed()
    feed.send("1", payload=b"first", keep_history=True)
    feed.change("1", b"second")
    for user_id in user_ids:
        request = settings_pb2.UpdateUserSettingsRequest(
            user_id=user_id, settings={"history_retention": {"max_age": {"seconds": 1}}}
        )
        feed.do("update_user_settings", request)
    feed.pass_time(1_000)
    expected = [b"", b""] if len(user_ids) == 2 else [b"first", b"second"]
    assert [each.message.payload for each in feed.drain()] == expected


def test_expired_change_events_become_a_gap() -> None:
    feed = Feed(max_age={"seconds": 100})
    feed.send("1")
    feed.send("2")
    lost_ms = feed.now_ms
    feed.pass_time(99_999)
    feed.send("3")
    assert feed.backlog().dropped == 0
    feed.pass_time(1)
    assert feed.backlog()._replace(size_bytes=0) == (1, 0, 2, lost_ms)
    gap, kept = feed.drain()
    assert (gap.kind, gap.lost_events, gap.time.ToMilliseconds()) == (CHANGE_KIND_GAP, 2, lost_ms)
    assert kept.message.message_id == "3"


def test_flood_drops_only_its_own_change_events_and_is_never_refused() -> None:
    feed = Feed(max_bytes=10_000)
    feed.send("quiet", sender_id="carol", user_id="bob")
    for number in range(50):
        assert feed.send(str(number), payload=bytes(1_000)).outcome == message_pb2.SEND_OUTCOME_QUEUED
        assert feed.backlog().size_bytes <= 10_000
    events = feed.drain()
    (gap,) = (each for each in events if each.kind == CHANGE_KIND_GAP)
    assert sorted(ids(events)) == sorted(["", "quiet", *map(str, range(gap.lost_events, 50))])
    assert feed.backlog().dropped == gap.lost_events > 0


def test_events_that_are_dropped_during_their_lease_are_no_gap() -> None:
    feed = Feed(max_age={"seconds": 1})
    feed.send("1")
    (batch,) = feed.lease()
    feed.send("2")
    feed.pass_time(1_000)
    assert feed.finish(batch) == 1
    assert [each.lost_events for each in feed.drain()] == [1]


@pytest.mark.parametrize("entries_at_once", [200, 2])
def test_an_erasure_leaves_only_its_own_event(entries_at_once: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(partitions, "ENTRIES_AT_ONCE", entries_at_once)
    feed = Feed()
    feed.create_group("bob", "carol", "ada")
    for _ in range(3):
        feed.send(payload=b"private", sender_id="carol", user_id="ada")
        feed.send(payload=b"private", user_id="carol")
        feed.send(payload=b"private", sender_id="carol", group_id="g")
        feed.send(payload=b"kept", group_id="g")
    feed.erase("carol")
    batches = feed.lease()
    events = [event for batch in batches for event in batch.events]
    leased = b"".join(each.SerializeToString() for each in events)
    assert (leased.count(b"carol"), leased.count(b"private"), leased.count(b"kept")) == (1, 0, 3)
    assert [each.erased_user_id for each in events if each.kind == CHANGE_KIND_ERASURE] == ["carol"]
    assert sum(each.redacted for each in events) == 9 + 2  # and the group's creation and her leaving
    for _ in range(8):
        feed.pass_time(1)
    assert (feed.stored().count(b"carol"), feed.stored().count(b"private")) == (1, 0)
    assert bool(rewrites.latest(feed.state)[0]) == (entries_at_once == 2)
    feed.finish(*batches)
    feed.register("carol", "phone")
    feed.send(payload=b"new owner", sender_id="carol", user_id="ada")
    assert [each.message.payload for each in feed.drain()] == [b"new owner"]


def test_waiting_erasures_share_their_passes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(partitions, "ENTRIES_AT_ONCE", 4)
    feed, users = Feed(), [f"gone{number}" for number in range(12)]
    for user_id in users:
        feed.register(user_id, "phone")
    feed.create_group("ada", *users)
    for user_id in users * 3:
        feed.send(payload=b"private", sender_id=user_id, group_id="g")
    for user_id in users:
        feed.erase(user_id)
    feed.register("gone0", "phone")
    feed.do("add_group_members", group_pb2.AddGroupMembersRequest(group_id="g", user_ids=["gone0"]))
    feed.send(payload=b"new owner", sender_id="gone0", group_id="g")
    passes = 0
    while due.exists(feed.state, feed.now_ms, feed.level):
        feed.pass_time()
        passes += 1
    assert passes < 2 * 50 / 4
    assert b"private" not in feed.stored()
    assert feed.stored().count(b"gone") == len(users) + 2  # the ERASURE events, and those of the new owner
    assert [each.message.payload for each in feed.drain() if each.message.payload] == [b"new owner"]


@pytest.mark.parametrize("entries_max", [200, 2])
def test_an_export_has_the_events_that_name_its_user(
    entries_max: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(change_export, "ENTRIES_MAX", entries_max)
    feed = Feed()
    feed.send("acknowledged", sender_id="bob", user_id="ada")
    feed.drain()
    feed.create_group("ada", "bob")
    feed.send("direct", payload=b"first", sender_id="bob", user_id="ada")
    feed.change("direct", b"second", sender_id="bob", user_id="ada")
    feed.send("received", payload=b"of ada")
    feed.send("of others", payload=b"about bob", user_id="carol")
    feed.send("of a member", group_id="g")
    feed.send("in group", payload=b"third", sender_id="bob", group_id="g")
    feed.send("expired", payload=b"PIN", sender_id="bob", group_id="g", ttl={"seconds": 1})
    feed.block("carol", "bob")
    feed.block("bob", "carol")
    feed.send("unwelcome", payload=b"fourth", sender_id="bob", user_id="carol")
    feed.send("blocked", sender_id="carol")
    feed.lease()
    feed.now_ms += 1_000
    joined, *events = feed.exported("bob")
    assert joined["message"]["event"]["membership"]["user_ids"] == ["ada", "bob"]
    assert [(each["change_kind"], b64decode(each["message"].get("payload", ""))) for each in events] == [
        ("CHANGE_KIND_SEND", b"first"),
        ("CHANGE_KIND_EDIT", b"second"),
        ("CHANGE_KIND_SEND", b""),
        ("CHANGE_KIND_SEND", b"third"),
        ("CHANGE_KIND_SEND", b""),
        ("CHANGE_KIND_SEND", b"fourth"),
    ]
    assert [events[at]["message"]["message_id"] for at in (2, 4)] == ["received", "expired"]
    assert {(each["subscription"], each.get("blocked")) for each in events} == {("s", None)}


def test_the_new_owner_of_an_id_exports_no_earlier_event(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(partitions, "ENTRIES_AT_ONCE", 1)
    feed = Feed()
    for _ in range(5):
        feed.send(payload=b"private")
    feed.erase("ada")
    feed.register("ada", "phone")
    feed.send("new")
    assert b"private" in feed.stored(), "the erasure is unfinished"
    assert [each["message"]["message_id"] for each in feed.exported("ada")] == ["new"]


def test_a_deletion_rewrites_a_bounded_number_of_edits() -> None:
    feed = Feed()
    feed.send("1", payload=b"original")
    texts = [b"edit %d" % number for number in range(60)]
    for text in texts:
        feed.change("1", text)
    ((sent, *edits),) = (each.events for each in feed.lease())
    assert sent.message.payload == b"original"
    assert [each.message.payload for each in edits] == [b""] * 10 + texts[10:]
    assert [each.content_removed for each in edits] == [True] * 10 + [False] * 50
    feed.change("1")
    assert b"edit" not in feed.stored()
    assert feed.findings() == []


def test_a_deleted_subscription_leaves_no_rows_and_nothing_to_its_namesake() -> None:
    feed = Feed()
    feed.send("1", payload=b"old", ttl={"seconds": 3_600})
    feed.change("1", b"older")
    feed.lease()
    assert (feed.unsubscribe(), feed.unsubscribe()) == (True, False)
    assert (
        feed.do("lease_changes", message_pb2.LeaseChangesCommand(subscription="s"))
        is Reason.SUBSCRIPTION_NOT_FOUND
    )
    feed.subscribe()
    assert feed.lease() == []
    feed.pass_time(partitions.CHECK_MS)
    assert feed.stored() == b""
    assert list(feed.state.scan(change_rows.PENDING[0], change_rows.TOTALS[1])) == []
    assert feed.findings() == []


def test_a_restore_keeps_the_backlog_and_reports_a_gap() -> None:
    feed = Feed(kinds=[CHANGE_KIND_SEND])
    feed.send("1")
    backup = dict(feed.state.rows)
    feed.send("2")
    assert ids(feed.drain()) == ["1", "2"]
    feed.restore(backup)
    assert [(each.kind, each.lost_events, each.message.message_id) for each in feed.drain()] == [
        (CHANGE_KIND_SEND, 0, "1"),
        (CHANGE_KIND_GAP, 0, ""),
    ]


def test_the_check_finds_the_loss_of_any_row() -> None:
    feed = Feed()
    before = set(feed.state.rows)
    feed.send("1", ttl={"seconds": 60})
    feed.change("1", b"new")
    head = change_rows.head_key(subscriptions.find(feed.state, "s").id, shard_of("ada"))
    added = [key for key in set(feed.state.rows) - before if head in key or key >= change_rows.PENDING[0]]
    assert len(added) == 9  # a head, 2 events, their 3 timers, an index row of the edit, and 2 of the cell
    for row_key in added:
        row = feed.state.rows[row_key]
        feed.state.delete(row_key, row)
        assert feed.findings(), row_key
        feed.state.put(row_key, row, None)


@pytest.mark.parametrize("payload", [b"new", None])
def test_a_later_change_does_not_name_an_erased_recipient(payload: bytes | None) -> None:
    feed = Feed()
    feed.send("m", keep_history=True)
    feed.erase("bob")
    feed.drain()
    feed.now_ms += 5
    feed.register("bob", "phone")
    feed.change("m", payload)
    assert feed.exported("bob") == []
    assert [(each.message.user_id, each.redacted) for each in feed.drain()] == [("", True)]


@pytest.mark.parametrize(("count", "is_paused"), [(20, False), (1_200, True)])
def test_only_a_large_acknowledgement_pauses_behind_a_snapshot(count: int, is_paused: bool) -> None:
    def run(**command: Any) -> tuple[Any, bool]:
        data = entry(Command(user_data=command))
        (answer,), pauses = pauses_of(feed.machine, data, NodeSettings().turn_work_max)
        return answer.result.response, pauses > 0

    feed, results = Feed(), []
    for number in range(count):
        feed.send(**({"sender_id": "bob", "user_id": "carol"} if number % 2 else {}))
    for _ in range(2):
        leased, has_paused = run(lease_changes={"subscription": "s", "max_events": 600})
        assert not has_paused
        results += [
            {"partition": each.partition, "lease_revision": each.lease_revision} for each in leased.batches
        ]
    response, has_paused = run(acknowledge_changes={"subscription": "s", "results": results})
    assert (response.acknowledged, has_paused) == (2, is_paused)

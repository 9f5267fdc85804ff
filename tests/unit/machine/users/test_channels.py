"""Channels in one cell: delivery in steps, earlier posts, limits and the cost of commands."""

from __future__ import annotations

from collections.abc import Callable
from types import SimpleNamespace
from typing import Any

import pytest

from kvraft.api.reasons import Reason
from kvraft.machine.users.commands import COMMANDS
from kvraft.machine.users.core import channel_rows, group_rows, keys, timers
from kvraft.machine.users.groups import broadcasts, group_commands
from kvraft.machine.users.history import journal
from kvraft.server.ops.metrics import METRICS
from kvraft.v1 import admin_pb2, group_pb2, history_pb2, message_pb2
from tests.unit.machine.users.history_store import GROUP
from tests.unit.machine.users.message_store import DAY_MS
from tests.unit.machine.users.test_synchronization import Store as SynchronizingStore
from tests.unit.machine.users.test_synchronization import texts

SUBSCRIBERS = ["bob", *(f"user{number}" for number in range(7))]


class Store(SynchronizingStore):
    """Ada owns the channel. Eve is not a member."""

    def __init__(self, subscribers: list[str] = SUBSCRIBERS) -> None:
        super().__init__(*((each, "phone") for each in ("ada", "eve", *subscribers)))
        self.create(subscribers)

    def create(self, subscribers: list[str]) -> Any:
        group = {"group_id": GROUP, "broadcast": True}
        request = group_pb2.CreateGroupRequest(group=group, owner_id="ada", member_ids=subscribers)
        return self.do("create_group", request)

    def add(self, *user_ids: str, actor_id: str = "", by: str = "") -> Any:
        request = group_pb2.AddGroupMembersRequest(group_id=GROUP, user_ids=user_ids, actor_id=actor_id)
        return self.do("add_group_members", request, by)

    def set_role(self, user_id: str, role: group_pb2.GroupRole) -> Any:
        request = group_pb2.SetGroupMemberRoleRequest(group_id=GROUP, user_id=user_id, role=role)
        return self.do("set_group_member_role", request)

    def delete_channel(self) -> Any:
        return self.do("delete_group", group_pb2.DeleteGroupRequest(group_id=GROUP, actor_id="ada"))

    def erase(self, user_id: str) -> None:
        self.do("erase_user", admin_pb2.EraseUserRequest(user_id=user_id))

    def roles(self) -> dict[str, int]:
        return {each.user_id: each.role for each in group_rows.members(self.state, GROUP)}


@pytest.fixture
def store(monkeypatch: pytest.MonkeyPatch) -> Store:
    monkeypatch.setattr(broadcasts, "STEP_READERS", 2)
    monkeypatch.setattr(timers, "WORK_MAX", 30)
    return Store()


def test_a_post_is_confirmed_first_and_delivered_in_steps(store: Store) -> None:
    store.post("ada", GROUP, "one")
    store.post("ada", GROUP, "two")
    assert store.texts("ada", GROUP) == ["one", "two"]
    assert not any(store.ids(each) for each in SUBSCRIBERS)
    assert store.settle() > 4
    assert [store.ids(each) for each in SUBSCRIBERS] == [["one", "two"]] * len(SUBSCRIBERS)
    assert store.unread("bob", GROUP) == 2
    assert store.ids("ada") == []
    assert store.findings() == []


def test_one_command_reaches_at_most_200_new_subscribers() -> None:
    """Other users' writes wait for it."""
    subscribers = [f"user{number}" for number in range(600)]
    store = Store(subscribers)
    store.post("ada", GROUP, "one")
    store.pass_time()
    assert 0 < sum(bool(store.ids(each)) for each in subscribers) <= 200


@pytest.mark.parametrize("delay_ms", [0, 2 * journal.LATE_MS])
def test_a_device_that_synchronizes_before_its_turn_still_gets_the_post(store: Store, delay_ms: int) -> None:
    store.post("ada", GROUP, "one")
    store.now_ms += delay_ms
    store.register("eve", "tablet")
    cursor = store.synchronize().cursor
    store.settle()
    (change,) = store.synchronize(cursor).changes
    assert texts(change.entries) == ["one"]
    assert change.group.broadcast


def test_an_admins_own_post_hides_no_delayed_one_from_their_other_devices(store: Store) -> None:
    store.set_role("bob", group_rows.ADMIN)
    store.post("ada", GROUP, "one")
    cursor = store.synchronize().cursor
    store.settle()
    store.post("bob", GROUP, "two")
    (change,) = store.synchronize(cursor).changes
    assert texts(change.entries) == ["one", "two"]


def test_a_new_subscriber_reads_the_current_text_of_earlier_posts_as_read(store: Store) -> None:
    store.post("ada", GROUP, "one")
    store.edit("ada", GROUP, "one", "edited")
    cursor = store.synchronize(user_id="eve").cursor
    store.join("eve")
    assert store.texts("eve", GROUP) == ["edited"]
    assert store.unread("eve", GROUP) == 0
    assert texts(store.synchronize(cursor, "eve").changes[0].entries) == ["edited"]
    store.post("ada", GROUP, "two")
    store.settle()
    assert store.ids("eve") == ["two"]
    assert store.unread("eve", GROUP) == 1
    assert store.findings() == []


def test_a_former_subscriber_sees_nothing_new_until_they_return(store: Store) -> None:
    store.post("ada", GROUP, "one")
    store.settle()
    store.leave("bob")
    store.edit("ada", GROUP, "one", "edited")
    store.post("ada", GROUP, "two")
    store.settle()
    assert store.texts("bob", GROUP) == ["one"]
    store.join("bob")
    assert store.texts("bob", GROUP) == ["edited", "two"]
    assert store.findings() == []


def test_a_subscriber_who_blocks_the_author_gets_no_post(store: Store) -> None:
    store.block("bob", "ada", groups=True)
    store.post("ada", GROUP, "one")
    store.settle()
    assert store.ids("bob") == []


def test_the_end_of_a_block_reveals_no_subscriber_to_a_former_admin(store: Store) -> None:
    store.set_role("user1", group_rows.ADMIN)
    store.block("bob", "user1", groups=True)
    store.post("user1", GROUP, "one")
    store.settle()
    store.set_role("user1", group_rows.MEMBER)
    store.unblock("bob", "user1")
    assert "bob" not in str(store.conversation("user1", GROUP).summary())


def test_a_promoted_subscriber_gets_the_pending_posts_before_their_own(store: Store) -> None:
    store.post("ada", GROUP, "one")
    store.set_role("bob", group_rows.ADMIN)
    store.post("bob", GROUP, "two")
    assert store.texts("bob", GROUP) == ["one", "two"]
    store.settle()
    assert store.ids("bob") == ["one"]


def test_only_an_open_channel_can_be_joined_and_only_by_the_actor(store: Store) -> None:
    assert store.add("eve", actor_id="eve") == Reason.NOT_MEMBER
    store.update_group(open=True)
    assert store.add("eve", actor_id="bob") == Reason.NOT_ADMIN
    assert store.add("eve", actor_id="eve").added == 1


def test_the_backlog_has_a_limit(store: Store, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(broadcasts, "BROADCASTS_MAX", 2)
    store.post("ada", GROUP, "one")
    store.post("ada", GROUP, "two")
    assert store.refused("send_message", store.request(group_id=GROUP)) == Reason.CHANNEL_BUSY
    assert store.edit("ada", GROUP, "one", "edited") == Reason.CHANNEL_BUSY
    assert store.delete("ada", GROUP, "one") == Reason.CHANNEL_BUSY
    store.settle()
    assert store.delete("ada", GROUP, "one").deleted


def pending_posts(store: Store) -> Any:
    (metric,) = (each for each in METRICS if each.name == "kvraft_channel_pending_posts")
    node = SimpleNamespace(state=store.state)
    return metric.read(SimpleNamespace(node=node))


def test_the_metric_counts_the_pending_changes_of_all_channels(store: Store) -> None:
    other = {"group_id": "other", "broadcast": True}
    store.do("create_group", group_pb2.CreateGroupRequest(group=other, owner_id="ada", member_ids=["bob"]))
    assert pending_posts(store) == 0
    store.post("ada", GROUP, "one")
    store.edit("ada", GROUP, "one", "edited")
    assert pending_posts(store) == 2
    store.send(group_id="other")
    assert pending_posts(store) == 3
    store.settle()
    assert pending_posts(store) == 0


def test_a_channel_counts_as_busy_behind_other_timers(store: Store, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(timers, "_TIMERS_MAX", 1)
    other = {"group_id": "other", "broadcast": True}
    store.do("create_group", group_pb2.CreateGroupRequest(group=other, owner_id="ada", member_ids=["bob"]))
    store.post("ada", GROUP, "one")
    store.send(group_id="other")
    assert pending_posts(store) == 2


def test_an_old_post_without_history_is_not_reported_as_deleted(store: Store) -> None:
    store.send("brief", group_id=GROUP)
    revision = store.machine.revision
    store.settle()
    store.pass_time(2 * DAY_MS)
    names = {"message_id": "brief", "sender_id": "ada", "group_id": GROUP}
    request = message_pb2.DeleteMessageRequest(revision=revision, **names)
    assert store.refused("delete_message", request) == Reason.MESSAGE_NOT_FOUND


def test_notices_of_changes_do_not_pile_up(store: Store) -> None:
    cursor = store.synchronize().cursor
    for number in range(5):
        store.update_group(title=f"title {number}")
    assert channel_rows.find(store.state, GROUP).count == 1
    store.settle()
    assert store.synchronize(cursor).changes[0].group.title == "title 4"


def test_a_channel_has_its_own_limit_of_members(store: Store, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(group_rows, "MEMBERS_MAX", 2)
    monkeypatch.setattr(group_rows, "CHANNEL_MEMBERS_MAX", len(SUBSCRIBERS) + 2)
    assert store.add("eve").added == 1
    store.register("zed", "phone")
    assert store.add("zed") == Reason.GROUP_FULL


def test_an_end_user_adds_no_more_members_than_to_a_group(
    store: Store, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(group_commands, "MEMBERS_MAX", len(SUBSCRIBERS) + 2)
    for user_id in ("yan", "zed"):
        store.register(user_id, "phone")
    store.update_group(open=True)
    assert store.add("eve", actor_id="ada", by="user:ada").added == 1
    assert store.add("zed", actor_id="ada", by="user:ada") == Reason.GROUP_FULL
    assert store.add("zed", actor_id="zed", by="user:zed").added == 1
    assert store.add("zed", actor_id="ada", by="user:ada").added == 0
    assert store.add("yan", actor_id="ada", by="app").added == 1


def _update(**fields: Any) -> group_pb2.UpdateGroupRequest:
    return group_pb2.UpdateGroupRequest(
        group={"group_id": GROUP, **fields}, update_mask={"paths": list(fields)}
    )


@pytest.mark.parametrize(
    ("kind", "request_of"),
    [
        ("send_message", lambda store: store.request(group_id=GROUP, request_receipt=True)),
        (
            "send_message",
            lambda store: store.request(group_id=GROUP, deliver_time={"seconds": 1_700_000_100}),
        ),
        ("send_message", lambda store: store.request(scope_group_id=GROUP, silent=True)),
        ("set_reaction", lambda _: message_pb2.SetReactionRequest(user_id="bob", group_id=GROUP, value=b"+")),
        ("update_group", lambda _: _update(membership_events=True)),
        ("update_group", lambda _: _update(admins_only=False)),
        ("import_group", lambda _: group_pb2.ImportGroupRequest(group={"group_id": GROUP})),
        ("import_history", lambda _: history_pb2.ImportHistoryRequest(group_id=GROUP)),
    ],
)
def test_what_channels_lack_is_refused(store: Store, kind: str, request_of: Callable[[Store], Any]) -> None:
    assert store.refused(kind, request_of(store)) == Reason.CHANNEL_UNSUPPORTED


def test_a_refused_import_waits_for_no_subscriber(store: Store) -> None:
    request = history_pb2.ImportHistoryRequest(group_id=GROUP)
    assert not COMMANDS["import_history"].awaits(store.state, request)


def test_a_group_cannot_become_a_channel() -> None:
    store = SynchronizingStore()
    store.create_group("ada", "bob")
    assert store.refused("update_group", _update(open=True)) == Reason.INVALID_ARGUMENT
    request = group_pb2.UpdateGroupRequest(group={"group_id": GROUP, "broadcast": True})
    assert store.refused("update_group", request) == Reason.INVALID_ARGUMENT


def test_an_admin_succeeds_an_erased_owner(store: Store) -> None:
    store.set_role("user3", group_rows.ADMIN)
    store.erase("ada")
    assert store.roles()["user3"] == group_rows.OWNER
    assert store.findings() == []


def test_no_subscriber_succeeds_an_erased_owner(store: Store) -> None:
    store.erase("ada")
    assert set(store.roles().values()) == {group_rows.MEMBER}
    store.leave("bob")
    assert "bob" not in store.roles()
    assert store.findings() == []


def test_an_erased_subscriber_leaves_no_row_and_gets_no_pending_post(store: Store) -> None:
    store.post("ada", GROUP, "one")
    store.leave("user1")
    store.erase("bob")
    store.erase("user1")
    store.register("bob", "phone")
    store.settle()
    assert store.ids("bob") == []
    rows = [key for key in store.state.rows if key.startswith(keys.group_key(GROUP))]
    assert not [key for key in rows if key.endswith((b"bob", b"user1"))]
    assert store.findings() == []


def test_a_deleted_channel_is_gone_at_once_and_frees_its_id_later(store: Store) -> None:
    store.post("ada", GROUP, "one")
    store.leave("user1")
    assert store.delete_channel().deleted
    assert store.send(group_id=GROUP) == Reason.GROUP_NOT_FOUND
    assert store.texts("ada", GROUP) == []
    assert store.create([]) == Reason.CHANNEL_BUSY
    assert store.findings() == []
    store.settle()
    assert store.ids("bob") == ["one"]
    assert list(group_rows.of_user(store.state, "bob")) == []
    assert not any(key.startswith(keys.group_key(GROUP)) for key in store.state.rows)
    store.create_group("ada", "bob")
    store.post("bob", GROUP, "two")
    assert store.texts("ada", GROUP) == ["two"]
    assert store.findings() == []


def _rows_read(subscribers: int) -> dict[str, int]:
    """Returns the rows that each command reads in a channel of this size."""
    store = Store([f"user{number}" for number in range(subscribers)])
    store.set_role("user5", group_rows.OWNER)
    store.post("ada", GROUP, "earlier")
    store.settle()
    unknown = {"message_id": "none", "sender_id": "user1", "actor_id": "user1", "revision": 1}
    commands = {
        "post": lambda: store.post("ada", GROUP, "one"),
        "edit": lambda: store.edit("ada", GROUP, "one", "edited"),
        "delete": lambda: store.delete("ada", GROUP, "one"),
        "delete unknown": lambda: store.do(
            "delete_message", message_pb2.DeleteMessageRequest(group_id=GROUP, **unknown)
        ),
        "mark read": lambda: store.mark_read("user1", GROUP, 1 << 52),
        "update": lambda: store.update_group(title="News"),
        "join": lambda: store.join("eve"),
        "leave": lambda: store.leave("user2"),
        "erase an owner": lambda: store.erase("user5"),
        "delete the channel": store.delete_channel,
    }
    get, scan, counts = store.state.get, store.state.scan, dict.fromkeys(commands, 0)

    def counted(result: Any) -> Any:
        counts[name] += 1
        return result

    store.state.get = lambda key: counted(get(key))
    store.state.scan = lambda *bounds, **order: map(counted, scan(*bounds, **order))
    for name, command in commands.items():
        command()
        assert counts[name]
    return counts


def test_no_command_reads_more_in_a_larger_channel() -> None:
    assert _rows_read(60) == _rows_read(10)


def test_a_post_reads_no_more_behind_a_backlog(store: Store) -> None:
    scan, rows = store.state.scan, []

    def rows_read_by_post(name: str) -> int:
        rows.clear()
        store.post("ada", GROUP, name)
        return sum(row_key.startswith(channel_rows.key(GROUP)) for row_key in rows)

    store.state.scan = lambda *bounds, **order: (rows.append(row[0]) or row for row in scan(*bounds, **order))
    counts = [rows_read_by_post(f"post{number}") for number in range(10)]
    assert channel_rows.find(store.state, GROUP).count == 10
    assert counts[-1] == counts[1]

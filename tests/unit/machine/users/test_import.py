"""Imported history: what it keeps, what it must not cause, and that it is ordinary afterwards."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import pytest

from kvraft.api import request_limits
from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
from kvraft.machine.users.core import group_rows, keys
from kvraft.machine.users.core.rows import find_user
from kvraft.machine.users.history import import_rows
from kvraft.rpc.users.user_requests import user_data_command
from kvraft.v1 import admin_pb2, group_pb2, message_pb2
from tests.unit.machine.users.history_store import GROUP, HistoryStore, destination
from tests.unit.machine.users.message_store import DAY_MS, TEXT


def item(number: int, sender_id: str, to: str, **fields: Any) -> dict:
    """Returns message `m<number>`, sent that many seconds after 1970."""
    message = {"message_id": f"m{number}", "sender_id": sender_id, "content_type": TEXT, **destination(to)}
    message |= {"payload": b"m%d" % number, "original_time": {"seconds": number}} | fields.pop("message", {})
    reactions = [{"user_id": user, "value": value} for user, value in fields.pop("reactions", {}).items()]
    return {"message": message, "reactions": reactions, **fields}


def request_of(to: str, *items: dict, **read: int) -> message_pb2.ImportHistoryRequest:
    ids = {"group_id": GROUP} if to == GROUP else {"user_id": "ada", "peer_id": to}
    times = [{"user_id": user, "time": {"seconds": seconds}} for user, seconds in read.items()]
    return message_pb2.ImportHistoryRequest(messages=items, read_times=times, **ids)


def validate(request: message_pb2.ImportHistoryRequest) -> None:
    """Applies a node's checks."""
    request_limits.check(request)
    user_data_command("import_history", request)


class Store(HistoryStore):
    """Only ada and bob are registered. A direct conversation is ada's."""

    def load(self, to: str, *items: dict, evicts: bool = False, **read: int) -> Any:
        request = request_of(to, *items, **read)
        request.allow_eviction = evicts
        user_data_command("import_history", request)
        return self.do("import_history", request)

    def load_group(self, *member_ids: str, **fields: Any) -> Any:
        members = [{"user_id": each} for each in member_ids]
        request = group_pb2.ImportGroupRequest(group={"group_id": GROUP, **fields}, members=members)
        return self.do("import_group", request)

    def erase(self, user_id: str) -> None:
        assert self.do("erase_user", admin_pb2.EraseUserRequest(user_id=user_id)).existed

    def delete_imported(self, user_id: str, to: str, position: int) -> None:
        entry = self.entries(user_id, to)[position]
        name = {"message_id": entry.message.message_id, "sender_id": user_id, **destination(to)}
        assert self.do(
            "delete_message", message_pb2.DeleteMessageRequest(revision=entry.revision, **name)
        ).deleted

    def totals(self, user_id: str, to: str) -> list[int]:
        return [each.reactions.total for each in self.entries(user_id, to)]


DIRECT = item(1, "ada", "cy"), item(2, "cy", "ada", reply_to_message_id="m1"), item(3, "cy", "ada")
IN_GROUP = item(1, "ada", GROUP), item(2, "gone", GROUP), item(3, "bob", GROUP), item(4, "ada", GROUP)


@pytest.fixture
def store() -> Iterator[Store]:
    store = Store()
    yield store
    assert store.findings() == []


def test_both_users_get_the_messages_and_nothing_is_queued_or_unread(store: Store) -> None:
    assert store.load("cy", *DIRECT).imported == 3
    first, reply, _ = own = store.entries("ada", "cy")
    assert store.entries("cy", "ada") == own
    assert [(each.message.sender_id, each.message.original_time.seconds) for each in own] == [
        ("ada", 1),
        ("cy", 2),
        ("cy", 3),
    ]
    assert (reply.message.reply_to_revision, first.accept_time.ToMilliseconds()) == (
        first.revision,
        store.now_ms,
    )
    assert (store.unread("ada", "cy"), store.unread("cy", "ada"), store.live("ada")) == (0, 0, [])
    assert not find_user(store.state, "cy")[0].devices


def test_a_user_without_devices_can_be_written_to_and_log_in(store: Store) -> None:
    store.load("cy", *DIRECT)
    store.post("ada", "cy", "live")
    assert store.register("cy", "phone").created
    assert (store.texts("cy", "ada"), store.unread("cy", "ada")) == (["m1", "m2", "m3", "live"], 1)


def test_a_later_run_adds_only_what_is_missing_and_undoes_no_deletion(store: Store) -> None:
    store.load("cy", *DIRECT)
    store.delete_imported("ada", "cy", 0)
    assert store.entries("cy", "ada")[0].message.original_time.seconds == 1
    store.clear("ada", "cy")
    store.settle(7 * DAY_MS)
    rows = store.rows()
    assert (store.load("cy", *DIRECT).imported, store.rows()) == (0, rows)
    assert store.load("cy", *DIRECT, item(4, "ada", "cy", reply_to_message_id="m3")).imported == 1
    assert (store.texts("ada", "cy"), store.texts("cy", "ada")) == (["m4"], ["", "m2", "m3", "m4"])
    *_, target, reply = store.entries("cy", "ada")
    assert reply.message.reply_to_revision == target.revision


def test_an_older_message_and_an_unknown_reply_are_reported(store: Store) -> None:
    store.load("cy", item(5, "ada", "cy"))
    response = store.load("cy", item(4, "ada", "cy"), item(6, "ada", "cy", reply_to_message_id="m4"))
    assert (response.imported, response.out_of_order_message_ids, response.unlinked_replies) == (1, ["m4"], 1)
    assert store.texts("cy", "ada") == ["m5", "m6"]


@pytest.mark.parametrize("is_blocked", [False, True])
def test_a_live_message_on_either_side_ends_the_import(store: Store, is_blocked: bool) -> None:
    store.load("bob", old := item(1, "ada", "bob"))
    if is_blocked:
        store.block("ada", "bob")
    store.post("bob", "ada", "live")
    assert store.load("bob", old).imported == 0
    assert store.refused("import_history", request_of("bob", item(2, "ada", "bob"))) is Reason.IMPORT_REFUSED


def test_read_state_is_kept_across_requests_and_only_advances(store: Store) -> None:
    store.load("cy", *DIRECT, ada=2)
    store.load("cy", item(4, "cy", "ada"), ada=2)
    assert store.unread("ada", "cy") == 2
    assert list(store.conversation("cy", "ada").markers()) == [
        ("ada", store.entries("cy", "ada")[1].revision)
    ]
    store.load("cy", ada=3)
    store.load("cy", ada=1)
    assert store.unread("ada", "cy") == 1


def test_members_see_a_groups_history_with_the_messages_of_former_members(store: Store) -> None:
    store.block("bob", "gone", groups=True)
    store.load_group("ada", "bob", "cy", membership_events=True)
    store.load(GROUP, *IN_GROUP, bob=0, cy=1)
    assert store.texts("cy", GROUP) == ["m1", "m2", "m3", "m4"]
    assert store.texts("bob", GROUP) == ["m1", "m3", "m4"]
    assert [store.unread(each, GROUP) for each in ("ada", "bob", "cy")] == [0, 1, 3]
    assert (store.live("ada"), store.live("bob"), store.texts("gone", GROUP)) == ([], [], [])
    store.post("bob", GROUP, "live")
    assert [store.unread(each, GROUP) for each in ("ada", "bob", "cy")] == [1, 0, 4]


def test_a_group_follows_the_import_until_it_has_a_live_message(store: Store) -> None:
    store.load_group("ada", "bob", title="Old")
    store.load(GROUP, *IN_GROUP[:2])
    assert store.load_group("ada", "cy").group.title == "Old"
    store.load(GROUP, *IN_GROUP)
    assert (store.texts("bob", GROUP), store.texts("cy", GROUP)) == (["m1", "m2"], ["m1", "m2", "m3", "m4"])
    store.post("ada", GROUP, "live")
    assert store.load_group("ada", "cy").group.member_count == 2
    assert store.load_group("ada", "bob") is store.load(GROUP, item(5, "ada", GROUP)) is Reason.IMPORT_REFUSED
    assert group_rows.member_ids(store.state, GROUP) == ["ada", "cy"]


def test_a_member_of_a_later_run_sees_the_earlier_messages(store: Store) -> None:
    store.block("bob", "gone", groups=True)
    store.load_group("ada", "dee")
    store.load(GROUP, *IN_GROUP[:2])
    store.load_group("ada")
    store.load(GROUP, *IN_GROUP[2:])
    store.load_group("ada", "bob", "cy", "dee", "gone")
    for user_id in ("cy", "dee", "gone"):
        assert (store.texts(user_id, GROUP), store.unread(user_id, GROUP)) == (["m1", "m2", "m3", "m4"], 0)
    assert store.texts("bob", GROUP) == ["m1", "m3", "m4"]


def test_a_later_run_does_not_return_a_removed_member(store: Store) -> None:
    store.load_group("ada", "bob", membership_events=True)
    store.load(GROUP, *IN_GROUP)
    store.do("remove_group_members", group_pb2.RemoveGroupMembersRequest(group_id=GROUP, user_ids=["bob"]))
    assert store.load_group("ada", "bob", membership_events=True) is Reason.IMPORT_REFUSED
    assert group_rows.member_ids(store.state, GROUP) == ["ada"]


def test_a_former_member_can_be_erased_and_no_further_message_of_theirs_is_imported(store: Store) -> None:
    store.load_group("ada", "bob")
    store.load(GROUP, *IN_GROUP)
    store.erase("gone")
    assert store.load(GROUP, *IN_GROUP, item(5, "ada", GROUP)).imported == 1
    assert store.load(GROUP, item(6, "gone", GROUP)) is Reason.IMPORT_REFUSED


def test_a_user_without_devices_gets_only_what_the_history_keeps(store: Store) -> None:
    store.load("cy", *DIRECT)
    message = {"message_id": "plain", "sender_id": "ada", "user_id": "cy", "content_type": TEXT}
    assert store.do("send_message", message_pb2.SendMessageRequest(message=message)) is Reason.USER_NOT_FOUND
    store.clear("cy", "ada")
    assert store.texts("cy", "ada") == []


@pytest.mark.parametrize("to", ["bob", GROUP])
def test_a_later_run_advances_a_marker_far_from_the_end(store: Store, to: str) -> None:
    store.load_group("ada", "bob")
    target = GROUP if to == GROUP else "ada"
    batches = [
        [item(first + each, "bob", target) for each in range(1, 101)] for first in range(0, 1_200, 100)
    ]
    for read in (10, 150):
        for batch in batches:
            store.load(to, *batch, ada=read)
    store.load(to, *batches[0], ada=1)
    last_read = next(each for each in store.entries("ada", to) if each.message.message_id == "m150")
    assert ("ada", last_read.revision) in store.conversation("bob", target).markers()


def test_a_group_of_the_application_keeps_its_members_and_a_deleted_one_stays_deleted(store: Store) -> None:
    assert store.load(GROUP, *IN_GROUP) is Reason.GROUP_NOT_FOUND
    store.create_group("ada", "bob")
    assert store.load_group("cy") is Reason.IMPORT_REFUSED
    assert store.load(GROUP, *IN_GROUP).imported == 4
    store.do("delete_group", group_pb2.DeleteGroupRequest(group_id=GROUP))
    store.now_ms += 1
    assert store.load_group("bob") is Reason.IMPORT_REFUSED
    store.create_group("bob")
    assert store.load(GROUP, *IN_GROUP).imported == 4
    assert store.texts("bob", GROUP) == ["m1", "m2", "m3", "m4"]


def test_an_erasure_removes_imported_reactions_and_no_run_brings_the_user_back(store: Store) -> None:
    direct = item(1, "ada", "cy", reactions={"cy": b"+"})
    in_group = item(1, "ada", GROUP, reactions={"cy": b"+", "gone": b"+", "ada": b"+"})
    store.load_group("cy", "ada")
    store.load("cy", direct)
    store.load(GROUP, in_group)
    assert (store.totals("ada", "cy"), store.totals("ada", GROUP), store.texts("gone", GROUP)) == (
        [1],
        [3],
        [],
    )
    for user_id in ("cy", "gone"):
        store.erase(user_id)
    store.register("cy", "phone")  # another person
    assert store.load("cy", direct, item(2, "ada", "cy")) is Reason.IMPORT_REFUSED
    assert store.load_group("cy", "ada").group.member_count == 1
    store.load(GROUP, in_group, item(2, "ada", GROUP))
    assert (store.totals("ada", "cy"), store.totals("ada", GROUP)) == ([0], [1, 0])
    assert (store.texts("cy", "ada"), store.texts("cy", GROUP), find_user(store.state, "gone")) == (
        [],
        [],
        None,
    )
    store.do("add_group_members", group_pb2.AddGroupMembersRequest(group_id=GROUP, user_ids=["cy"]))
    store.load(GROUP, item(3, "ada", GROUP))
    assert store.texts("cy", GROUP) == ["m3"]


def test_a_blocker_gets_nothing_of_the_blocked_user(store: Store) -> None:
    store.block("bob", "ada")
    store.load("bob", item(1, "ada", "bob"), item(2, "bob", "ada", reactions={"ada": b"+"}), ada=2)
    assert (store.texts("bob", "ada"), store.totals("bob", "ada")) == (["m2"], [0])
    assert (store.texts("ada", "bob"), list(store.conversation("bob", "ada").markers())) == (["m1", "m2"], [])


def test_limits_evict_the_oldest_messages_only_on_request_and_say_so(store: Store) -> None:
    store.load_group("ada", "bob", history_retention={"max_messages": 3})
    assert store.load(GROUP, *IN_GROUP, bob=0) is Reason.IMPORT_REFUSED
    assert store.load(GROUP, *IN_GROUP, evicts=True, bob=0).evicted == 1
    assert (store.load(GROUP, *IN_GROUP).imported, store.texts("bob", GROUP)) == (0, ["m2", "m3", "m4"])
    store.set_quota(1 << 20, evicts=True)
    large = [item(each, "ada", "bob", message={"payload": bytes(60_000)}) for each in range(1, 21)]
    evicted = [store.load("bob", *part, evicts=True).evicted for part in (large[:10], large[10:])]
    assert evicted[0] == 0 < evicted[1]
    assert len(store.texts("ada", "bob")) < 18


def test_retention_counts_from_the_import_and_leaves_no_record(store: Store) -> None:
    retention = {"max_age": {"seconds": 366 * 86_400}}
    store.do("update_quotas", admin_pb2.UpdateQuotasRequest(history_retention=retention))
    store.load_group("ada")
    for first in range(1, 301, 100):
        store.load(GROUP, *(item(each, "ada", GROUP) for each in range(first, first + 100)))
    store.load("cy", *DIRECT)
    store.settle(365 * DAY_MS)
    assert (len(store.texts("ada", GROUP)), store.texts("cy", "ada")) == (300, ["m1", "m2", "m3"])
    assert store.load("cy", *DIRECT) is Reason.IMPORT_REFUSED  # and not repeated
    owned = [key for key in store.rows() if key.startswith(keys.OWNED[0])]
    assert not [key for key in owned if key.startswith(keys.owner_prefix(key) + import_rows.TAG)]
    store.settle(2 * DAY_MS)
    assert (store.texts("ada", GROUP), store.texts("cy", "ada")) == ([], [])


@pytest.mark.parametrize(
    ("items", "problem"),
    [
        ([item(2, "ada", "cy"), item(1, "ada", "cy")], "original_time"),
        ([item(1, "ada", "cy", message={"original_time": None})], "original_time"),
        ([item(1, "ada", "cy"), item(1, "ada", "cy")], "duplicate"),
        ([item(1, "ada", "bob")], "another conversation"),
        ([item(1, "ada", GROUP)], "another conversation"),
        ([item(1, "ada", "cy", message={"silent": True})], "silent"),
        ([item(1, "ada", "cy", message={"content_type": message_pb2.CONTENT_TYPE_EVENT})], "EVENT"),
        ([item(1, "ada", "cy", message={"media": {"uri": "kvraft://media/ada/f"}})], "recipient"),
        ([item(1, "ada", "cy", reactions={"bob": b"+"})], "participant"),
        ([item(each, "ada", "cy") for each in range(101)], "100"),
        ([item(each, "ada", "cy", message={"payload": bytes(60_000)}) for each in range(20)], "bytes"),
    ],
)
def test_an_invalid_request_is_refused(items: list[dict], problem: str) -> None:
    with pytest.raises(RequestError, match=problem):
        validate(request_of("cy", *items))


def test_a_send_cannot_backdate_its_message() -> None:
    request = message_pb2.SendMessageRequest(message=item(1, "ada", "bob")["message"], keep_history=True)
    with pytest.raises(RequestError, match="original_time"):
        user_data_command("send_message", request)

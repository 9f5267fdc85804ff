"""Replies, silent messages and system messages."""

from __future__ import annotations

from typing import Any

import pytest

from kvraft.api.reasons import Reason
from kvraft.internal.v1 import command_pb2
from kvraft.machine.caller import END_USER
from kvraft.machine.send_result import SendResult
from kvraft.machine.users.history import conversations, entry_blocks, packing
from kvraft.machine.users.queues import open_queue, queues
from kvraft.v1 import admin_pb2, message_pb2, push_pb2
from kvraft.v1.message_pb2 import Message
from tests.unit.machine.users.history_store import GROUP, HistoryStore, destination
from tests.unit.machine.users.message_store import DAY_MS

KEY = {"silent": True, "scope_group_id": GROUP}
NOTICE = {"sender_id": "app", "sender_device_id": "", "group_id": GROUP, "system": True, "keep_history": True}
EVERYWHERE = pytest.mark.parametrize("to", ["bob", GROUP])


@pytest.fixture
def store() -> Any:
    store = HistoryStore(*((user, device) for user in ("ada", "bob") for device in ("phone", "web")))
    store.register("cy", "phone")
    store.create_group("cy", "ada", "bob")
    yield store
    assert store.findings() == []


def queued(store: HistoryStore, user_id: str = "bob", device_id: str = "phone") -> list[Message]:
    return [each.message for each in store.live(user_id, device_id)]


def timeline(store: HistoryStore, to: str) -> list[Message]:
    """Returns Bob's conversation with Ada or the group."""
    found = store.conversation("bob", GROUP if to == GROUP else "ada")
    return [conversations.to_proto(each).message for each in found.entries()] if found else []


def alerts(store: HistoryStore) -> list[str]:
    """Returns the message ID of each push entry for Bob's phone. It is empty for a silent entry."""
    token = {"provider": "apns", "token": "t"}
    store.do("set_push_token", push_pb2.SetPushTokenRequest(user_id="bob", device_id="phone", token=token))
    leased = store.do("lease_push_entries", push_pb2.LeasePushEntriesRequest())
    return [each.alert.message_id for each in leased.entries]


def answer(store: HistoryStore, **fields: Any) -> message_pb2.SendMessageResponse:
    """Sends a message, and returns what an end user is told apart from its revision."""
    request = store.request(**fields)
    result = store.apply(command_pb2.Command(user_data={"send_message": request})).result
    assert isinstance(result, SendResult), result
    return message_pb2.SendMessageResponse.FromString(result.response(request))


# --- replies --------------------------------------------------------------------------------------


@EVERYWHERE
def test_a_reply_keeps_its_reference_until_it_is_deleted(store: HistoryStore, to: str) -> None:
    question = store.post("ada", to, "question")
    store.post("ada", to, "answer", reply_to_revision=question)
    store.edit("ada", to, "answer", "changed")
    assert [each.reply_to_revision for each in queued(store)[:2]] == [0, question]
    store.settle(2 * packing.DELAY_MS)
    assert any(entry_blocks.is_block(row) and b"changed" in row for row in store.rows().values())
    assert [each.reply_to_revision for each in timeline(store, to)] == [0, question]
    store.delete("ada", to, "answer")
    assert [each.reply_to_revision for each in timeline(store, to)] == [0, 0]


@EVERYWHERE
def test_a_reply_reveals_nothing_of_a_deleted_message(store: HistoryStore, to: str) -> None:
    secret, kept = store.post("ada", to, "1"), store.post("ada", to, "2")
    store.edit("ada", to, "1", "secret")
    store.post("ada", to, "before", reply_to_revision=secret)
    store.delete("ada", to, "1")
    options = {"keep_history": True, **destination(to)}
    told = [answer(store, reply_to_revision=each, **options) for each in (secret, kept, 10**15)]
    assert told[0] == told[1] == told[2]
    assert [each.reply_to_revision for each in timeline(store, to)] == [0, 0, secret, secret, kept, 10**15]
    assert not store.contains("secret")


def test_an_id_cannot_be_reused_with_another_role(store: HistoryStore) -> None:
    for to, roles in (
        ("bob", [{}, {"reply_to_revision": 1}, {"reply_to_revision": 2}, {"silent": True}, KEY]),
        (GROUP, [{}, {"silent": True}, {"system": True}]),
    ):
        for at, first in enumerate(roles):
            sent = store.send(str(at), **destination(to), **first)
            for role in roles:
                again = store.send(str(at), **destination(to), **role)
                if role is first:
                    assert (again.duplicate, again.device_results) == (True, sent.device_results)
                else:
                    assert again is Reason.MESSAGE_ID_REUSED


# --- silent messages ------------------------------------------------------------------------------


@EVERYWHERE
def test_a_silent_message_is_only_queued(store: HistoryStore, to: str) -> None:
    store.send("1", silent=True, **destination(to))
    store.send("2", silent=True, **destination(to))
    assert store.edit("ada", to, "1", "changed") is Reason.INVALID_ARGUMENT
    store.delete("ada", to, "2")
    kinds = [(each.event.WhichOneof("event"), each.payload, each.silent) for each in queued(store)]
    assert kinds == [(None, b"", True), ("deleted", b"", True)]
    assert list(conversations.by_activity(store.state, "bob")) == []
    assert alerts(store) == [""]


def test_a_silent_message_does_not_hide_an_earlier_alert(store: HistoryStore) -> None:
    store.post("ada", "bob", "hello")
    store.send(silent=True)
    assert (alerts(store), store.unread("bob", "ada")) == (["hello"], 1)


def test_a_deletion_after_a_day_is_silent(store: HistoryStore) -> None:
    revision = store.send("key", **KEY).header.revision
    store.settle(3 * DAY_MS)
    name = {"message_id": "key", "sender_id": "ada", "user_id": "bob", "revision": revision}
    assert store.do("delete_message", message_pb2.DeleteMessageRequest(**name)).deleted
    assert [(each.event.deleted.revision, each.silent) for each in queued(store)] == [(revision, True)]


@EVERYWHERE
def test_silent_key_message_outlasts_disappearing_and_clearing(store: HistoryStore, to: str) -> None:
    store.disappear_after("ada", to, 60)
    store.send("key", silent=True, **destination(to))
    store.post("ada", to, "text")
    store.clear("bob", GROUP if to == GROUP else "ada")
    store.settle(DAY_MS)
    assert [each.message_id for each in queued(store, device_id="web") if not each.event.ByteSize()] == [
        "key"
    ]


def gaps(store: HistoryStore, user_id: str, device_id: str) -> list[str]:
    """Returns the conversations that a device is asked to synchronize."""
    events = [each.event for each in queued(store, user_id, device_id) if each.event.HasField("synchronize")]
    return [each.synchronize.peer_id or each.synchronize.group_id for each in events]


@pytest.mark.parametrize("cause", ["full", "expired"])
@pytest.mark.parametrize(
    ("fields", "expected"),
    [({}, (["ada"], ["bob"])), ({"group_id": GROUP}, ([GROUP], [GROUP])), (KEY, ([GROUP], [GROUP]))],
)
def test_a_device_learns_that_it_lost_a_silent_message(
    store: HistoryStore, cause: str, fields: dict, expected: tuple, monkeypatch: pytest.MonkeyPatch
) -> None:
    if cause == "full":
        monkeypatch.setattr(queues, "MESSAGES_MAX", 1)
        store.send(sender_id="cy", user_id="ada")
        store.send(sender_id="cy")
        store.acknowledge(1)
    store.send(**fields | {"silent": True, "copy_to_sender": "group_id" not in fields})
    if cause == "expired":
        store.settle(31 * DAY_MS)
    assert (gaps(store, "bob", "web"), gaps(store, "ada", "web")) == expected


def test_a_silent_message_with_a_ttl_is_not_missed(store: HistoryStore) -> None:
    store.send(silent=True, ttl={"seconds": 60})
    store.settle(DAY_MS)
    assert store.ids() == []


def test_a_silent_message_reaches_the_other_devices_of_its_sender(store: HistoryStore) -> None:
    store.send("key", user_id="ada", silent=True)
    payloads = [{"user_id": "ada", "device_id": "web", "payload": b"sealed"}]
    store.send("sealed", user_id="ada", silent=True, device_payloads=payloads)
    assert (store.ids("ada"), store.ids("ada", "web")) == ([], ["key", "sealed"])
    assert store.send(sender_id="cy", user_id="cy", silent=True).queued_devices == 0


def test_each_device_gets_its_own_key(store: HistoryStore) -> None:
    store.block("bob", "ada")
    devices = [("bob", "phone"), ("bob", "web"), ("ada", "web")]
    payloads = [
        {"user_id": user, "device_id": each, "payload": f"{user}{each}".encode()} for user, each in devices
    ]
    store.send(device_payloads=payloads, **KEY)
    found = [
        (each.payload, each.silent, each.scope_group_id) for one in devices for each in queued(store, *one)
    ]
    assert found == [(each["payload"], True, GROUP) for each in payloads]


@pytest.mark.parametrize("covers_groups", [False, True])
def test_group_scoped_message_obeys_group_blocks(store: HistoryStore, covers_groups: bool) -> None:
    expected = answer(store, **KEY)
    store.acknowledge(1)
    store.block("bob", "ada", groups=covers_groups)
    store.send("unscoped", silent=True)
    assert answer(store, message_id="key", **KEY) == expected
    assert store.edit("ada", "bob", "key", "changed") is Reason.INVALID_ARGUMENT
    assert store.ids() == ([] if covers_groups else ["key"])
    assert alerts(store) == ([] if covers_groups else [""])
    store.acknowledge(store.queue().next_seq - 1)
    store.delete("ada", "bob", "key")
    assert [each.event.deleted.message_id for each in queued(store)] == ([] if covers_groups else ["key"])


def test_group_scoped_message_requires_both_users_to_be_members(store: HistoryStore) -> None:
    request = store.request(silent=True, scope_group_id="other")
    assert store.refused("send_message", request) is Reason.GROUP_NOT_FOUND
    for user_id in ("ada", "bob"):
        store.leave(user_id)
        assert store.refused("send_message", store.request(**KEY)) is Reason.NOT_MEMBER
        store.join(user_id)


def test_members_send_keys_in_an_admins_only_group(store: HistoryStore) -> None:
    store.post("ada", GROUP, "text")
    store.update_group(admins_only=True)
    store.send("direct", **KEY)
    store.send("to all", silent=True, group_id=GROUP)
    assert store.edit("ada", GROUP, "text", "changed") is Reason.NOT_ADMIN
    assert store.ids()[:3] == ["text", "direct", "to all"]


@pytest.mark.parametrize("is_blocked", [False, True])
def test_the_sender_learns_which_devices_missed_a_key(
    store: HistoryStore, is_blocked: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(queues, "MESSAGES_MAX", 2)
    store.send(sender_id="cy")
    store.send(sender_id="cy")
    store.acknowledge(2)
    if is_blocked:
        store.block("bob", "ada", groups=True)
    full = [message_pb2.DeviceResult(user_id="bob", device_id="web", queue_full=True)]
    for _ in ("the send", "its retry"):
        assert list(answer(store, message_id="key", **KEY).device_results) == full
    assert not answer(store).device_results


def test_key_message_bypasses_a_full_group_share_but_has_its_own_limit(
    store: HistoryStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(queues, "MESSAGES_MAX", 40)
    monkeypatch.setattr(open_queue, "QUEUE_UNCOUNTED_MESSAGES_MAX", 0)
    quotas = {"quotas": {"queue_share_percent": 50}, "update_mask": {"paths": ["queue_share_percent"]}}
    store.do("update_quotas", admin_pb2.UpdateQuotasRequest(**quotas))
    store.block("bob", "ada")
    assert [store.send(group_id=GROUP) for _ in range(20)][-1] is Reason.QUEUE_FULL
    results = [store.send(**KEY) for _ in range(20)]
    assert (results[0].queued_devices, results[-1]) == (2, Reason.QUEUE_FULL)
    assert store.queue().live <= 20


# --- system messages ------------------------------------------------------------------------------


@pytest.mark.parametrize("sender_id", ["app", "ada", "bob"])
def test_a_system_message_reaches_every_member(store: HistoryStore, sender_id: str) -> None:
    store.post("cy", GROUP, "text")
    store.update_group(admins_only=True)
    store.block("bob", "app" if sender_id == "bob" else sender_id, groups=True)
    store.send("notice", **NOTICE | {"sender_id": sender_id})
    assert (store.ids(), alerts(store), store.unread("bob", GROUP)) == (["text", "notice"], ["notice"], 2)
    store.edit(sender_id, GROUP, "notice", "changed")
    assert store.texts("bob", GROUP) == ["text", "changed"]
    assert store.delete(sender_id, GROUP, "notice").deleted
    assert [each.system for each in (*timeline(store, GROUP), *queued(store))] == [False, True] * 2


def test_only_a_system_message_needs_no_membership(store: HistoryStore) -> None:
    assert store.send(**NOTICE | {"system": False}) is Reason.NOT_MEMBER
    assert store.send(**NOTICE | {"group_id": "other"}) is Reason.GROUP_NOT_FOUND


@pytest.mark.parametrize("days", [0, 3])
def test_only_the_application_changes_a_system_message(store: HistoryStore, days: int) -> None:
    revision = store.send("notice", **NOTICE | {"sender_id": "cy"}).header.revision
    store.settle(days * DAY_MS)
    name = {"message_id": "notice", "sender_id": "cy", "group_id": GROUP, "revision": revision}
    edit = message_pb2.EditMessageRequest(payload=b"changed", **name)
    deletion = message_pb2.DeleteMessageRequest(actor_id="cy", **name)
    assert store.refused("edit_message", edit, END_USER + "cy") is Reason.FORBIDDEN
    assert store.refused("delete_message", deletion) is Reason.FORBIDDEN
    store.do("erase_user", admin_pb2.EraseUserRequest(user_id="cy"))
    store.do("edit_message", edit)
    assert store.texts("bob", GROUP) == ["changed"]


def test_a_scheduled_system_message_needs_no_member(store: HistoryStore) -> None:
    due = {"keep_history": False, "deliver_time": {"seconds": store.now_ms // 1_000 + 60}}
    store.send("own", group_id=GROUP, **due)
    for sender_id in ("app", "ada"):
        store.send(sender_id, **NOTICE | due | {"sender_id": sender_id})
    store.leave("ada")
    store.edit("ada", GROUP, "ada", "changed")
    store.settle(61_000)
    assert [(each.message_id, each.payload) for each in queued(store)] == [("app", b""), ("ada", b"changed")]

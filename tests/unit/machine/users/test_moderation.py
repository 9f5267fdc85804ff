"""Suspension, admins-only groups and the events of group updates."""

from __future__ import annotations

import pytest

from kvraft.api.reasons import Reason
from kvraft.internal.v1 import command_pb2
from kvraft.machine.results import DoneResult
from kvraft.machine.users.auth import revocations
from kvraft.machine.users.core import keys
from kvraft.v1 import admin_pb2, group_pb2, session_pb2, user_data_pb2
from tests.unit.machine.users.message_store import DAY_MS, MessageStore


@pytest.fixture
def store():
    store = MessageStore()
    store.create_group("ada", "bob")
    return store


def suspend(store, days=None, user_id="ada"):
    request = admin_pb2.SuspendUserRequest(user_id=user_id)
    if days is not None:
        request.end_time.FromMilliseconds(store.now_ms + days * DAY_MS)
    return store.do("suspend_user", request)


def update_group(store, actor_id="ada", **fields):
    group = {"group_id": "g", **fields}
    request = group_pb2.UpdateGroupRequest(group=group, update_mask={"paths": fields}, actor_id=actor_id)
    return store.do("update_group", request)


def test_a_suspended_user_neither_sends_nor_connects_until_the_end(store) -> None:
    opening = session_pb2.OpenSessionRequest(user_id="ada", device_id="phone", lease_id=store.grant())
    store.do("open_session", opening)
    assert suspend(store, days=7).closed_sessions == 1
    connecting = user_data_pb2.ConnectDeviceCommand(
        user_id="ada", device_id="new", lease_id=9, may_register=True
    )
    for _ in range(3):
        store.pass_time(2 * DAY_MS)
        assert store.refused("open_session", opening) is Reason.USER_SUSPENDED
        assert store.refused("connect_device", connecting) is Reason.USER_SUSPENDED
        assert store.send() is store.send(group_id="g") is Reason.USER_SUSPENDED
    assert store.send(sender_id="bob", user_id="ada").queued_devices == 1
    store.pass_time(3 * DAY_MS)
    assert store.send().queued_devices == 1
    assert not list(store.state.scan(keys.REVOCATION, keys.RESTORE_TIME))


def test_a_retry_of_an_accepted_send_is_answered_during_a_suspension(store) -> None:
    store.send("m")
    suspend(store, days=1)
    assert store.send("m").duplicate


def test_a_suspension_needs_a_user_and_a_future_end(store) -> None:
    assert suspend(store, days=1, user_id="nobody") is Reason.USER_NOT_FOUND
    assert suspend(store, days=-1) is Reason.TIME_NOT_AHEAD


def test_an_old_copy_does_not_bring_back_a_suspension(store) -> None:
    suspend(store, days=30)
    old = store.state.get(keys.REVOCATION + revocations.digest("ada"))
    suspend(store)
    store.pass_time(10 * DAY_MS)
    store.apply(command_pb2.Command(cell={"join": {"secret": b"secret"}}))
    rows = [{"key": revocations.digest("ada"), "value": old}]
    assert store.apply(command_pb2.Command(cell={"merge_revocations": {"rows": rows}})).result == DoneResult()
    assert revocations.suspension_end_ms(store.state, "ada", store.now_ms) == 0


def test_a_reused_id_inherits_no_suspension(store) -> None:
    suspend(store, days=30)
    store.do("erase_user", admin_pb2.EraseUserRequest(user_id="ada"))
    store.register("ada", "phone")
    assert store.send().queued_devices == 1


def test_only_admins_send_in_an_admins_only_group(store) -> None:
    assert update_group(store, "bob", admins_only=True) is Reason.NOT_ADMIN
    update_group(store, admins_only=True)
    assert store.send(group_id="g", sender_id="bob") is Reason.NOT_ADMIN
    assert store.send(group_id="g", sender_id="cy") is Reason.NOT_MEMBER
    assert store.send(group_id="g").queued_devices == 1
    update_group(store, admins_only=False)
    assert store.send(group_id="g", sender_id="bob").queued_devices == 1


def test_members_learn_of_a_new_title(store) -> None:
    update_group(store, title="Quiet")
    assert store.live() == []  # the group has no events
    update_group(store, membership_events=True)
    update_group(store, title="Trip", data=b"")
    update_group(store, title="Trip")
    _, (_, _, message) = store.live()
    assert message.sender_id == "ada"
    assert (message.event.group_update.fields, message.event.group_update.title) == (["title"], "Trip")

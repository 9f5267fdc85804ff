"""A new device replaces an idle one, and a late hello replaces no newer session."""

from __future__ import annotations

from typing import Any

import pytest

from kvraft.api.limits import DAY_MS, DEVICES_MAX
from kvraft.api.reasons import Reason
from kvraft.machine.users.core.rows import find_user
from kvraft.v1 import message_pb2, prekey_pb2, push_pb2, session_pb2
from tests.unit.machine.users.test_gateway_leases import connect, findings, hello
from tests.unit.machine.users.user_store import UserStore

MINUTE_MS = 60_000


@pytest.fixture
def store() -> UserStore:
    return UserStore()


def use(store: UserStore, device_id: str, **changes: Any) -> None:
    """Connects a device for a minute."""
    store.now_ms += MINUTE_MS
    epoch = connect(store, device_id=device_id, may_replace=True, **changes).epoch
    store.now_ms += MINUTE_MS
    store.do(
        "close_session", session_pb2.CloseSessionRequest(user_id="alice", device_id=device_id, epoch=epoch)
    )


def devices(store: UserStore) -> list[str]:
    assert findings(store) == []
    return [each.device_id for each in find_user(store.state, "alice")[0].devices]


@pytest.mark.parametrize("habit", ["used yesterday too", "connected", "has a push token"])
def test_twenty_logins_succeed_without_evicting_the_phone(store: UserStore, habit: str) -> None:
    use(store, "phone")
    if habit == "used yesterday too":
        store.now_ms += DAY_MS
        use(store, "phone")
    elif habit == "connected":
        connect(store)
    else:
        token = {"token": "740f"}
        store.do(
            "set_push_token", push_pb2.SetPushTokenRequest(user_id="alice", device_id="phone", token=token)
        )
    for number in range(20):
        use(store, str(number))
    assert devices(store) == ["phone", "15", "16", "17", "18", "19"]


def test_eviction_picks_a_logged_out_device_then_the_longest_idle(store: UserStore) -> None:
    for device_id in "abcdefa":
        use(store, device_id)
    store.do("revoke_sessions", session_pb2.RevokeSessionsRequest(user_id="alice", device_id="e"))
    use(store, "g")
    assert devices(store) == list("abcdfg")
    use(store, "h")
    assert devices(store) == list("acdfgh")


def test_a_login_is_refused_until_one_of_six_regular_devices_has_been_idle_for_a_week(
    store: UserStore,
) -> None:
    for _ in range(2):
        store.now_ms += DAY_MS
        for device_id in "abcdef":
            use(store, device_id)
    assert store.refused("connect_device", hello(may_replace=True)) is Reason.TOO_MANY_DEVICES
    store.now_ms += 7 * DAY_MS
    assert store.refused("connect_device", hello()) is Reason.TOO_MANY_DEVICES
    use(store, "phone")
    assert devices(store) == [*"bcdef", "phone"]
    assert len(devices(store)) == DEVICES_MAX


def send(store: UserStore, *acknowledging: str, keep_history: bool = True) -> None:
    """Queues a message for all devices. Some acknowledge it, without a session."""
    store.now_ms += MINUTE_MS
    message = {"message_id": str(store.now_ms), "sender_id": "bob", "user_id": "alice", "payload": b"hi"}
    store.do("register_device", session_pb2.RegisterDeviceRequest(user_id="bob", device_id="phone"))
    sent = store.do(
        "send_message", message_pb2.SendMessageRequest(message=message, keep_history=keep_history)
    )
    for each in sent.device_results:
        if each.device_id in acknowledging:
            fields = {"user_id": "alice", "device_id": each.device_id, "through_seq": each.seq}
            store.do("acknowledge_messages", message_pb2.AcknowledgeMessagesRequest(**fields))


def run_six_scripts(store: UserStore) -> None:
    for number in range(6):
        use(store, str(number))


def test_a_recent_device_stays_while_it_holds_a_message_without_history(store: UserStore) -> None:
    use(store, "phone")
    send(store, keep_history=False)
    run_six_scripts(store)
    assert devices(store) == ["phone", *"12345"]


def test_a_recent_device_stays_while_it_holds_a_message_to_decrypt(store: UserStore) -> None:
    use(store, "phone")
    upload = prekey_pb2.UploadPrekeysRequest(user_id="alice", device_id="phone", identity_key=b"key")
    store.do("upload_prekeys", upload)
    send(store)
    run_six_scripts(store)
    assert devices(store) == ["phone", *"12345"]


def test_a_message_in_history_keeps_no_device(store: UserStore) -> None:
    use(store, "phone")
    send(store)
    run_six_scripts(store)
    assert devices(store) == list("012345")


def test_a_message_without_history_keeps_no_device_at_level_8(store: UserStore) -> None:
    store.level = 8
    use(store, "phone")
    send(store, keep_history=False)
    run_six_scripts(store)
    assert devices(store) == list("012345")


def test_a_login_is_refused_for_a_week_if_all_devices_hold_a_message_without_history(
    store: UserStore,
) -> None:
    run_six_scripts(store)
    send(store, keep_history=False)
    assert store.refused("connect_device", hello(may_replace=True)) is Reason.TOO_MANY_DEVICES
    store.now_ms += 7 * DAY_MS
    use(store, "phone")
    assert devices(store) == [*"12345", "phone"]


def use_before_the_upgrade(store: UserStore) -> None:
    """Leaves a laptop that is a year old, and five logins that were abandoned days ago."""
    store.level = 3
    use(store, "laptop")
    store.now_ms += 365 * DAY_MS
    for device_id in "abcde":
        use(store, device_id)
    store.now_ms += 4 * DAY_MS


def test_after_an_upgrade_unacknowledged_messages_show_the_abandoned_devices(store: UserStore) -> None:
    use_before_the_upgrade(store)
    send(store, "laptop")
    store.now_ms += 3 * DAY_MS
    use(store, "laptop")
    send(store)
    store.level = 4
    store.machine.initialize(4, 3)
    for number in range(20):
        use(store, str(number))
    assert devices(store) == ["laptop", "15", "16", "17", "18", "19"]


def test_after_an_upgrade_devices_without_messages_have_two_days_to_return(store: UserStore) -> None:
    use_before_the_upgrade(store)
    store.level = 4
    store.grant()
    store.machine.initialize(4, 3)
    assert store.refused("connect_device", hello(may_replace=True)) is Reason.TOO_MANY_DEVICES
    store.now_ms += DAY_MS
    use(store, "laptop")
    store.now_ms += DAY_MS
    use(store, "phone")
    assert devices(store) == ["laptop", *"bcde", "phone"]


def test_a_device_without_sessions_stays_while_it_receives(store: UserStore) -> None:
    store.do("register_device", session_pb2.RegisterDeviceRequest(user_id="alice", device_id="puller"))
    for number in range(8):
        send(store, "puller")
        send(store)
        use(store, str(number))
    assert devices(store) == ["puller", *"34567"]
    store.now_ms += 3 * DAY_MS
    for device_id in "abcdef":
        use(store, device_id)
    assert devices(store) == list("abcdef")


@pytest.mark.parametrize("level", [3, 4])
def test_the_end_of_a_session_is_recorded_from_level_4(store: UserStore, level: int) -> None:
    store.level = level
    use(store, "phone")
    (phone,) = find_user(store.state, "alice")[0].devices
    assert phone.last_seen_time.ToMilliseconds() == (store.now_ms if level == 4 else 0)


def test_of_two_hellos_that_name_one_epoch_the_later_is_refused(store: UserStore) -> None:
    epoch = connect(store, previous_epoch=0).epoch
    connect(store, previous_epoch=epoch)
    assert store.refused("connect_device", hello(previous_epoch=epoch)) is Reason.SESSION_OPEN

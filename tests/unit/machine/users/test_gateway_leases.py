"""Gateway leases: only their gateway can use them, and their sessions expire in small steps."""

from __future__ import annotations

from typing import Any

import pytest

from kvraft.api.limits import DEVICES_MAX, GATEWAY_LEASE_TTL_MS
from kvraft.api.reasons import Reason
from kvraft.internal.v1.command_pb2 import Command
from kvraft.machine.restored_state import begin_anew
from kvraft.machine.results import Failed
from kvraft.machine.users.accounts import gateway_leases, sessions
from kvraft.machine.users.check import StateCheck
from kvraft.machine.users.core import keys
from kvraft.machine.users.core.rows import find_user
from kvraft.machine.users.core.space import SessionEnd
from kvraft.v1 import admin_pb2, session_pb2, user_data_pb2
from tests.unit.machine.users.user_store import TERM, UserStore

LEASE = (1 << 52) + 7


@pytest.fixture
def store() -> UserStore:
    return UserStore()


def hello(user_id: str = "alice", **changes: Any) -> user_data_pb2.ConnectDeviceCommand:
    fields = {"device_id": "phone", "lease_id": LEASE, "may_register": True, "take_over": True}
    return user_data_pb2.ConnectDeviceCommand(user_id=user_id, **fields | changes)


def connect(store: UserStore, user_id: str = "alice", **changes: Any) -> session_pb2.Session:
    return store.do("connect_device", hello(user_id, **changes)).session


def open_session(store: UserStore, user_id: str) -> Any:
    store.do("register_device", session_pb2.RegisterDeviceRequest(user_id=user_id, device_id="phone"))
    request = session_pb2.OpenSessionRequest(user_id=user_id, device_id="phone", lease_id=LEASE)
    return store.do("open_session", request)


def renew(store: UserStore) -> bool:
    return store.apply(
        Command(user_data={"renew_gateway_lease": {"lease_id": LEASE}})
    ).result.response.renewed


def expire(store: UserStore) -> None:
    store.apply(Command(expire={"term": TERM, "gateway_lease_ids": [LEASE]}))


def users(store: UserStore) -> list[str]:
    return sorted(user_id for user_id, _ in sessions.of_lease(store.state, LEASE))


def findings(store: UserStore) -> list[Any]:
    check = StateCheck(store.state)
    while check.step(1_000):
        pass
    return list(check.findings)


def test_only_the_open_session_can_be_continued_on_another_lease(store: UserStore) -> None:
    first = connect(store, lease_id=LEASE + 1)
    reconnect = hello(take_over=False, continued_epoch=first.epoch)

    moved = store.do("connect_device", reconnect).session

    assert (moved.epoch, moved.open_time, moved.lease_id) == (first.epoch, first.open_time, LEASE)
    assert (users(store), list(sessions.of_lease(store.state, LEASE + 1))) == (["alice"], [])
    assert findings(store) == []
    connect(store)
    assert store.refused("connect_device", reconnect) is Reason.SESSION_OPEN


def test_connecting_registers_a_device_once_and_keeps_its_label(store: UserStore) -> None:
    first = connect(store, label="Phone")
    second = connect(store, label="Other")

    assert [device.label for device in find_user(store.state, "alice")[0].devices] == ["Phone"]
    assert first.epoch < second.epoch == store.machine.revision
    assert (users(store), findings(store)) == (["alice"], [])


def test_a_refused_connection_changes_nothing(store: UserStore) -> None:
    assert store.refused("connect_device", hello(may_register=False)) is Reason.DEVICE_NOT_FOUND
    for number in range(DEVICES_MAX):
        connect(store, device_id=str(number))
    store.now_ms += 1_000

    assert store.refused("connect_device", hello()) is Reason.TOO_MANY_DEVICES
    assert store.refused("connect_device", hello(device_id="0", take_over=False)) is Reason.SESSION_OPEN


def test_sessions_last_for_the_ttl_after_the_last_renewal(store: UserStore) -> None:
    connect(store)
    store.now_ms += 5_000
    revision = store.machine.revision
    assert renew(store)
    assert store.machine.revision == revision

    store.now_ms += GATEWAY_LEASE_TTL_MS - 1
    expire(store)
    assert users(store) == ["alice"]
    store.now_ms += 1
    expire(store)

    assert store.machine.touched.sessions == {("alice", "phone"): SessionEnd.EXPIRED}
    assert (users(store), renew(store), findings(store)) == ([], False, [])


def test_sessions_expire_in_steps_until_a_connection_revives_the_lease(store: UserStore) -> None:
    for number in range(250):
        connect(store, f"user{number}")
    store.now_ms += GATEWAY_LEASE_TTL_MS

    expire(store)
    assert (len(users(store)), renew(store), findings(store)) == (150, False, [])
    expire(store)
    connect(store)
    expire(store)

    assert (len(users(store)), renew(store)) == (51, True)


def test_clients_cannot_use_a_gateway_lease(store: UserStore) -> None:
    connect(store)
    store.now_ms += 1_000
    expiry = gateway_leases.expiry_of(store.state, LEASE)

    assert store.apply(Command(renew_leases={"lease_ids": [LEASE]})).result.ttls_ms == (0,)
    assert store.revoke(LEASE).result == Failed(Reason.LEASE_NOT_FOUND, LEASE)
    assert store.apply(Command(put={"key": b"k", "lease_id": LEASE})).result.reason is Reason.LEASE_NOT_FOUND
    granted = store.apply(Command(grant_lease={"lease_id": LEASE, "ttl_ms": 10_000}))
    assert granted.result == Failed(Reason.LEASE_EXISTS, LEASE)
    assert open_session(store, "mallory") is Reason.LEASE_EXPIRED
    assert (users(store), gateway_leases.expiry_of(store.state, LEASE)) == (["alice"], expiry)


@pytest.mark.parametrize("ended", ["client", "gateway"])
def test_a_clients_earlier_lease_with_the_same_id_stays_apart(store: UserStore, ended: str) -> None:
    store.apply(Command(grant_lease={"lease_id": LEASE, "ttl_ms": 60_000}))
    open_session(store, "alice")
    open_session(store, "mallory")
    connect(store)
    assert (users(store), findings(store)) == (["alice", "mallory"], [])

    store.now_ms += GATEWAY_LEASE_TTL_MS
    store.revoke(LEASE) if ended == "client" else expire(store)

    assert (users(store), findings(store)) == (["alice" if ended == "client" else "mallory"], [])


@pytest.mark.parametrize("is_revoked", [False, True])
def test_the_sessions_of_a_clients_lease_end_together(store: UserStore, is_revoked: bool) -> None:
    """As in 0.3.0: an application's gateway ends its lease at a restart, and grants the ID again."""
    grant = Command(grant_lease={"lease_id": LEASE, "ttl_ms": 60_000})
    store.apply(grant)
    for number in range(300):
        open_session(store, f"user{number}")
    assert len(users(store)) == 300

    store.now_ms += 60_000
    store.revoke(LEASE) if is_revoked else store.expire(LEASE)

    assert (users(store), findings(store)) == ([], [])
    assert not isinstance(store.apply(grant).result, Failed)


def test_an_erasure_leaves_nothing_of_the_session(store: UserStore) -> None:
    connect(store)

    store.do("erase_user", admin_pb2.EraseUserRequest(user_id="alice"))

    assert not [key for key in store.state.rows if b"alice" in key]
    assert (users(store), findings(store)) == ([], [])


def test_a_restore_ends_the_lease_and_its_sessions(store: UserStore) -> None:
    connect(store)

    begin_anew(store.state, 1_000_000, store.now_ms)

    assert (users(store), gateway_leases.expiry_of(store.state, LEASE), findings(store)) == ([], None, [])


@pytest.mark.parametrize(
    "row_key",
    [
        keys.gateway_lease_key(LEASE),
        keys.BY_GATEWAY.slot_key(LEASE, keys.slot_of_row(keys.user_key("alice"))),
    ],
    ids=["lease", "slot"],
)
def test_the_check_finds_a_missing_row(store: UserStore, row_key: bytes) -> None:
    connect(store)

    del store.state.rows[row_key]

    assert len(findings(store)) == 1

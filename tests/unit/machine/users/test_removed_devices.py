"""A removed device stays out until its user logs in again, and a replaced one comes back."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from kvraft.api.limits import DAY_MS, DEVICES_MAX
from kvraft.internal.v1 import command_pb2
from kvraft.machine import features
from kvraft.machine.users.auth import revocations
from kvraft.machine.users.core import calendar_time
from kvraft.machine.users.core.rows import find_device, find_user
from kvraft.rpc.devices.sessions import add_login
from kvraft.v1.user_data_pb2 import ConnectDeviceCommand
from tests.unit.machine.users.test_revocations import PHONE, USER, Store
from tests.unit.machine.users.user_store import START_MS, TERM

REMOVED_MS = START_MS + 5_000
BEFORE, AFTER = REMOVED_MS - 1_000, REMOVED_MS + 1_000


def token(issue_ms, login_ms=0, dev=""):
    return SimpleNamespace(issue_ms=issue_ms, login_ms=login_ms, device_id=dev)


def hello(store, user, registration_id=START_MS, device_id="phone"):
    request = ConnectDeviceCommand(**USER, device_id=device_id, lease_id=9, take_over=True)
    request.may_register = request.may_replace = True
    add_login(request, user, registration_id)
    return store.run(connect_device=request)


def device_ids(store):
    return [each.device_id for each in find_user(store.state, "cynthia")[0].devices]


def fill(store):
    for number in range(DEVICES_MAX - len(device_ids(store))):
        assert store.run(register_device={**USER, "device_id": str(number)})


@pytest.fixture
def store():
    store = Store()
    store.now_ms = REMOVED_MS
    assert store.run(remove_device=PHONE)
    store.now_ms = AFTER
    return store


@pytest.mark.parametrize(
    ("user", "registration_id", "is_accepted"),
    [
        pytest.param(token(BEFORE), START_MS, False, id="old token"),
        pytest.param(token(BEFORE), 0, False, id="old token, empty storage"),
        pytest.param(token(AFTER), START_MS, False, id="refreshed token"),
        pytest.param(token(AFTER), 0, True, id="new token after a logout"),
        pytest.param(token(AFTER, BEFORE), START_MS, False, id="old login"),
        pytest.param(token(AFTER, BEFORE), 0, False, id="old login, empty storage"),
        pytest.param(token(AFTER, AFTER), START_MS, True, id="new login"),
        pytest.param(token(AFTER, dev="phone"), START_MS, False, id="refreshed token for this device"),
        pytest.param(token(AFTER, dev="phone"), 0, True, id="new token for this device after a logout"),
    ],
)
def test_only_a_new_login_registers_a_removed_device(store, user, registration_id, is_accepted):
    assert hello(store, user, registration_id) == is_accepted
    assert ("phone" in device_ids(store)) == is_accepted
    assert store.run(set_push_token=PHONE | {"token": {"provider": "apns", "token": "t"}}) == is_accepted


def test_a_removal_outlasts_the_tokens_and_a_logout_of_the_user(store):
    assert store.run(revoke_sessions=USER)
    store.now_ms += 700 * DAY_MS
    store.apply(command_pb2.Command(expire={"term": TERM, "user_data": True}))
    assert not hello(store, token(store.now_ms))


def test_a_refused_device_replaces_no_other(store):
    fill(store)
    before = device_ids(store)
    assert not hello(store, token(AFTER))
    assert device_ids(store) == before


@pytest.mark.parametrize("was_removed", [False, True])
@pytest.mark.parametrize("login_ms", [0, BEFORE])
def test_a_replaced_device_comes_back(was_removed, login_ms):
    store = Store()
    if was_removed:  # and then admitted again by the back end
        store.now_ms = REMOVED_MS
        assert store.run(remove_device=PHONE)
        store.now_ms = AFTER
        assert store.run(register_device=PHONE)
    registration_id = store.now_ms
    assert store.run(revoke_sessions=PHONE)  # a logged-out device is replaced first
    store.now_ms += 1_000
    fill(store)
    assert hello(store, token(store.now_ms), 0, "seventh")
    assert "phone" not in device_ids(store)
    assert hello(store, token(store.now_ms, login_ms), registration_id)


@pytest.mark.parametrize(
    ("level", "may_return"), [(features.REMOVED_DEVICES - 1, False), (features.LATEST, True)]
)
def test_a_removal_is_not_recorded_below_its_level_or_with_may_return(level, may_return):
    store = Store(level)
    assert store.run(remove_device=PHONE | {"may_return": may_return})
    assert not revocations.find(store.state, "cynthia").removals


def test_an_erased_users_device_does_not_join_the_next_owner_of_the_id():
    store = Store()
    store.now_ms = REMOVED_MS
    assert store.run(erase_user=USER)
    store.now_ms = AFTER
    assert not hello(store, token(AFTER))
    assert hello(store, token(AFTER), 0, device_id="new")
    assert not hello(store, token(AFTER))
    assert hello(store, token(AFTER), 0)


def test_the_record_keeps_the_latest_removals(store):
    for number in range(revocations.DEVICES_MAX + 1):
        store.now_ms += 1
        assert store.run(register_device=PHONE | {"device_id": str(number)})
        assert store.run(remove_device=PHONE | {"device_id": str(number)})
    assert len(revocations.find(store.state, "cynthia").removals) == revocations.DEVICES_MAX
    assert not hello(store, token(BEFORE), 0, device_id="1")


@pytest.mark.parametrize("is_removed", [False, True])
def test_a_logout_revokes_the_logins_of_that_device_only(is_removed):
    store = Store()
    for device_id, login_ms in (("phone", 1_000), ("phone", 2_000), ("phone", 0), ("laptop", 3_000)):
        assert hello(store, token(START_MS, login_ms), 0, device_id)
    assert find_device(find_user(store.state, "cynthia")[0], "phone").login_time.seconds == 2
    assert not is_removed or store.run(remove_device=PHONE)
    revoked = store.apply(command_pb2.Command(user_data={"revoke_sessions": PHONE}))
    assert revoked.result.response.login_unknown is False
    store.now_ms += calendar_time.RETENTION_MS + 1
    store.apply(command_pb2.Command(expire={"term": TERM, "user_data": True}))
    record = revocations.find(store.state, "cynthia")
    assert (record.stolen_logins_ms, record.refresh_time_ms) == ([1_000, 2_000], START_MS)


def test_a_login_stays_revoked_when_later_logouts_push_it_out_of_the_record():
    store = Store()
    for login_ms in range(1_000, 1_000 + revocations.DEVICES_MAX + 1):
        assert hello(store, token(START_MS, login_ms))
        assert store.run(revoke_sessions=PHONE)
    assert len(revocations.find(store.state, "cynthia").stolen_logins_ms) == revocations.DEVICES_MAX
    assert store.cutoff_ms("laptop") == 1_000


@pytest.mark.parametrize("logout", ["revoke_sessions", "remove_device"])
def test_level_8_revokes_no_login_by_default(logout):
    store = Store(features.REVOKED_LOGINS - 1)
    assert hello(store, token(START_MS, 1_000))
    assert store.run(**{logout: PHONE})
    assert not revocations.find(store.state, "cynthia").refresh_time_ms


def test_a_removal_revokes_the_login_that_a_later_connection_has_replaced():
    store, logins_ms = Store(), [START_MS - 2_000, START_MS - 1_000]
    for login_ms in logins_ms:
        assert hello(store, token(START_MS, login_ms))
    assert store.run(remove_device=PHONE)
    assert revocations.find(store.state, "cynthia").stolen_logins_ms == logins_ms

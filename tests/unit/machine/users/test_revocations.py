"""A revocation lasts until its tokens have expired, whatever is deleted or restored."""

from __future__ import annotations

from typing import Any

import pytest

from kvraft.api.limits import DAY_MS, ISSUERS_BYTES_MAX
from kvraft.internal.v1 import command_pb2, row_pb2
from kvraft.machine import features
from kvraft.machine.results import Failed
from kvraft.machine.users import due
from kvraft.machine.users.auth import revocations
from kvraft.machine.users.core import calendar_time, keys
from tests.unit.machine.users.user_store import START_MS, TERM, UserStore

PHONE = {"user_id": "cynthia", "device_id": "phone"}
USER = {"user_id": "cynthia"}


class Store(UserStore):
    def __init__(self, level: int = features.LATEST) -> None:
        super().__init__()
        self.level = level
        self.run(update_issuer={"issuer": {"name": "login"}})
        self.run(register_device=PHONE)
        self.run(register_device={**USER, "device_id": "laptop"})

    def run(self, **user_data: Any) -> bool:
        return not isinstance(self.apply(command_pb2.Command(user_data=user_data)).result, Failed)

    def cutoff_ms(self, device_id: str = "phone") -> int:
        return revocations.cutoff(self.state, "cynthia", device_id)[0]

    def records(self) -> list[tuple[bytes, bytes]]:
        return list(self.state.scan(keys.REVOCATION, keys.RESTORE_TIME))


@pytest.mark.parametrize("revoked_at_level", range(1, features.LATEST + 1))
@pytest.mark.parametrize("revoked", [PHONE, USER])
@pytest.mark.parametrize("deletion", [{"remove_device": PHONE}, {"erase_user": USER}])
def test_revocation_survives_deletion_of_its_user_or_device(
    revoked_at_level: int, revoked: Any, deletion: Any
) -> None:
    store = Store(revoked_at_level)
    assert store.run(revoke_sessions=revoked)
    store.level, store.now_ms = 2, START_MS + 5_000
    assert store.run(**deletion)
    assert store.run(register_device=PHONE)
    assert store.cutoff_ms() == START_MS
    assert store.cutoff_ms("laptop") == (START_MS if revoked is USER else 0)
    assert not any(name in repr(store.records()) for name in PHONE.values())


@pytest.mark.parametrize("level", [2, 4, 5, features.LATEST])
def test_removing_a_device_revokes_its_tokens_only(level: int) -> None:
    store = Store(level)
    assert store.run(remove_device=PHONE)
    assert (store.cutoff_ms(), store.cutoff_ms("laptop")) == (START_MS if level > 2 else 0, 0)


@pytest.mark.parametrize("level", [2, 3])
def test_the_tokens_of_an_erased_user_do_not_work_for_the_next_owner(level: int) -> None:
    store = Store(level)
    assert store.run(erase_user=USER)
    assert store.run(register_device=PHONE)
    assert store.cutoff_ms() == (START_MS if level > 2 else 0)


def test_level_1_writes_no_revocation_records() -> None:
    store = Store(level=1)
    assert not store.run(revoke_sessions={**USER, "device_id": "tablet"})
    assert store.run(revoke_sessions=PHONE)
    assert store.run(erase_user=USER)
    assert not store.records()


def test_unregistered_devices_stay_revoked_in_a_bounded_record() -> None:
    store, numbers = Store(), range(revocations.DEVICES_MAX + 5)
    store.run(erase_user=USER)
    for number in numbers:
        store.now_ms = START_MS + number
        assert store.run(revoke_sessions={**USER, "device_id": str(number)})
    assert all(store.cutoff_ms(str(number)) >= START_MS + number for number in numbers)
    assert len(revocations.find(store.state, "cynthia").devices) == revocations.DEVICES_MAX


def test_a_record_is_swept_after_its_last_token_has_expired() -> None:
    store = Store()
    assert store.run(delete_issuer={"issuer": "login"})  # so no token can be refreshed
    for store.now_ms in (START_MS, START_MS + 5):
        store.run(revoke_sessions=PHONE)
    store.now_ms += calendar_time.RETENTION_MS
    assert not due.exists(store.state, store.now_ms, level=0)
    store.now_ms += 1
    assert due.exists(store.state, store.now_ms, level=0)
    store.apply(command_pb2.Command(expire={"term": TERM, "user_data": True}))
    assert not store.records()


@pytest.mark.parametrize("logout", [{"remove_device": PHONE}, {"revoke_sessions": USER}])
def test_a_record_outlives_refresh_tokens(logout: Any) -> None:
    """The record is all that other cells know of a revocation."""
    store = Store()
    assert store.run(update_role={"role": {"name": "unrelated"}})
    assert store.run(**logout)
    sweep = command_pb2.Command(expire={"term": TERM, "user_data": True})
    store.now_ms += 700 * DAY_MS
    store.apply(sweep)
    assert store.run(revoke_sessions={**USER, "device_id": "tablet"})
    record = revocations.find(store.state, "cynthia")
    assert START_MS in (record.user_time_ms, *(each.time_ms for each in record.devices))
    store.now_ms += 734 * DAY_MS
    store.apply(sweep)
    assert not store.records()


def test_keeping_the_record_of_an_erasure_makes_no_call_authenticate_again() -> None:
    store = Store()
    store.run(erase_user=USER)
    store.now_ms += calendar_time.RETENTION_MS + 1
    store.apply(command_pb2.Command(expire={"term": TERM, "user_data": True}))
    assert store.records()
    assert not due.exists(store.state, store.now_ms, level=0)
    assert not store.machine.touched.revocations


@pytest.mark.parametrize(
    "logout", [{"revoke_sessions": {"user_id": "unknown"}}, {"remove_device": PHONE}, {"erase_user": USER}]
)
def test_a_logout_does_not_read_the_keys_of_issuers(logout: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    store, starts = Store(), []
    scan = type(store.state).scan

    def recording(state: Any, start: bytes, *args: Any, **options: Any) -> Any:
        starts.append(start)
        return scan(state, start, *args, **options)

    monkeypatch.setattr(type(store.state), "scan", recording)
    assert store.run(**logout)
    assert store.records()
    assert keys.ISSUERS[0] not in starts


@pytest.mark.parametrize("level", range(1, features.LATEST + 1))
def test_issuers_are_known_across_an_upgrade_until_the_last_is_deleted(level: int) -> None:
    store = Store(level)
    store.level = features.LATEST
    assert revocations.has_issuers(store.state)
    assert store.run(update_issuer={"issuer": {"name": "other", "shared_users": True}})
    for name, is_one_left in (("login", True), ("other", False)):
        assert store.run(delete_issuer={"issuer": name})
        assert revocations.has_issuers(store.state) is is_one_left


@pytest.mark.parametrize("level", [1, 2])
def test_earlier_levels_write_the_auth_rows_of_their_release(level: int) -> None:
    store = Store(level)
    assert store.run(update_issuer={"issuer": {"name": "large", "jwks": " " * ISSUERS_BYTES_MAX}})
    row = row_pb2.AuthRow.FromString(store.state.get(keys.AUTH))
    assert [field.name for field, _ in row.ListFields()] == ["revision"]

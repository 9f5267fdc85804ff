"""Keys with an owner in the state machine: their isolation, expiry and erasure, and restores."""

from __future__ import annotations

from hashlib import sha256

import pytest

from kvraft.api.reasons import Reason
from kvraft.internal.v1.command_pb2 import Command
from kvraft.machine import keys as machine_keys
from kvraft.machine import kv, work
from kvraft.machine.cells import rejoining
from kvraft.machine.results import Failed
from kvraft.machine.users.auth import revocations
from kvraft.machine.users.core import erasing, keys, owned_keys, timers
from kvraft.machine.users.core.invariants import MISPLACED_INDEX, UNREADABLE_ROW
from kvraft.machine.users.core.owned_keys import OwnerRows
from kvraft.restore import repairs
from tests.unit.machine.test_leases import TERM
from tests.unit.machine.users.message_store import MessageStore
from tests.unit.machine.users.test_check import findings
from tests.unit.machine.users.test_erasure import erase, state_of_others

SECRET = b"a secret session"


def of(owner_id: str, **command: object) -> dict[str, object]:
    return {"of_owner": {"owner_id": owner_id, "command": command}}


class Store(MessageStore):
    def run(self, owner_id: str, **command: object):
        return self.apply(Command(**of(owner_id, **command))).result

    def put(self, owner_id: str, key: bytes, **fields: object):
        return self.run(owner_id, put={"key": key, "value": SECRET, **fields})

    def keys_of(self, owner_id: str) -> list[bytes]:
        return [key for key, _ in kv.scan(OwnerRows(self.machine.reader(self.state), owner_id), b"", b"")]

    def timers(self) -> list[bytes]:
        return [key for key, _ in self.state.scan(*timers.ALL) if b"ann\0" in key]


def test_a_range_covers_only_its_owner() -> None:
    store = Store()
    store.apply(Command(put={"key": b"a"}))
    for owner_id in ("ann", "anna", "ada"):
        store.put(owner_id, b"a")
        store.put(owner_id, b"\xff")
    assert store.run("ann", delete_range={"limit": 10}).deleted == 2
    assert store.keys_of("ann") == []
    assert store.keys_of("anna") == store.keys_of("ada") == [b"a", b"\xff"]
    assert kv.get(store.state, b"a") is not None
    assert findings(store) == []


def test_a_key_expires_without_reaching_the_watch_history() -> None:
    store = Store()
    store.put("ann", b"a", ttl_ms=1_000)
    assert store.machine.changes == []
    store.run("ann", touch={"key": b"a", "ttl_ms": 2_000})
    store.pass_time(1_999)
    assert store.keys_of("ann") == [b"a"]
    store.pass_time(1)
    assert store.machine.changes == []
    assert store.keys_of("ann") == store.timers() == []


def test_a_failed_transaction_leaves_no_key_or_timer() -> None:
    store = Store()
    puts = [{"put": {"key": b"a", "ttl_ms": 5}}, {"put": {"key": b"b", "lease_id": store.grant()}}]
    assert store.run("ann", txn={"success": puts}).reason is Reason.LEASE_NOT_FOUND
    assert store.keys_of("ann") == store.timers() == []


def test_only_commands_for_keys_can_have_an_owner() -> None:
    assert Store().run("ann", compact_revision=1) == Failed(Reason.INVALID_ARGUMENT)


@pytest.mark.parametrize("is_user", [True, False])
def test_an_erasure_ends_the_sessions_of_its_user(is_user: bool) -> None:
    store = Store()
    store.put("anna", b"session", ttl_ms=60_000)
    before = state_of_others(store)
    if is_user:
        store.register("ann", "phone")
    store.put("ann", b"session", ttl_ms=60_000)
    assert erase(store, "ann").existed
    assert store.run("ann", touch={"key": b"session", "ttl_ms": 1}).record is None
    assert state_of_others(store) == before


def test_an_owner_whose_keys_have_expired_is_still_erased_from_the_files() -> None:
    store = Store()
    assert not erase(store, "ann").erasure_id
    store.put("ann", b"session", ttl_ms=1_000)
    store.pass_time(1_000)
    erased = erase(store, "ann")
    assert not erased.existed
    assert erased.erasure_id == store.machine.touched.erased == store.machine.revision
    assert revocations.find(store.state, "ann").erase_time_ms


def test_many_keys_are_hidden_at_once_and_deleted_in_steps(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(work, "BACKGROUND_WORK_MAX", 200)
    store = Store()
    store.machine.work_max = 200
    store.put("anna", b"kept")
    for number in range(200):
        store.put("ann", b"%03d" % number, ttl_ms=1 + number * 1_000)
    erase(store, "ann")
    assert owned_keys.exist(store.state, "ann")
    while any(erasing.users(store.state)):
        assert store.keys_of("ann") == []
        assert store.put("ann", b"new").reason is Reason.ERASURE_IN_PROGRESS
        assert findings(store) == []
        store.pass_time(20_000)
    assert not owned_keys.exist(store.state, "ann")
    assert store.timers() == []
    assert store.keys_of("anna") == [b"kept"]


@pytest.mark.parametrize("is_list", [True, False])
@pytest.mark.parametrize("is_keyed", [True, False])
def test_an_erasure_removes_the_stored_responses(is_list: bool, is_keyed: bool) -> None:
    store = Store()
    store.put("ann", b"session")
    client_id = store.apply(Command(register_client={})).result.client_id
    request_id = {"idempotency_key": bytes(16)} if is_keyed else {"client_id": client_id, "sequence": 1}
    touch = of("ann", touch={"key": b"session", "ttl_ms": 60_000})
    store.apply(Command(**({"list": {"commands": [touch]}} if is_list else touch), **request_id))
    assert any(SECRET in row for _, row in store.state.scan(*machine_keys.ANSWERS))
    erasure_id = erase(store, "ann").erasure_id
    store.apply(Command(expire={"term": TERM, "answers_before": erasure_id}))
    assert not any(SECRET in row for row in store.state.rows.values())


def test_the_check_finds_a_missing_timer_and_a_damaged_row() -> None:
    store = Store()
    store.put("ann", b"a", ttl_ms=60_000)
    del store.state.rows[store.timers()[0]]
    store.state.rows[keys.keys_prefix("ann") + b"b"] = b"short"
    assert [(each.law, each.subject) for each in findings(store)] == [
        (MISPLACED_INDEX, "keys of ann"),
        (UNREADABLE_ROW, "keys of ann"),
    ]


def test_a_restore_keeps_the_keys_and_finds_the_owners_to_erase_again() -> None:
    store = Store()
    store.put("ann", b"old", ttl_ms=60_000)
    backup = dict(store.state.rows)
    erase(store, "ann")
    record = revocations.find(store.state, "ann")
    erasures = [(record.erase_time_ms, record.erase_revision, sha256(b"ann").digest())]
    store.put("ann", b"new")
    assert repairs.users_in(store.state, erasures) == {}
    assert not rejoining.is_erased(store.state, "ann")

    store.restore(backup)
    assert store.keys_of("ann") == [b"old"]
    assert repairs.users_in(store.state, erasures) == {"ann": record.erase_time_ms}
    store.state.rows[keys.REVOCATION + revocations.digest("ann")] = record.SerializeToString()
    assert rejoining.is_erased(store.state, "ann")

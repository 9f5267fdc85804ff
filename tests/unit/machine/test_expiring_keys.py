"""Keys with a deadline, Touch and counters in the state machine."""

from __future__ import annotations

import pytest

from kvraft.api.reasons import Reason
from kvraft.internal.v1.command_pb2 import CommandBatch
from kvraft.machine import keys, kv, restored_state
from kvraft.machine.records import KvRecord
from kvraft.machine.results import (
    BatchWriteResult,
    CompareAndSetResult,
    DeleteRangeResult,
    DeleteResult,
    Failed,
    IncrementResult,
    PutResult,
    TouchResult,
)
from kvraft.machine.users.check import StateCheck
from kvraft.machine.users.core import timers
from tests.unit.machine.test_leases import START_MS, TERM, Command
from tests.unit.machine.test_leases import Store as LeaseStore

INT64_MAX = 2**63 - 1


class Store(LeaseStore):
    def run(self, **command):
        group = {"commands": [Command(**command).SerializeToString()]}
        self.events = []
        batch = CommandBatch(version=1, time_ms=self.now_ms, groups=[group])
        for applied in self.machine.apply(batch.SerializeToString(), TERM):
            self.events += [
                (key[1:], row is not None) for _, each in self.machine.changes for key, row, _ in each
            ]
            if applied is not None:
                (answer,) = applied.answers
        return answer.result

    def record(self, key):
        return kv.get(self.state, key, self.now_ms)

    def deadlines(self):
        parts = (timers.parts(timer) for timer, _ in self.state.scan(*timers.ALL))
        return [(row_key[1:], due_ms - keys.BACKGROUND) for due_ms, _, row_key in parts]

    def sweep(self):
        self.run(expire={"term": TERM, "user_data": True})


@pytest.fixture
def store():
    return Store()


WRITES = {
    "put": lambda **fields: {"put": {"key": b"k", "value": b"v", **fields}},
    "txn": lambda **fields: {"txn": {"success": [{"put": {"key": b"k", "value": b"v", **fields}}]}},
    "compare_and_set": lambda **fields: {
        "compare_and_set": {"key": b"k", "value": b"v", "expected_revision": 1, **fields}
    },
    "batch_write": lambda ttl_ms=0, keep_expiry=False: {
        "batch_write": {
            "keys": [b"k"],
            "values": [b"v"],
            "ttls_ms": [ttl_ms],
            "keep_expiry": [0] * keep_expiry,
        }
    },
}


@pytest.mark.parametrize("write", WRITES.values(), ids=WRITES)
@pytest.mark.parametrize(
    ("fields", "expire_ms"),
    [({}, 0), ({"ttl_ms": 5_000}, START_MS + 5_500), ({"keep_expiry": True}, START_MS + 1_000)],
)
def test_every_kind_of_put_removes_replaces_or_keeps_a_deadline(store, write, fields, expire_ms):
    store.run(put={"key": b"k", "value": b"old", "ttl_ms": 1_000})
    store.now_ms += 500
    store.run(**write(**fields))
    assert store.record(b"k") == KvRecord(b"v", 1, 2, 2, 0, expire_ms)
    assert store.deadlines() == ([(b"k", expire_ms)] if expire_ms else [])


@pytest.mark.parametrize("kind", ["put", "txn", "batch_write"])
def test_keeping_the_expiry_of_an_expired_key_does_not_make_it_permanent(store, kind):
    store.run(put={"key": b"k", "ttl_ms": 1_000})
    store.now_ms += 1_000
    assert store.run(**WRITES[kind](keep_expiry=True)) == Failed(Reason.KEY_NOT_FOUND)
    assert store.record(b"k") is None


def test_keep_expiry_keeps_a_lease(store):
    lease_id = store.grant()
    store.put(b"k", lease_id)
    store.run(**WRITES["put"](keep_expiry=True))
    store.run(revoke_lease={"lease_id": lease_id})
    assert store.keys() == []


def test_commands_miss_a_key_from_its_deadline_on(store):
    store.run(put={"key": b"k", "value": b"v", "ttl_ms": 1_000})
    store.put(b"m")
    read = {
        "compares": [{"start": b"k", "relation": 1, "exists": True}],
        "failure": [{"get": {"key": b"k"}}, {"range": {"limit": 1}}],
    }
    store.now_ms += 999
    assert store.run(txn=read).succeeded
    store.now_ms += 1
    found, listed = store.run(txn=read).results
    assert found.record is None
    assert ([key for key, _ in listed.rows], listed.count) == ([b"m"], 1)
    assert store.run(
        txn={"compares": [{"is_range": True, "relation": 2, "value": b"v", "end": b"l"}]}
    ).succeeded
    assert store.run(touch={"key": b"k", "ttl_ms": 1}) == TouchResult(None)
    assert store.run(delete={"key": b"k"}) == DeleteResult(False, None)
    assert store.run(**WRITES["compare_and_set"]()) == CompareAndSetResult(False, None)
    assert store.run(delete_range={"limit": 1}) == DeleteRangeResult(1, False)
    assert (store.keys(), store.deadlines()) == ([], [])


def test_watches_see_the_expiry_of_a_key_that_is_overwritten_before_its_timer(store):
    store.run(put={"key": b"k", "value": b"old", "ttl_ms": 1_000})
    store.now_ms += 1_000
    assert store.run(put={"key": b"k", "value": b"new", "return_previous": True}) == PutResult(None)
    assert store.events == [(b"k", False), (b"k", True)]
    store.sweep()
    assert store.record(b"k") == KvRecord(b"new", 2, 2, 1)


def test_timers_delete_each_key_at_its_own_deadline_in_bounded_steps(store):
    for batch in range(3):
        names = [b"%d-%d" % (batch, number) for number in range(1_000)]
        store.run(batch_write={"keys": names, "values": names, "ttls_ms": [1_000] * 1_000})
    store.run(touch={"key": b"1-1", "ttl_ms": 1_001})
    store.now_ms += 1_000
    deleted = []
    while timers.has_due(store.state, store.now_ms):
        store.sweep()
        assert 100 < len(store.events) <= 1_000
        deleted += store.events
    assert len(set(deleted)) == 2_999
    assert (store.keys(), store.deadlines()) == ([b"1-1"], [(b"1-1", START_MS + 1_001)])
    check = StateCheck(store.state)
    while check.step(100):
        pass
    assert not check.findings


def test_a_failed_batch_restores_the_deadlines(store):
    store.run(put={"key": b"a", "ttl_ms": 10})
    store.run(put={"key": b"b", "ttl_ms": 1_000})
    store.now_ms += 10
    before = store.deadlines()
    batch = {"keys": [b"a", b"b", b"c", b"d"], "values": [b""] * 4, "ttls_ms": [5, 0, 7, 0]}
    assert store.run(batch_write={**batch, "keep_expiry": [3]}) == Failed(Reason.KEY_NOT_FOUND)
    assert (store.deadlines(), store.keys()) == (before, [b"a", b"b"])
    assert store.run(batch_write=batch) == BatchWriteResult((False, True, False, False))


def test_touch_changes_only_the_deadline(store):
    store.run(put={"key": b"k", "value": b"v"})
    touched = store.run(touch={"key": b"k", "ttl_ms": 70})
    assert touched == TouchResult(KvRecord(b"v", 1, 1, 1, 0, START_MS + 70))
    assert (store.events, store.machine.revision) == ([], 2)
    assert store.deadlines() == [(b"k", START_MS + 70)]


def test_touch_does_not_take_a_key_from_its_lease(store):
    lease_id = store.grant()
    store.put(b"lock", lease_id)
    assert store.run(touch={"key": b"lock", "ttl_ms": 70}) == Failed(Reason.KEY_HAS_LEASE, lease_id)


def test_a_counter_has_a_fixed_window(store):
    increment = {"key": b"n", "delta": 2, "ttl_ms": 1_000}
    assert store.run(increment=increment) == IncrementResult(2, START_MS + 1_000)
    store.now_ms += 999
    assert store.run(increment=increment) == IncrementResult(4, START_MS + 1_000)
    assert store.record(b"n").value == b"4"
    store.now_ms += 1
    assert store.run(increment=increment) == IncrementResult(2, START_MS + 2_000)


@pytest.mark.parametrize(
    "value", [b"", b"x", b"1\n", b" 1", b"+1", b"01", b"-0", b"1_0", b"1.0", b"%d" % 2**63, b"9" * 5_000]
)
def test_only_a_decimal_number_is_a_counter(store, value):
    store.run(put={"key": b"n", "value": value})
    assert store.run(increment={"key": b"n", "delta": -1}) == Failed(Reason.NOT_A_COUNTER)
    assert store.record(b"n").value == value


@pytest.mark.parametrize(("limit", "delta"), [(INT64_MAX, 1), (-INT64_MAX - 1, -1)])
def test_a_counter_does_not_overflow(store, limit, delta):
    assert store.run(increment={"key": b"n", "delta": limit}).value == limit
    assert store.run(increment={"key": b"n", "delta": delta}) == Failed(Reason.COUNTER_OVERFLOW)
    assert store.run(increment={"key": b"n", "delta": -delta}).value == limit - delta


@pytest.mark.parametrize("kind", ["increment", "touch"])
def test_a_retry_gets_the_first_result(store, kind):
    store.run(put={"key": b"n", "value": b"-5", "ttl_ms": 5_000})
    fields = {"key": b"n", "ttl_ms": 1_000} | ({"delta": 1} if kind == "increment" else {})
    command = {kind: fields, "idempotency_key": bytes(range(16))}
    first = store.run(**command)
    stored = store.record(b"n")
    store.now_ms += 100
    assert store.run(**command) == first
    assert store.record(b"n") == stored


def test_a_restore_keeps_each_deadline(store):
    store.run(put={"key": b"k", "ttl_ms": 1_000})
    restored_state.begin_anew(store.state, 1_000, START_MS + 500)
    assert store.record(b"k").expire_ms == START_MS + 1_000
    assert store.deadlines() == [(b"k", START_MS + 1_000)]

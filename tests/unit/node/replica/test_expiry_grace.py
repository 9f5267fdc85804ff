"""After an outage, cell 0 lets the holders of session leases renew them."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from kvraft.internal.v1.command_pb2 import Command, CommandBatch
from kvraft.machine.machine import BATCH_VERSION, Machine
from kvraft.node.replica.expiry import CHECK_INTERVAL_MS, GRACE_MS, STALL_MS, Expiry
from tests.unit.machine.plain_state import PlainState

WITH_KEY, WITHOUT_KEY = 1, 2
TTL_MS = 10_000


class Leader:
    """Records the leases whose expiry is proposed, and applies nothing further."""

    knows_all_committed = True

    def __init__(self, *, is_sharded: bool) -> None:
        self.state = PlainState()
        self.state.applied = SimpleNamespace(term=1)
        self.machine = Machine(self.state)
        commands = [Command(cell={"join": {"secret": b"secret"}})] if is_sharded else []
        commands += [Command(grant_lease={"lease_id": each, "ttl_ms": TTL_MS}) for each in (1, 2)]
        commands.append(Command(put={"key": b"lock", "lease_id": WITH_KEY}))
        groups = [{"commands": [each.SerializeToString() for each in commands]}]
        batch = CommandBatch(version=BATCH_VERSION, time_ms=1, groups=groups)
        list(self.machine.apply(batch.SerializeToString(), 1))
        self._expiry = Expiry(0)
        self._proposed = []

    def submit(self, command, *, on_answer, **_) -> None:
        self._proposed += Command.FromString(command).expire.lease_ids
        on_answer(None)

    def expired_between(self, start_ms: int, end_ms: int, slack_ms: int = 0) -> set[int]:
        self._proposed = []
        for now_ms in range(start_ms, end_ms, CHECK_INTERVAL_MS):
            self._expiry.tick(self, now_ms, now_ms, leaps=False, slack_ms=slack_ms)
        return set(self._proposed)


@pytest.mark.parametrize("outage", ["election", "stall"])
def test_a_lease_without_keys_has_a_grace_period_after_an_outage(outage: str) -> None:
    leader, end_ms = Leader(is_sharded=True), TTL_MS + 2 * STALL_MS
    assert not leader.expired_between(0, TTL_MS)
    if outage == "election":
        leader.knows_all_committed = False
        assert not leader.expired_between(TTL_MS, end_ms)
        leader.knows_all_committed = True
    assert leader.expired_between(end_ms, end_ms + GRACE_MS) == {WITH_KEY}
    assert WITHOUT_KEY in leader.expired_between(end_ms + GRACE_MS, end_ms + GRACE_MS + 1)


def test_slow_disks_extend_the_grace_period() -> None:
    leader, end_ms = Leader(is_sharded=True), 2 * TTL_MS + GRACE_MS + 3_000
    assert leader.expired_between(2 * TTL_MS, end_ms, slack_ms=3_000) == {WITH_KEY}
    assert WITHOUT_KEY in leader.expired_between(end_ms, end_ms + 1, slack_ms=3_000)


def test_there_is_no_grace_period_without_an_outage() -> None:
    assert Leader(is_sharded=True).expired_between(0, TTL_MS + 2 * CHECK_INTERVAL_MS) == {
        WITH_KEY,
        WITHOUT_KEY,
    }


def test_an_unsharded_cluster_has_no_grace_period() -> None:
    assert Leader(is_sharded=False).expired_between(2 * TTL_MS, 2 * TTL_MS + 1) == {WITH_KEY, WITHOUT_KEY}

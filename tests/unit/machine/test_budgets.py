"""The budget of a key-value command counts the values that it deletes or replaces."""

from __future__ import annotations

from itertools import pairwise

import pytest

from kvraft.api.reasons import Reason
from kvraft.internal.v1.command_pb2 import Command, CommandBatch
from kvraft.machine import features, leases
from kvraft.machine.machine import Machine
from kvraft.machine.results import Failed
from kvraft.storage.interfaces import NOT_KEPT
from kvraft.v1.kv_pb2 import Compare
from tests.unit.machine.plain_state import PlainState
from tests.unit.machine.test_work import entry

MIB = 1 << 20
KEYS = [b"%03d" % number for number in range(120)]
LEASE, OLD_LEVEL = 7, features.BUDGETS - 1
DELETIONS = {
    "batch": Command(batch_write={"keys": KEYS[:30], "values": [b""] * 30, "deletes": range(30)}),
    "replacing batch": Command(batch_write={"keys": KEYS[:30], "values": [b""] * 30}),
    "range": Command(delete_range={"limit": 30}),
    "transaction": Command(txn={"success": [{"delete": {"key": key}} for key in KEYS[:30]]}),
    "range in a transaction": Command(txn={"success": [{"delete_range": {"limit": 30}}]}),
}


@pytest.fixture(scope="module")
def large_rows() -> dict[bytes, bytes]:
    state = PlainState()
    machine = Machine(state)
    list(machine.apply(entry(Command(grant_lease={"lease_id": LEASE, "ttl_ms": 1})), 1))
    for key in KEYS:
        list(machine.apply(entry(Command(put={"key": key, "value": bytes(MIB), "lease_id": LEASE})), 1))
    return dict(state.rows)


class Large:
    """120 keys of 1 MiB on one lease."""

    def __init__(self, rows: dict[bytes, bytes]) -> None:
        self.state = PlainState()
        self.state.rows.update(rows)
        self.machine = Machine(self.state)

    def apply(self, *commands: Command, level: int = features.LATEST) -> list:
        groups = list(self.machine.apply(entry(*commands), 1, level))
        return [answer.result for group in groups if group for answer in group.answers]

    @property
    def size_mib(self) -> int:
        return sum(map(len, self.state.rows.values())) // MIB

    @property
    def held_mib(self) -> int:
        """What the node must keep for the watches."""
        return sum(len(each[2] or b"") for _, changes in self.machine.changes for each in changes) // MIB


@pytest.fixture
def large(large_rows: dict[bytes, bytes]) -> Large:
    return Large(large_rows)


def test_a_lease_with_large_values_ends_in_steps(large: Large) -> None:
    (revoked,) = large.apply(Command(revoke_lease={"lease_id": LEASE}))
    assert revoked.deleted == large.held_mib == 32
    assert leases.get(large.state, LEASE) is None
    step = Command(expire={"term": 1, "lease_ids": [LEASE]})
    for commands, left_mib in ((1, 84), (20, 52), (20, 20), (20, 0)):
        large.apply(*[step] * commands)
        assert large.size_mib == left_mib
    assert leases.find(large.state, LEASE) is None


def test_an_entry_ends_no_further_lease_after_32_mib() -> None:
    """It writes its own rows, so that its log is a candidate for the golden data."""
    large, lease_ids = Large({}), (LEASE, LEASE + 1)
    for lease_id, keys in zip(lease_ids, (KEYS[:32], KEYS[32:33]), strict=True):
        large.apply(Command(grant_lease={"lease_id": lease_id, "ttl_ms": 1}))
        for key in keys:
            large.apply(Command(put={"key": key, "value": bytes(MIB), "lease_id": lease_id}))
    later = CommandBatch.FromString(
        entry(*(Command(expire={"term": 1, "lease_ids": [n]}) for n in lease_ids))
    )
    later.time_ms += 1_000
    for left_mib in (1, 0):
        list(large.machine.apply(later.SerializeToString(), 1))
        assert large.size_mib == left_mib


def test_an_old_entry_ends_the_whole_lease_in_bounded_memory(large: Large) -> None:
    (revoked,) = large.apply(Command(revoke_lease={"lease_id": LEASE}), level=OLD_LEVEL)
    ((_, changes),) = large.machine.changes
    assert (revoked.deleted, len(changes), large.size_mib) == (120, 120, 0)
    assert large.held_mib <= 96
    assert changes[-1][2] == NOT_KEPT


def test_an_entry_of_many_commands_holds_bounded_memory(large: Large) -> None:
    results = large.apply(*(Command(delete={"key": key}) for key in KEYS))
    assert all(each.deleted for each in results)
    assert large.held_mib <= 96


def test_a_list_stops_after_large_values(large: Large) -> None:
    (result,) = large.apply(Command(list={"commands": [Command(put={"key": key}) for key in KEYS]}))
    skipped = [each for each in result.answers if isinstance(each.result, Failed)]
    assert {each.result.reason for each in skipped} == {Reason.TOO_MUCH_WORK}
    assert large.size_mib == len(skipped) == 120 - 32


@pytest.mark.parametrize("deletes", [[], range(120)])
def test_a_batch_beyond_the_budget_changes_nothing(large: Large, deletes: list[int]) -> None:
    batch = Command(batch_write={"keys": KEYS, "values": [b""] * 120, "deletes": deletes})
    before = {key: row for key, row in large.state.rows.items() if key[0]}
    assert large.apply(batch)[0].reason is Reason.RANGE_TOO_LARGE
    assert {key: row for key, row in large.state.rows.items() if key[0]} == before
    assert large.apply(batch, level=OLD_LEVEL)[0].existed == (True,) * 120


def test_a_transaction_and_a_range_remove_at_most_32_mib(large: Large) -> None:
    puts = Command(txn={"success": [{"put": {"key": key}} for key in KEYS[:40]]})
    deletion = Command(txn={"success": [{"delete_range": {"limit": 40}}]})
    assert {each.reason for each in large.apply(puts, deletion)} == {Reason.RANGE_TOO_LARGE}
    (result,) = large.apply(Command(delete_range={"limit": 40}))
    assert (result.deleted, result.more, large.size_mib) == (32, True, 88)
    assert large.apply(deletion, level=OLD_LEVEL)[0].succeeded
    assert large.size_mib == 48


@pytest.mark.parametrize("reverse", [False, True])
def test_a_transaction_reads_large_values_in_steps(large: Large, reverse: bool) -> None:
    compare = {"is_range": True, "end": KEYS[30], "relation": Compare.RELATION_GREATER, "version": 0}
    read = {"range": {"end": KEYS[30], "limit": 100, "keys_only": True, "reverse": reverse}}
    machine, pauses, answers = large.machine, 0, []
    machine.allowance = 1_000
    for group in machine.apply(entry(Command(txn={"compares": [compare], "success": [read]})), 1):
        if group is None:
            machine.allowance, pauses = 1_000, pauses + 1
        else:
            answers += group.answers
    assert [key for key, _ in answers[0].result.results[0].rows] == sorted(KEYS[:30], reverse=reverse)
    assert pauses >= 12


@pytest.mark.parametrize("name", DELETIONS)
def test_a_command_over_large_values_pauses_and_stays_atomic(large: Large, name: str) -> None:
    machine, revision, sizes = large.machine, large.machine.revision, []
    machine.allowance = 3_000
    for group in machine.apply(entry(DELETIONS[name]), 1):
        if group is None:
            sizes.append(large.size_mib)
            machine.allowance = 3_000
    assert sizes[0] == 120, "the read snapshot precedes every change"
    assert max(before - after for before, after in pairwise(sizes)) <= 24
    assert (large.size_mib, machine.revision) == (90, revision + 1)

"""Scans of the indexes while a cell has rows of shards that it does not serve."""

from __future__ import annotations

import random
from collections.abc import Callable, Iterator
from itertools import count, islice

import pytest

from kvraft.api.shards import SLOTS_PER_SHARD, shard_of
from kvraft.machine import gaps, shards
from kvraft.machine.keys import timer_key
from kvraft.machine.machine import Machine
from kvraft.machine.users.accounts import sessions
from kvraft.machine.users.core import keys, outbox, timers
from kvraft.machine.users.queues import due_index, push_feed
from kvraft.storage.interfaces import StateReader
from tests.unit.machine.plain_state import PlainState

NOW_MS = 1_000_000
ROWS = 500
USER = next(name for number in count() if shard_of(name := f"user{number}") == 0)


class CountingState(PlainState):
    """Counts the rows that its scans yield."""

    scanned = 0

    def scan(
        self, start: bytes, end: bytes | None, *, reverse: bool = False
    ) -> Iterator[tuple[bytes, bytes]]:
        for row in super().scan(start, end, reverse=reverse):
            self.scanned += 1
            yield row


def state_with(status: int, index_key: Callable[[int], bytes]) -> CountingState:
    """Returns a state in which the first 16 shards have this status and many index entries."""
    state = CountingState()
    state.rows[shards.TABLE] = bytes([status] * 16 + [shards.OWNED] * (shards.FEED + 1 - 16))
    state.rows.update((index_key(number), b"") for number in range(ROWS))
    return state


POLLS: dict[str, tuple[Callable[[int], bytes], Callable[[StateReader], object]]] = {
    "timers": (
        lambda number: timer_key(number, b"p", keys.user_key(USER)),
        lambda state: timers.has_due(state, NOW_MS),
    ),
    "due index": (
        lambda number: keys.due_slot_key(number, number % SLOTS_PER_SHARD),
        lambda state: list(due_index.until(state, NOW_MS)),
    ),
    "push feed": (
        lambda number: push_feed.ready_key(number, USER, "phone"),
        lambda state: list(push_feed.ready(state)),
    ),
    "outbox": (
        lambda number: shards.CHANNELS + number.to_bytes(2) + bytes(2),
        lambda state: list(outbox.waiting(state)),
    ),
    "leases": (
        lambda number: keys.BY_LEASE.slot_key(7, number),
        lambda state: list(sessions.of_lease(state, 7)),
    ),
}


@pytest.mark.parametrize("status", [shards.INCOMING, shards.FROZEN, shards.CLEANING])
@pytest.mark.parametrize("index", POLLS)
def test_a_poll_does_not_read_the_entries_of_unserved_shards_again(index: str, status: int) -> None:
    index_key, poll = POLLS[index]
    state = state_with(status, index_key)
    machine = Machine(state)
    for _ in range(20):
        assert not poll(machine.reader(state))
    assert state.scanned <= ROWS + 20


def test_future_timers_are_not_read() -> None:
    state = state_with(
        shards.INCOMING, lambda number: timer_key(NOW_MS + 1 + number, b"p", keys.user_key(USER))
    )
    assert not timers.has_due(state, NOW_MS)
    assert state.scanned == 0


@pytest.mark.parametrize("seed", range(10))
def test_gaps_never_change_the_result_of_a_scan(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(gaps, "GAP_ROWS_MIN", 1 + seed % 3)
    chance, plain = random.Random(seed), PlainState()

    def is_wanted(key: bytes) -> bool:
        return sum(key) % 5 == 0 or len(key) == 3

    def any_key() -> bytes:
        return bytes([chance.randrange(40)]) + chance.choice((b"", b"", b"\0", b"\1", b"\0\0"))

    state = gaps.WithGaps(plain, is_wanted)
    for _ in range(2_000):
        key = any_key()
        if (previous := state.get(key)) is not None and chance.random() < (0.9 if is_wanted(key) else 0.1):
            state.delete(key, previous)
        elif not is_wanted(key) or chance.random() < 0.2:
            state.put(key, b"row", previous)
        start, end = sorted((any_key(), any_key()))
        bounds, limit = (start, chance.choice((end, None))), chance.choice((1, 3, None))
        expected = (row for row in plain.scan(*bounds) if is_wanted(row[0]))
        assert list(islice(state.scan_wanted(*bounds), limit)) == list(islice(expected, limit))

"""Divides the leases that end together among the commands of one log entry.

A command ends only 100 leases or sessions, and each entry waits for a commit. An entry therefore has several
commands, but no more than other writes can wait for: about 50 ms.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from itertools import islice

from kvraft.machine import leases
from kvraft.machine.lease_commands import SESSIONS_AT_ONCE_MAX
from kvraft.machine.users.accounts import sessions
from kvraft.machine.users.core import keys
from kvraft.storage.interfaces import StateReader

CANDIDATES_MAX = 100
"""The most leases or clients in one command."""
ENTRY_COST_MAX, SESSION_COST = 3_000, 6
"""A lease and a key each cost 1."""
SESSION_COMMANDS_MAX = ENTRY_COST_MAX // (SESSION_COST * SESSIONS_AT_ONCE_MAX)


def following(state: StateReader, first: Sequence[int], others: Iterator[int]) -> Iterator[list[int]]:
    """Yields the clients' leases for each command that fits into an entry after the one that ends `first`."""
    if len(first) < CANDIDATES_MAX:
        return
    left = _left_after(state, first, ENTRY_COST_MAX)
    while left > 0 and (batch := list(islice(others, CANDIDATES_MAX))):
        left = _left_after(state, batch, left)
        if left >= 0:
            yield batch


def _left_after(state: StateReader, lease_ids: Sequence[int], left: int) -> int:
    """Subtracts the cost of ending leases from a budget. It stops reading once the result is negative."""
    for lease_id in lease_ids:
        for cost in _costs(state, lease_id):
            left -= cost
            if left < 0:
                return left
    return left


def _costs(state: StateReader, lease_id: int) -> Iterator[int]:
    yield 1
    for _ in leases.attached(state, lease_id):
        yield 1
    for _ in sessions.indexed(state, keys.BY_LEASE, lease_id):
        yield SESSION_COST


def by_sessions(state: StateReader, index: keys.SessionIndex, lease_ids: Iterable[int]) -> list[list[int]]:
    """Returns the leases of the first sessions, in a list for each command. A lease with many sessions is in
    several lists, and one without sessions in none."""
    holders = (lease_id for lease_id in lease_ids for _ in sessions.indexed(state, index, lease_id))
    batches: list[list[int]] = []
    while len(batches) < SESSION_COMMANDS_MAX and (batch := list(islice(holders, SESSIONS_AT_ONCE_MAX))):
        batches.append(list(dict.fromkeys(batch)))
    return batches

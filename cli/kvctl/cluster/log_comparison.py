"""Comparing the logs and states of all nodes: portion by portion, up to the entry that differs."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field

from kvctl import library
from kvctl.failure import unavailable_error

PORTION = 10_000
"""Entries that are hashed in a call, unless they are many bytes."""
TRIES_MAX = 50
TRY_AGAIN_S = 0.1
"""A node that has applied an entry may have it on its disk a moment later."""


@dataclass(frozen=True, slots=True)
class Difference:
    """Nodes that hold something else than the others."""

    what: str
    """log or state."""
    index: int
    """The index of the first entry that differs, or after which the states differ."""
    odd: tuple[int, ...]
    """The members that differ from a majority; all of them, if there is none."""
    has_majority: bool


@dataclass(slots=True)
class Comparison:
    """The result of comparing the nodes."""

    first_index: int
    compared_until: int = 0
    digests: dict[int, int] = field(default_factory=dict)
    """Each member's state digest after the last compared entry, if it still has that digest."""
    difference: Difference | None = None


async def compare(
    client: library.Client, endpoints: Collection[str], first: int, last: int, tell: Callable[[int], None]
) -> Comparison:
    """Compares the entries first..last of the members at these endpoints, all of which have applied them.
    Raises KvraftError, Failure."""
    found = Comparison(first)
    while first <= last:
        hashes = await _hash_common_range(client, endpoints, first, min(last, first + PORTION - 1))
        first, until = hashes[0].first_index, hashes[0].last_index
        odd = _odd({each.header.member_id: each.log_hash for each in hashes})
        if odd is not None:
            found.difference = await _narrow(client, endpoints, first, until)
            return found
        found.digests = {
            each.header.member_id: each.state_digest for each in hashes if each.state_digest is not None
        }
        found.compared_until = until
        tell(until)
        first = until + 1
    odd = _odd(found.digests)
    if odd is not None:
        found.difference = Difference("state", last, *odd)
    return found


async def _narrow(client: library.Client, endpoints: Collection[str], first: int, last: int) -> Difference:
    """Finds the first entry that differs, which is among these."""
    while True:
        hashes = await _hash_common_range(client, endpoints, first, (first + last) // 2)
        first, until = hashes[0].first_index, hashes[0].last_index
        odd = _odd({each.header.member_id: each.log_hash for each in hashes})
        if odd is None:
            first = until + 1
        elif first == until:
            return Difference("log", first, *odd)
        else:
            last = until


async def _hash_common_range(
    client: library.Client, endpoints: Collection[str], first: int, last: int
) -> Sequence[library.LogHash]:
    """Returns the hashes of the same entries of every node: from a later one on, if a log has been cut."""
    for _ in range(TRIES_MAX):
        hashes = await asyncio.gather(
            *(client.cluster.hash_log(endpoint, first, last) for endpoint in endpoints)
        )
        first = max(each.first_index for each in hashes)
        until = min(each.last_index for each in hashes)
        if {(each.first_index, each.last_index) for each in hashes} == {(first, until)} and until >= first:
            return hashes
        if until >= first:
            last = until
        else:
            last = max(last, first)
            await asyncio.sleep(TRY_AGAIN_S)
    raise unavailable_error(
        "the nodes did not reach a common log range: one is lagging or compacts its log too "
        "quickly; try again"
    )


def _odd(values: Mapping[int, int]) -> tuple[tuple[int, ...], bool] | None:
    """Returns the members that differ from a majority, and whether there is one; None: all are equal."""
    if len(set(values.values())) <= 1:
        return None
    (value, count), *_ = Counter(values.values()).most_common()
    if 2 * count <= len(values):
        return tuple(sorted(values)), False
    return tuple(sorted(member for member, each in values.items() if each != value)), True

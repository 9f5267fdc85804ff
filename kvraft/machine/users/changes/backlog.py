"""The backlog of a subscription in one cell, for listings and metrics."""

from __future__ import annotations

from collections.abc import Iterable
from heapq import nsmallest
from operator import itemgetter
from typing import NamedTuple

from kvraft.machine.keys import prefix_end
from kvraft.machine.users.changes import change_rows
from kvraft.storage.interfaces import StateReader


class Backlog(NamedTuple):
    """Unacknowledged events."""

    events: int
    size_bytes: int
    dropped: int
    oldest_ms: int | None
    """The time of the oldest event or gap."""

    def lag_ms(self, clock_ms: int) -> int:
        """Returns its age, or 0 if there is none."""
        return 0 if self.oldest_ms is None else max(0, clock_ms - self.oldest_ms)


def ranges(subscription_id: int) -> list[tuple[bytes, bytes]]:
    """Returns the ranges whose rows describe a backlog."""
    totals = change_rows.totals_key(subscription_id)
    pending = (change_rows.pending_range(subscription_id, is_leased=each) for each in (False, True))
    return [(totals, prefix_end(totals)), *pending]


def first_rows(state: StateReader, subscription_id: int) -> list[tuple[bytes, bytes]]:
    """Returns the oldest row of each of the `ranges`."""
    scans = (state.scan(*each) for each in ranges(subscription_id))
    return [row for rows in scans for row in nsmallest(1, rows, key=itemgetter(1))]


def of(rows: Iterable[tuple[bytes, bytes]]) -> Backlog:
    """Returns the backlog of one or more cells, given at least their `first_rows`."""
    totals, times = [], []
    for row_key, row in rows:
        if row_key.startswith(change_rows.TOTALS[0]):
            totals.append(change_rows.decode_totals(row))
        else:
            times.append(int.from_bytes(row))
    return Backlog(
        sum(each.events for each in totals),
        sum(each.size_bytes for each in totals),
        sum(each.dropped for each in totals),
        min(times, default=None),
    )

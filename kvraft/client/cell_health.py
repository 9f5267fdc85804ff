"""Judges the cells of a cluster by their statuses, for kvctl and the console."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import UTC, datetime
from operator import attrgetter

from kvraft.client.alarms import Alarm
from kvraft.client.cluster_results import AlarmKind
from kvraft.client.errors import KvraftError
from kvraft.client.shard_map import CellStatus

LIST_S = 15.0
"""The timeout for listing the cells. The node waits a few seconds for one that hangs."""
SKEW_S_MAX = 0.5
"""Moves are refused from a smaller difference, but the time that a follower reports may lag."""


def unlisted_alarm(error: KvraftError) -> Alarm:
    """Returns the alarm for a cluster whose cells cannot be listed."""
    return Alarm(AlarmKind.NO_LEADER, 0, f"the cells cannot be listed ({error.reason})", datetime.now(UTC))


def cell_alarms(statuses: Sequence[CellStatus], duration_s: float) -> list[tuple[int, Alarm]]:
    """Returns an alarm for each cell that does not serve, and for one whose clock is ahead, with the cell's
    ID. `duration_s` is how long it took to get the statuses, by which their times may differ."""
    now, found = datetime.now(UTC), []
    for each in filter(attrgetter("error"), statuses):
        found.append((each.cell.cell_id, Alarm(AlarmKind.NO_LEADER, 0, _problem(each), now)))
    timed = sorted((each for each in statuses if not each.error), key=attrgetter("time"))
    if timed and (skew_s := (timed[-1].time - timed[0].time).total_seconds()) > duration_s + SKEW_S_MAX:
        ahead, behind = timed[-1].cell.cell_id, timed[0].cell.cell_id
        message = (
            f"the time of cell {ahead} is {skew_s:,.1f} s ahead of that of cell {behind}, which can "
            "prevent moves; synchronize the clocks, and see docs/operating/clocks.md"
        )
        found.append((ahead, Alarm(AlarmKind.CLOCK_SKEW, 0, message, now)))
    return found


def _problem(status: CellStatus) -> str:
    if status.mismatched:
        return f"cell {status.cell.cell_id} is mismatched: {status.error}"
    cause = status.error.partition("; nothing was applied")[0]  # the rest advises the caller of a request
    return (
        f"cell {status.cell.cell_id} is unavailable: {cause}; start a majority of its nodes "
        f"({', '.join(status.cell.endpoints)}), or see docs/operating/sharding.md#failures"
    )

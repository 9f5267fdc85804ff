"""The errors of a replay that cannot begin. `tests.cluster.backups.test_point_in_time` replays real
archives."""

from __future__ import annotations

import pytest

from kvraft.backup.archive.histories import History, Record
from kvraft.backup.archive.names import File, Kind
from kvraft.backup.origin import Origin
from kvraft.restore.replay import no_base

BASE_MS = 1_700_000_000_000


@pytest.mark.parametrize(
    ("cell_id", "advice"), [(0, ""), (2, ". If cell 2 was added after the chosen time, restore without it")]
)
def test_a_time_before_the_first_base_is_refused(cell_id: int, advice: str) -> None:
    base = File(cell_id=cell_id, history_id=7, kind=Kind.BASE, time_ms=BASE_MS, last=4)
    history = History(cell_id=cell_id, files=[base], record=Record(origin=Origin(history_id=7)))
    assert (
        str(no_base([history], BASE_MS - 1))
        == f"the earliest reachable time is 2023-11-14T22:13:20.000Z{advice}"
    )

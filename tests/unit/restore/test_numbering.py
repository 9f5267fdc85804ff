"""The first revision after a restore when the clock is wrong."""

from __future__ import annotations

import pytest

from kvraft.api.limits import NUMBER_MAX
from kvraft.restore.numbering import first_revision
from kvraft.storage.errors import DataDirectoryError

NOW_US = 1_800_000_000_000_000


@pytest.mark.parametrize("now_us", [60_000_000, NUMBER_MAX])
def test_an_implausible_clock_is_refused(now_us: int) -> None:
    with pytest.raises(DataDirectoryError, match="set the clock"):
        first_revision(7, now_us)


def test_a_clock_behind_an_earlier_restore_still_gives_distinct_higher_revisions() -> None:
    first, second = (first_revision(NOW_US + 5, NOW_US) for _ in range(2))
    assert first != second
    assert min(first, second) > NOW_US + 1_000_000_000

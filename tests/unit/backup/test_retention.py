"""Which backups stay."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta

import pytest

from kvraft.backup.retention import Retention

HOUR, DAY = timedelta(hours=1), timedelta(days=1)
NOW = datetime(2026, 12, 20, 12, tzinfo=UTC)  # a Sunday


def kept(retention: Retention, interval: timedelta, count: int) -> list[datetime]:
    """What is left, the newest first, of so many backups in a row, each pruned as it is made."""
    there: list[datetime] = []
    for number in reversed(range(count)):
        there.append(NOW - number * interval)
        gone = retention.obsolete(there)
        there = [time for time in there if time not in gone]
    return sorted(there, reverse=True)


def test_retention_keeps_the_newest_daily_and_weekly_backups() -> None:
    found = kept(Retention(last=3, daily=3, weekly=3), HOUR, 24 * 40)
    assert found[:3] == [NOW, NOW - HOUR, NOW - 2 * HOUR]
    assert [f"{time:%m-%d %H}" for time in found[3:]] == ["12-19 23", "12-18 23", "12-13 23", "12-06 23"]


def test_old_backups_are_kept_without_newer_ones() -> None:
    times = [NOW - number * 400 * DAY for number in range(4)]
    assert Retention(last=1, daily=2, weekly=4).obsolete(times) == []
    assert Retention(last=0, daily=0, weekly=1).obsolete([NOW]) == []


@pytest.mark.parametrize("interval", [HOUR, DAY, 3 * DAY, 10 * DAY])
@pytest.mark.parametrize(
    "retention", [Retention(), Retention(last=50, daily=0, weekly=0), Retention(0, 0, 4)]
)
def test_no_backup_outlives_the_reported_maximum_age(retention: Retention, interval: timedelta) -> None:
    oldest = kept(retention, interval, 300)[-1]
    assert NOW - oldest <= retention.longest(interval)


def test_retention_policy_is_parsed_and_validated() -> None:
    assert Retention.parse("last=7, daily=1") == Retention(last=7, daily=1, weekly=0)
    assert Retention.parse(str(Retention())) == Retention()
    for wrong in ("", "last", "last=x", "last=1;daily=2", "monthly=3", "last=0"):
        with pytest.raises(ValueError, match=r".*"):
            Retention.parse(wrong)


def outdated(*ages: timedelta, done: timedelta, last: int) -> list[timedelta]:
    """The ages of those that go."""
    times = Retention(last, 0, 0).outdated([NOW - age for age in ages], now=NOW, done=NOW - done)
    return [NOW - time for time in times]


def test_future_dated_backup_evicts_no_other() -> None:
    assert outdated(-1_000 * DAY, HOUR, DAY, done=HOUR / 2, last=1) == [DAY]


def test_failed_attempts_evict_no_backup() -> None:
    ages = [HOUR, 2 * HOUR, 3 * HOUR, 2 * DAY, 3 * DAY]
    assert outdated(*ages, done=1.9 * DAY, last=3) == [3 * HOUR, 2 * HOUR]


def test_oldest_backup_is_overdue_when_backups_are_rare() -> None:
    times = [NOW - age * DAY for age in (1, 90, 100)]
    assert Retention(7, 0, 0).overdue(times, now=NOW, interval=DAY) == times[-1]
    assert Retention(7, 0, 0).overdue(times[:1], now=NOW, interval=DAY) is None
    assert Retention(7, 0, 0).overdue([], now=NOW, interval=DAY) is None


def test_the_last_backup_that_holds_a_cell_outlives_the_retention_period() -> None:
    day, keep = timedelta(days=1), Retention(last=1, daily=0, weekly=0)
    days = [datetime(2026, 12, 1, tzinfo=UTC) + number * day for number in range(30)]
    # Cell 1 is lost on day 1, and cell 2 on day 3.
    partial = {days[1]: {0, 2}, days[2]: {0, 2}, days[3]: {0}, days[20]: {0}}
    assert keep.outdated_partial(partial, [days[0]], now=days[29], interval=day) == [days[1], days[3]]
    assert keep.outdated_partial(partial, [days[21]], now=days[21], interval=day) == list(partial)

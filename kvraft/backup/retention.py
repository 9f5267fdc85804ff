"""Which of the backups that a schedule has made are kept, and for how long at most."""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Hashable, Iterable, Mapping
from dataclasses import dataclass
from datetime import datetime, timedelta

from kvraft.api import text_files

_DAY, _WEEK = timedelta(days=1), timedelta(weeks=1)


@dataclass(frozen=True, slots=True)
class Retention:
    """The newest backups, and beside them the last one of each of the newest days and weeks that have any.
    The newest of all is always kept."""

    last: int = 7
    daily: int = 7
    weekly: int = 5

    @classmethod
    def parse(cls, text: str) -> Retention:
        """Reads "last=7,daily=7,weekly=5"; what is not named is 0. Raises ValueError."""
        counts = {"last": 0, "daily": 0, "weekly": 0}
        for word in text_files.split_list(text.lower()):
            match = re.fullmatch(r"\s*(last|daily|weekly)=([0-9]{1,4})\s*", word)
            if match is None:
                raise ValueError(text)
            counts[match[1]] = int(match[2])
        if not any(counts.values()):
            raise ValueError(text)
        return cls(**counts)

    def __str__(self) -> str:
        return f"last={self.last},daily={self.daily},weekly={self.weekly}"

    def obsolete(self, times: Collection[datetime]) -> list[datetime]:
        """Returns those of the times at which backups were made that are to go, the oldest first."""
        newest = sorted(times, reverse=True)
        kept = {
            *newest[: max(1, self.last)],
            *_last_of_each(newest, datetime.date, self.daily),
            *_last_of_each(newest, lambda time: time.isocalendar()[:2], self.weekly),
        }
        return sorted(set(times) - kept)

    def outdated(self, times: Iterable[datetime], *, now: datetime, done: datetime | None) -> list[datetime]:
        """Returns the times of the backups to delete from a directory. `done` is the time of the cluster's
        last fully successful backup, in any directory, or None if it is unknown.

        Later backups are failed attempts. They displace no other backup, and only the newest is kept. Backups
        dated in the future are ignored."""
        there = sorted(time for time in times if time <= now)
        failed = [time for time in there if done is not None and time > done][:-1]
        return sorted({*failed, *self.obsolete([time for time in there if time not in failed])})

    def overdue(self, times: Iterable[datetime], *, now: datetime, interval: timedelta) -> datetime | None:
        """Returns the oldest backup if it is older than `longest`, as when a node rarely makes one; else
        None.

        Delete only one per new backup, so that wrong clocks cannot destroy more than is added."""
        oldest = min(times, default=now)
        return oldest if now - oldest > self.longest(interval) else None

    def outdated_partial(
        self,
        partial: Mapping[datetime, Collection[int]],
        complete: Collection[datetime],
        *,
        now: datetime,
        interval: timedelta,
    ) -> list[datetime]:
        """Returns the partial backups to delete, given the cells that each holds. They age among the complete
        ones, which they never displace, and the last backup that holds a cell always stays."""
        times = [time for time in (*partial, *complete) if time <= now]
        aged = {*self.obsolete(times), *(time for time in times if now - time > self.longest(interval))}

        def is_replaced(time: datetime, cell_id: int) -> bool:
            return any(later in complete or cell_id in partial[later] for later in times if later > time)

        return sorted(
            time for time in aged & partial.keys() if all(is_replaced(time, each) for each in partial[time])
        )

    def longest(self, interval: timedelta) -> timedelta:
        """Returns how long a backup may be kept that one is made after every `interval`."""
        return interval + max(
            self.last * interval,
            (self.daily + 1) * max(interval, _DAY) if self.daily else interval,
            (self.weekly + 1) * max(interval, _WEEK) if self.weekly else interval,
        )


def _last_of_each(
    newest: list[datetime], period_of: Callable[[datetime], Hashable], count: int
) -> list[datetime]:
    """Returns the last time of each of the newest periods that have one."""
    last: dict[Hashable, datetime] = {}
    for time in newest:
        last.setdefault(period_of(time), time)
    return list(last.values())[:count]

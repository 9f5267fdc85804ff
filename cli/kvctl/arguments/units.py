"""Times, durations and sizes: how they are typed and printed."""

from __future__ import annotations

from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from functools import wraps
from typing import Any

import click

from kvctl.arguments.parameters import SECONDS_MAX, UINT64_MAX, ParamType
from kvraft.api.units import MILLISECONDS, parse_duration_ms, parse_size

_SECONDS = {unit: MILLISECONDS[unit] // 1_000 for unit in "dhms"}


class _Time(ParamType[datetime]):
    """An ISO 8601 time with a time zone."""

    name = "time"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> datetime:
        try:
            time = datetime.fromisoformat(value)
            if time.tzinfo is None:
                self.fail(f"{value!r} has no time zone; write {time.isoformat()}Z for UTC", param, ctx)
            return time.astimezone(UTC)
        except (ValueError, OverflowError):
            self.fail(f"{value!r} is not a valid time; use the format 2030-01-31T12:00:00Z", param, ctx)


class Duration(ParamType[float]):
    """At least 1 second, as a number of seconds or with units, such as `90m` or `1d12h`."""

    name = "duration"

    def __init__(self, *, at_most: float = SECONDS_MAX, may_be_off: bool = False) -> None:
        """With `may_be_off`, `off` and `0` are accepted and yield 0."""
        self._at_most = at_most
        self._may_be_off = may_be_off

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> float:
        if self._may_be_off and value in ("off", "0"):
            return 0.0
        try:
            seconds = float(parse_duration_ms(value, default_unit="s") / 1_000)
        except ValueError as error:
            self.fail(f"{error}.", param, ctx)
        if not 1 <= seconds <= self._at_most:
            self.fail(f"{value} is not in range: 1s to {duration_text(self._at_most)}.", param, ctx)
        return seconds


class _Size(ParamType[int]):
    """A number of bytes, with an optional decimal or binary unit, such as `500MB` or `64MiB`."""

    name = "size"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> int:
        try:
            size = parse_size(value)
        except ValueError as error:
            self.fail(f"{error}.", param, ctx)
        if 0 < size < 1 or size > UINT64_MAX:
            self.fail(f"{value} is not in range: 0 to {UINT64_MAX:,} bytes.", param, ctx)
        return int(size)


TIME = _Time()
SIZE = _Size()
LIFETIME = Duration(at_most=366 * _SECONDS["d"], may_be_off=True)
"""Of disappearing messages."""


def end_options(command: Callable[..., None]) -> Callable[..., None]:
    """Adds --until and --for to a command, which receives them as `until`: None if neither is given."""

    @click.option("--until", type=TIME, metavar="TIME", help="End time, such as 2030-01-31T12:00:00Z.")
    @click.option(
        "--for",
        "duration_s",
        type=Duration(),
        metavar="DURATION",
        help="Duration from now, such as 8h or 7d.",
    )
    @wraps(command)
    def with_end(*arguments: Any, until: datetime | None, duration_s: float | None, **options: Any) -> None:
        if duration_s is not None:
            if until is not None:
                raise click.UsageError("specify --until or --for, not both")
            until = datetime.now(UTC) + timedelta(seconds=duration_s)
        elif until is not None and until <= datetime.now(UTC):
            raise click.UsageError(f"--until {time_text(until)} is in the past")
        command(*arguments, until=until, **options)

    return with_end


def time_text(time: datetime) -> str:
    """Returns a time to the second, as tables print it."""
    return time.isoformat(timespec="seconds")


def duration_text(seconds: float) -> str:
    """Returns a duration in the largest unit up to days that expresses it exactly, such as `36h`."""
    unit = next((unit for unit in "dhm" if not seconds % _SECONDS[unit]), "s")
    return f"{seconds / _SECONDS[unit]:.12g}{unit}"

"""Times: how they are typed and printed."""

from __future__ import annotations

from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from functools import wraps
from typing import Any

import click

from kvraft.config.values import ExplainedError, Kind, seconds


def _read_time(text: str) -> datetime:
    if (time := datetime.fromisoformat(text)).tzinfo is None:
        raise ExplainedError(f"{text!r} has no time zone; write {time.isoformat()}Z for UTC")
    return time.astimezone(UTC)


TIME = Kind("a valid time; use the format 2030-01-31T12:00:00Z", "TIME", _read_time)


def end_options(command: Callable[..., None]) -> Callable[..., None]:
    """Adds --until and --for to a command, which receives them as `until`: None if neither is given."""

    @click.option("--until", type=TIME, help="End time, such as 2030-01-31T12:00:00Z.")
    @click.option(
        "--for",
        "duration_s",
        type=seconds(at_least=1),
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

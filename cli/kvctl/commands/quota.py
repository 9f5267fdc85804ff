"""kvctl quota"""

from __future__ import annotations

import math
from collections.abc import Iterator
from dataclasses import asdict, astuple
from typing import Any

import click

from kvctl import library
from kvctl.arguments.parameters import SIZE
from kvctl.arguments.retention import RetentionChange, describe, retention_options
from kvctl.cluster.connection import connect
from kvctl.exit_codes import ExitCode
from kvctl.failure import Failure, confirm
from kvctl.groups import CommandGroup
from kvctl.printing.output import Columns, Table, show
from kvctl.settings import Command, Settings
from kvraft.api.limits import (
    ABSENT_AFTER_MS_MAX,
    BACKLOG_JOBS_DEFAULT,
    BACKLOG_JOBS_MAX,
    BACKLOG_JOBS_MIN,
    HISTORY_QUOTA_BYTES_MIN,
)
from kvraft.api.units import duration_text, size_text
from kvraft.config.values import seconds

_NAMES = {
    "queue_share_percent": "queue-share",
    "user_history_bytes": "user-history",
    "group_history_bytes": "group-history",
    "user_daily_bytes": "user-daily",
}
"""The option that sets each field of `Quotas`."""


@click.group(cls=CommandGroup)
def quota() -> None:
    """Manage the quotas on queues, history and writes.

    Quotas limit what users can store for one another. A new cluster has the defaults.

    \b
    kvctl quota show
    kvctl quota set --user-history 4GiB
    """


@quota.command("show", cls=Command)
def show_(settings: Settings) -> None:
    """Show the cluster's quotas and their defaults.

    \b
    kvctl quota show
    """
    with connect(settings) as client:
        found = client.admin.quotas()
    show(settings, found, _table(found.quotas, found.defaults), *_policies(found))


def _size(_context: click.Context, _option: click.Parameter, size: int | None) -> int | None:
    if size and size < HISTORY_QUOTA_BYTES_MIN:
        raise click.BadParameter(f"must be 0 or at least {size_text(HISTORY_QUOTA_BYTES_MIN)}.")
    return size


@quota.command("set", cls=Command)
@click.option(
    "--queue-share",
    "queue_share_percent",
    type=click.IntRange(0, 100),
    metavar="PERCENT",
    help="Share of a queue for one sender or group, out of the space that others leave (0: no limit).",
)
@click.option(
    "--backlog",
    "backlog_jobs",
    type=click.IntRange(BACKLOG_JOBS_MIN, BACKLOG_JOBS_MAX),
    metavar="JOBS",
    help=f"Jobs that one sender can store in one queue (initially {BACKLOG_JOBS_DEFAULT:,}).",
)
@click.option(
    "--user-history",
    "user_history_bytes",
    type=SIZE,
    callback=_size,
    metavar="SIZE",
    help="Direct history per user, such as 4GiB (0: no limit).",
)
@click.option(
    "--group-history",
    "group_history_bytes",
    type=SIZE,
    callback=_size,
    metavar="SIZE",
    help="History per group, such as 4GiB (0: no limit).",
)
@click.option(
    "--user-daily",
    "user_daily_bytes",
    type=SIZE,
    callback=_size,
    metavar="SIZE",
    help="Daily write limit per end user, excluding files, such as 256MiB (0: no limit).",
)
@click.option(
    "--evict-history/--no-evict-history",
    default=None,
    help="At a history quota, delete the oldest messages instead of refusing new ones.",
)
@retention_options
@click.option(
    "--evict-reactions/--no-evict-reactions",
    default=None,
    help="When a group's reactions fill an eighth of its history quota, remove the oldest instead of "
    "refusing new ones.",
)
@click.option(
    "--absent-after",
    "absent_after_s",
    type=seconds(1, ABSENT_AFTER_MS_MAX / 1_000).or_word("0", 0.0).or_word("off", 0.0),
    help="Inactivity after which the queue of a device that synchronizes omits what history can supply, such "
    "as 7d, or off.",
)
@click.option(
    "--defaults",
    is_flag=True,
    help="Set the omitted quotas, but not the policies, to their defaults.",
)
@click.option("--yes", is_flag=True, help="Make a change that can delete data without confirmation.")
def set_(
    settings: Settings,
    /,
    *,
    retention: RetentionChange | None,
    defaults: bool,
    yes: bool,
    **options: float | None,
) -> None:
    """Change the cluster's quotas and its default retention.

    Omitted quotas are unchanged, unless --defaults is given. The retention applies to the users and groups
    that have set none. A lower history quota, --evict-history, a shorter retention and --absent-after below
    1d require confirmation.

    \b
    kvctl quota set --defaults --yes
    kvctl quota set --queue-share 10 --group-history 4GiB
    kvctl quota set --history-max-age 31622400 --yes
    """
    changes: dict[str, Any] = {name: value for name, value in options.items() if value is not None}
    if not (changes or retention or defaults):
        raise click.UsageError("nothing to update; specify a quota or --defaults")
    with connect(settings) as client:
        found = client.admin.quotas()
        if defaults:
            changes = asdict(found.defaults) | changes
        if retention is not None:
            changes["history_retention"] = retention.applied_to(lambda: found.history_retention)
        if not (yes or all(map(confirm, _questions(found, changes)))):
            raise Failure("nothing was changed", exit_code=ExitCode.USAGE, reason="NOT_CONFIRMED")
        updated = client.admin.update_quotas(**changes)
    show(settings, updated, _table(updated.quotas, found.defaults), *_policies(updated))


def _questions(current: library.QuotasResult, changes: dict[str, Any]) -> Iterator[str]:
    """Yields a question for each change that can delete data or refuse messages."""
    lowered = " or ".join(
        f"{size_text(size)} per {name.partition('_')[0]}"
        for name, size in changes.items()
        if name.endswith("_history_bytes") and size and not 0 < getattr(current.quotas, name) <= size
    )
    evicts = changes.get("evict_history", current.evict_history)
    if evicts and (lowered or not current.evict_history):
        yield f"Delete the history that exceeds {lowered or 'a quota'}?"
    elif lowered:
        yield f"Refuse messages for the history that exceeds {lowered}?"
    if _is_shorter(retention := changes.get("history_retention", current.history_retention), current):
        yield f"Delete the history beyond {describe(retention)} of all who have set no retention?"
    if 0 < (after_s := changes.get("absent_after_s", 0)) < 86_400:  # a number without a unit means seconds
        yield f"Prune the queues of devices that are away for only {duration_text(after_s)}?"


def _is_shorter(retention: library.Retention, current: library.QuotasResult) -> bool:
    pairs = zip(astuple(retention), astuple(current.history_retention), strict=True)
    return any((new or math.inf) < (old or math.inf) for new, old in pairs)


def _policies(result: library.QuotasResult | library.UpdateQuotasResult) -> Iterator[str]:
    if result.history_retention.max_age_s or result.history_retention.max_messages:
        yield f"the default retention of history is {describe(result.history_retention)}"
    if result.backlog_jobs not in (0, BACKLOG_JOBS_DEFAULT):
        yield f"a queue holds {result.backlog_jobs:,} jobs of one sender"
    if result.evict_history:
        yield "at a quota, the oldest history makes room for new messages"
    if result.evict_reactions:
        yield "a group's oldest reactions make room for new ones"
    if result.absent_after_s:
        yield f"a device that synchronizes is absent after {duration_text(result.absent_after_s)}"


def _table(quotas: library.Quotas, defaults: library.Quotas) -> Table[str]:
    columns: Columns[str] = {
        "QUOTA": _NAMES.get,
        "LIMIT": lambda name: _limit(quotas, name),
        "DEFAULT": lambda name: _limit(defaults, name),
    }
    return Table(columns, _NAMES)


def _limit(quotas: library.Quotas, name: str) -> str:
    if not (value := getattr(quotas, name)):
        return "none"
    return size_text(value) if name.endswith("_bytes") else f"{value}%"

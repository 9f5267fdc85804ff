"""The options that limit the history of a user or a group, or set the cluster's default."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from functools import wraps
from typing import Any

import click

from kvctl import library
from kvraft.api import limits
from kvraft.config.values import seconds

_DAY_S = 86_400


@dataclass(frozen=True, slots=True)
class RetentionChange:
    """The limits given on the command line. None keeps a limit, and 0 unsets it."""

    max_age_s: float | None
    max_messages: int | None

    def applied_to(self, read_current: Callable[[], library.Retention]) -> library.Retention:
        """Returns the new retention. An update replaces both limits, so an omitted one is read first."""
        max_age_s, max_messages = self.max_age_s, self.max_messages
        if max_age_s is None:
            max_age_s = read_current().max_age_s
        elif max_messages is None:
            max_messages = read_current().max_messages
        return library.Retention(max_age_s=max_age_s or None, max_messages=max_messages or None)


def retention_options(command: Callable[..., None]) -> Callable[..., None]:
    """Adds both options to a command, which receives them as `retention`: None if neither is given."""

    @click.option(
        "--history-max-age",
        "max_age_s",
        type=seconds(at_most=limits.HISTORY_AGE_MS_MAX // 1000),
        help="Delete history that is older than this (0: unset).",
    )
    @click.option(
        "--history-max-messages",
        "max_messages",
        type=click.IntRange(0, limits.HISTORY_MESSAGES_MAX),
        metavar="N",
        help="Keep at most this many messages per conversation (0: unset).",
    )
    @wraps(command)
    def with_retention(
        *arguments: Any, max_age_s: float | None, max_messages: int | None, **options: Any
    ) -> None:
        if max_age_s is not None and 0 < max_age_s < 1:
            raise click.UsageError("--history-max-age must be 0 or at least 1 second")
        is_given = max_age_s is not None or max_messages is not None
        command(
            *arguments, retention=RetentionChange(max_age_s, max_messages) if is_given else None, **options
        )

    return with_retention


def describe(retention: library.Retention) -> str:
    """Returns the limits that are set, such as "7 days, 500 messages"."""
    parts = []
    if age_s := retention.max_age_s:
        parts.append(
            f"{age_s:,.10g} s" if age_s % _DAY_S or age_s == _DAY_S else f"{age_s / _DAY_S:,.0f} days"
        )
    if retention.max_messages:
        parts.append(f"{retention.max_messages:,} messages")
    return ", ".join(parts) or "the cluster's default"

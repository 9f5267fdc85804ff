"""The arguments that name a conversation, and its settings as text."""

from __future__ import annotations

from collections.abc import Callable
from datetime import UTC, datetime
from functools import wraps
from typing import Any

import click

from kvctl import library
from kvctl.arguments.units import time_text
from kvraft.api.units import duration_text

INDEFINITELY = datetime(9999, 12, 31, tzinfo=UTC)
"""The end of a mute that lasts until it is turned off."""
device_option = click.option(
    "--device", "device_id", default="", metavar="DEVICE", help="The user's device, which gets no event."
)


def conversation_arguments(command: Callable[..., None]) -> Callable[..., None]:
    """Adds USER, PEER and --group. The command receives them as the library's arguments, `conversation`."""

    @click.argument("user_id", metavar="USER")
    @click.argument("peer_id", metavar="PEER")
    @click.option("--group", is_flag=True, help="Treat PEER as a group ID instead of a user ID.")
    @wraps(command)
    def with_conversation(*arguments: Any, user_id: str, peer_id: str, group: bool, **options: Any) -> None:
        if not peer_id:
            raise click.UsageError("PEER is empty: specify a user, or a group with --group")
        conversation = {"user_id": user_id, "group" if group else "peer": peer_id}
        command(*arguments, conversation=conversation, **options)

    return with_conversation


def settings_text(settings: library.ConversationSettings) -> str:
    """Returns the settings that are on, such as "muted; messages disappear after 1d"."""
    parts = []
    if (until := settings.mute_until) is not None:
        parts.append("muted" if until >= INDEFINITELY else f"muted until {time_text(until)}")
    if settings.disappear_after_s:
        parts.append(f"messages disappear after {duration_text(settings.disappear_after_s)}")
    return "; ".join(parts)

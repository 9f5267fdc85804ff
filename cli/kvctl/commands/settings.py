"""kvctl settings"""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from kvctl.connection import connect
from kvctl.groups import CommandGroup
from kvctl.output import show
from kvctl.reading import consistency_option
from kvctl.retention import RetentionChange, describe, retention_options
from kvctl.settings import Command, Settings, pass_settings

if TYPE_CHECKING:
    from kvraft.client import Consistency, SettingsResult


@click.group("settings", cls=CommandGroup)
def user_settings() -> None:
    """Manage a user's history and privacy settings.

    \b
    kvctl settings set alice --presence contacts
    kvctl settings show alice
    """


@user_settings.command("show", cls=Command)
@click.argument("user_id", metavar="USER")
@consistency_option
@pass_settings
def show_(settings: Settings, *, user_id: str, consistency: Consistency) -> None:
    """Show a user's settings.

    Exits with code 1 if the user does not exist.

    \b
    kvctl settings show alice
    """
    with connect(settings) as client:
        found = client.settings.get(user_id, consistency=consistency)
    _show(settings, found)


@user_settings.command("set", cls=Command)
@click.argument("user_id", metavar="USER")
@click.option(
    "--presence",
    type=click.Choice(["everyone", "contacts", "nobody"]),
    help="The users who can see whether this user is online.",
)
@retention_options
@pass_settings
def set_(
    settings: Settings, *, user_id: str, presence: str | None, retention: RetentionChange | None
) -> None:
    """Change a user's settings.

    Omitted settings are unchanged. The history limits apply to this user's copy of each direct conversation,
    including its existing messages.

    \b
    kvctl settings set alice --presence contacts --history-max-age 2592000
    """
    from kvraft.client import KEEP, PresenceVisibility

    if presence is None and retention is None:
        raise click.UsageError("nothing to update; specify --presence or a history limit")
    with connect(settings) as client:
        limits = retention and retention.applied_to(
            lambda: client.settings.get(user_id).settings.history_retention
        )
        updated = client.settings.update(
            user_id,
            history_retention=limits or KEEP,
            presence_visibility=KEEP if presence is None else PresenceVisibility(presence),
        )
    _show(settings, updated)


def _show(settings: Settings, result: SettingsResult) -> None:
    show(
        settings,
        result,
        f"presence  {result.settings.presence_visibility}",
        f"history   {describe(result.settings.history_retention)}",
    )

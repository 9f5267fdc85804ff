"""kvctl settings"""

from __future__ import annotations

from datetime import datetime
from typing import Any

import click

from kvctl import library
from kvctl.arguments.consistency import consistency_option
from kvctl.arguments.conversations import INDEFINITELY, conversation_arguments, device_option, settings_text
from kvctl.arguments.encoding import to_cell
from kvctl.arguments.parameters import LIFETIME
from kvctl.arguments.retention import RetentionChange, describe, retention_options
from kvctl.arguments.units import end_options
from kvctl.cluster.connection import connect, connect_async
from kvctl.groups import CommandGroup
from kvctl.printing.output import Columns, show, show_each
from kvctl.process.signals import run as run_async
from kvctl.settings import Command, Settings

_CONVERSATIONS: Columns[library.ConversationSettingsItem] = {
    "PEER": lambda each: to_cell(each.peer_id),
    "GROUP": lambda each: to_cell(each.group_id),
    "SETTINGS": lambda each: settings_text(each.settings),
}


@click.group("settings", cls=CommandGroup)
def user_settings() -> None:
    """Manage a user's settings and mute conversations.

    \b
    kvctl device add alice phone
    kvctl settings set alice --presence contacts
    kvctl settings show alice
    kvctl settings mute alice bob --for 8h
    """


@user_settings.command("show", cls=Command)
@click.argument("user_id", metavar="USER")
@consistency_option
def show_(settings: Settings, *, user_id: str, consistency: library.Consistency) -> None:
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
@click.option("--create", is_flag=True, help="Create a missing user without a device, as before an import.")
def set_(
    settings: Settings, *, user_id: str, presence: str | None, retention: RetentionChange | None, create: bool
) -> None:
    """Change a user's settings.

    Omitted settings are unchanged. The history limits apply to this user's copy of each direct conversation,
    including its existing messages.

    \b
    kvctl settings set alice --presence contacts --history-max-age 2592000
    """
    if presence is None and retention is None:
        raise click.UsageError("nothing to update; specify --presence or a history limit")
    if create:
        run_async(_create_user(settings, user_id))
    with connect(settings) as client:
        limits = retention and retention.applied_to(
            lambda: client.settings.get(user_id).settings.history_retention
        )
        updated = client.settings.update(
            user_id,
            history_retention=limits or library.KEEP,
            presence_visibility=library.KEEP if presence is None else library.PresenceVisibility(presence),
        )
    _show(settings, updated)


async def _create_user(settings: Settings, user_id: str) -> None:
    from kvctl.import_export.history_import import create_user

    async with connect_async(settings) as client:
        await create_user(client, user_id)


@user_settings.command(cls=Command)
@conversation_arguments
@end_options
@device_option
def mute(settings: Settings, *, conversation: dict[str, Any], until: datetime | None, device_id: str) -> None:
    """Mute a conversation for one user.

    Its messages are still delivered and count as unread, but cause no push alert. Without --until or --for,
    it stays muted until 'kvctl settings unmute'.

    \b
    kvctl settings mute bob alice --for 8h
    """
    _update(settings, **conversation, mute_until=until or INDEFINITELY, device_id=device_id)


@user_settings.command(cls=Command)
@conversation_arguments
@device_option
def unmute(settings: Settings, *, conversation: dict[str, Any], device_id: str) -> None:
    """Unmute a conversation for one user.

    \b
    kvctl settings unmute bob alice
    """
    _update(settings, **conversation, mute_until=None, device_id=device_id)


@user_settings.command(cls=Command)
@click.argument("user_id", metavar="USER")
@click.argument("peer", metavar="PEER")
@click.argument("lifetime_s", metavar="DURATION", type=LIFETIME)
@device_option
def disappear(settings: Settings, *, user_id: str, peer: str, lifetime_s: float, device_id: str) -> None:
    """Make the messages between two users disappear.

    New messages in both directions are deleted everywhere after DURATION, such as 30s, 12h or 7d. The value
    'off' turns this off. For a group, use 'kvctl group set --disappear-after'.

    \b
    kvctl settings disappear bob alice 7d
    kvctl settings disappear bob alice off
    """
    if not peer:
        raise click.UsageError("PEER is empty: specify a user")
    _update(settings, user_id=user_id, peer=peer, disappear_after_s=lifetime_s or None, device_id=device_id)


@user_settings.command("list", cls=Command)
@click.argument("user_id", metavar="USER")
@consistency_option
def list_(settings: Settings, *, user_id: str, consistency: library.Consistency) -> None:
    """List a user's muted and disappearing conversations.

    'kvctl contact list' shows the contacts that were muted with 'kvctl contact set'.

    \b
    kvctl settings list bob
    """
    with connect(settings) as client:
        found = list(client.settings.all_conversations(user_id, consistency=consistency))
    show_each(settings, found, _CONVERSATIONS)


def _update(settings: Settings, /, **arguments: Any) -> None:
    with connect(settings) as client:
        updated = client.settings.update_conversation(**arguments)
    show(settings, updated, settings_text(updated.settings) or "default settings")


def _show(settings: Settings, result: library.SettingsResult) -> None:
    show(
        settings,
        result,
        f"presence  {result.settings.presence_visibility}",
        f"history   {describe(result.settings.history_retention)}",
    )

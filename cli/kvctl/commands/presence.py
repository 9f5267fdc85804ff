"""kvctl presence"""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from kvctl.connection import connect
from kvctl.encoding import to_cell
from kvctl.output import Columns, Table, show
from kvctl.reading import consistency_option
from kvctl.settings import Command, Settings, pass_settings

if TYPE_CHECKING:
    from kvraft.client import Consistency, Presence

_COLUMNS: Columns[Presence] = {
    "USER": lambda each: to_cell(each.user_id),
    "PRESENCE": lambda each: "online" if each.online else "offline",
    "LAST SEEN": lambda each: each.last_seen_day,
}


@click.command(cls=Command)
@click.argument("user_ids", metavar="USER...", nargs=-1, required=True)
@click.option(
    "--viewer", "viewer_id", required=True, metavar="USER", help="User on whose behalf presence is requested."
)
@consistency_option
@pass_settings
def presence(
    settings: Settings,
    *,
    user_ids: tuple[str, ...],
    viewer_id: str,
    consistency: Consistency,
) -> None:
    """Show the online status of up to 100 users.

    A user who has blocked the viewer appears offline, with no last-seen date.

    \b
    kvctl presence alice bob --viewer carol
    """
    with connect(settings) as client:
        found = client.sessions.presence(viewer_id, user_ids, consistency=consistency)
    show(settings, found, Table(_COLUMNS, found.presences))

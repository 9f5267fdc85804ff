"""kvctl presence"""

from __future__ import annotations

import click

from kvctl import library
from kvctl.arguments.consistency import consistency_option
from kvctl.arguments.encoding import to_cell
from kvctl.cluster.connection import connect
from kvctl.printing.output import Columns, Table, show
from kvctl.settings import Command, Settings

_COLUMNS: Columns[library.Presence] = {
    "USER": lambda each: to_cell(each.user_id),
    "PRESENCE": lambda each: "unavailable" if each.unavailable else "online" if each.online else "offline",
    "LAST SEEN": lambda each: each.last_seen_day,
}


@click.command(cls=Command)
@click.argument("user_ids", metavar="USER...", nargs=-1, required=True)
@click.option(
    "--viewer", "viewer_id", required=True, metavar="USER", help="User on whose behalf presence is requested."
)
@click.option("--watch", is_flag=True, help="Print each user's presence, then each change, until Ctrl-C.")
@consistency_option
def presence(
    settings: Settings,
    *,
    user_ids: tuple[str, ...],
    viewer_id: str,
    watch: bool,
    consistency: library.Consistency,
) -> None:
    """Show the online status of up to 100 users.

    A user who has blocked the viewer, or hides their presence from them, appears offline with no last-seen
    date. A user whose cell is down appears unavailable. With --watch, the limit is 500 users, and the watch
    fails over between nodes.

    \b
    kvctl presence alice bob --viewer carol
    kvctl presence alice bob --viewer carol --watch
    """
    if watch:
        _watch(settings, viewer_id, user_ids, consistency)
        return
    with connect(settings) as client:
        found = client.sessions.presence(viewer_id, user_ids, consistency=consistency)
    show(settings, found, Table(_COLUMNS, found.presences))


def _watch(
    settings: Settings, viewer_id: str, user_ids: tuple[str, ...], consistency: library.Consistency
) -> None:
    if consistency != library.LINEARIZABLE:
        raise click.UsageError("--watch cannot be used with --consistency")
    with connect(settings) as client, client.sessions.watch_presence(viewer_id, user_ids) as watch:
        # Named, so that `with` closes it: a signal during its finalizer would print a traceback.
        presences = iter(watch)
        for each in presences:
            cells = (value_of(each) for value_of in _COLUMNS.values())
            show(settings, each, "\t".join(str(cell) for cell in cells if cell))

"""kvctl msg lookup"""

from __future__ import annotations

import click

from kvctl import library
from kvctl.cluster.connection import connect
from kvctl.exit_codes import ExitCode
from kvctl.printing.output import Columns, Table, show
from kvctl.settings import Command, Settings

_DEVICES: Columns[library.DeviceOutcome] = {
    "DEVICE": lambda each: each.device_id,
    "OUTCOME": lambda each: each.outcome,
    "TIME": lambda each: each.time,
    "SEQ": lambda each: each.seq or None,
    "DESCRIPTION": lambda each: each.description,
}


@click.command(cls=Command)
@click.argument("sender_id", metavar="SENDER")
@click.argument("user_id", metavar="USER")
@click.argument("message_id", metavar="ID")
@click.option("--in-group", "group", default="", metavar="GROUP", help="The group to which it was sent.")
@click.option("--note", default="", metavar="TEXT", help="Requester and reason, for the audit log.")
def lookup(
    settings: Settings, *, sender_id: str, user_id: str, message_id: str, group: str, note: str
) -> None:
    """Show what happened to a message on each device of USER.

    Shows no content, needs admin permission for USER, and writes an audit entry. Exits with code 1 if there
    is no record of the message.

    \b
    kvctl msg send alice bob "lunch?" --id m9
    kvctl msg lookup alice bob m9
    """
    with connect(settings) as client:
        result = client.admin.lookup_message(sender_id, message_id, to=user_id, group=group, note=note)
    show(settings, result, result.description, Table(_DEVICES, result.devices))
    if not result.found:
        click.get_current_context().exit(ExitCode.NOT_FOUND)

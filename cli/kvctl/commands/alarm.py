"""kvctl alarm"""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from kvctl.connection import connect
from kvctl.groups import CommandGroup
from kvctl.output import print_note, show_each
from kvctl.settings import Command, Settings, pass_settings

if TYPE_CHECKING:
    from kvraft.client import Alarm


@click.group(cls=CommandGroup)
def alarm() -> None:
    """Show cluster alarms.

    Each alarm includes a remedy and clears automatically when its cause is resolved.

    \b
    kvctl alarm list
    """


def _line(each: Alarm) -> str:
    return f"{each.since.isoformat(timespec='seconds')}  {each.kind}  {each.message}"


@alarm.command("list", cls=Command)
@pass_settings
def list_(settings: Settings) -> None:
    """List active alarms, oldest first.

    Queries every endpoint and merges duplicate alarms. List all nodes in --endpoints, because only the leader
    detects some conditions. Active alarms do not affect the exit code; use 'kvctl status --check' for
    monitoring.

    \b
    kvctl alarm list
    kvctl alarm list -o json | jq -r 'select(.kind == "no-space") | .member_id'
    """
    with connect(settings) as client:
        alarms = client.cluster.alarms()
    show_each(settings, alarms, _line)
    if not alarms and not settings.as_json:
        print_note("no active alarms")

"""kvctl alarm"""

from __future__ import annotations

from typing import TYPE_CHECKING, cast

import click

from kvctl.cluster.connection import connect
from kvctl.cluster.endpoints import answering
from kvctl.groups import CommandGroup
from kvctl.printing.objects import fields_of
from kvctl.printing.output import print_note, show, warn
from kvctl.settings import Command, Settings, pass_settings
from kvctl.sharding.cells import alarms_of_cells, cells_of, known_map
from kvctl.sharding.unlisted import reports_all_members, statuses_at, unlisted, warn_of_missing

if TYPE_CHECKING:
    from kvraft.client import Alarm, KvraftError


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

    Queries every member of every cell, merges duplicate alarms, and warns about each node that does not
    respond. On an unsharded cluster without report_all_members, JSON output covers only the endpoints.
    Active alarms do not affect the exit code; use 'kvctl status --check' for monitoring.

    \b
    kvctl alarm list
    kvctl alarm list -o json | jq -r 'select(.kind == "no-space") | .member_id'
    """
    from kvraft.client.cluster import alarms_of

    with connect(settings) as client:
        answers = client.cluster.status_of_all()
        if not answering(answers):
            raise cast("KvraftError", next(iter(answers.values())))
        shard_map = known_map(client)
        found = alarms_of_cells(client) if shard_map.is_sharded else []
    others = unlisted(answers, shard_map.live_cells)
    if not settings.as_json or shard_map.is_sharded or reports_all_members(answers):
        answers |= statuses_at(settings, others)
    elif others:
        warn(f"members not queried: {', '.join(others)}; add them to --endpoints, or set report_all_members")
    cells, statuses = cells_of(answers, shard_map), answering(answers)
    for cell_id in dict.fromkeys(cells.values()):
        own = [each for endpoint, each in statuses.items() if cells[endpoint] == cell_id]
        found += [(cell_id, each) for each in alarms_of(own)]
    for cell_id, each in sorted(found, key=lambda each: each[1].since):
        in_cell = f" (cell {cell_id})" if each.member_id and cell_id is not None else ""
        fields = fields_of(each) | ({"cell_id": cell_id} if shard_map.is_sharded else {})
        show(settings, fields, _line(each) + in_cell)
    if not (warn_of_missing(answers) or found or settings.as_json):
        print_note("no active alarms")

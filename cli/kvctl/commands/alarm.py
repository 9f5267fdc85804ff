"""kvctl alarm"""

from __future__ import annotations

from typing import cast

import click

from kvctl import library
from kvctl.cluster.connection import connect
from kvctl.cluster.endpoints import answering, unreachable
from kvctl.failure import unavailable_error
from kvctl.groups import CommandGroup
from kvctl.printing.objects import fields_of
from kvctl.printing.output import print_note, show
from kvctl.settings import Command, Settings
from kvctl.sharding.cells import alarms_of_cells, cells_of, known_map
from kvctl.sharding.unlisted import with_all_members


@click.group(cls=CommandGroup)
def alarm() -> None:
    """Show cluster alarms.

    Each alarm includes a remedy and clears automatically when its cause is resolved.

    \b
    kvctl alarm list
    """


def _line(each: library.Alarm) -> str:
    return f"{each.since.isoformat(timespec='seconds')}  {each.kind}  {each.message}"


@alarm.command("list", cls=Command)
def list_(settings: Settings) -> None:
    """List active alarms, oldest first.

    Queries every member of every cell, and merges duplicate alarms. Exits with code 3 if a member does not
    respond, after it has listed the others' alarms.

    Active alarms do not affect the exit code; use 'kvctl status --check' for monitoring.

    \b
    kvctl alarm list
    kvctl alarm list -o json | jq -r 'select(.kind == "no-space") | .member_id'
    """
    from kvraft.client.cluster import alarms_of

    with connect(settings) as client:
        answers = client.cluster.status_of_all()
        if not answering(answers):
            raise cast("library.KvraftError", next(iter(answers.values())))
        shard_map = known_map(client)
        found = alarms_of_cells(client) if shard_map.is_sharded else []
    answers = with_all_members(settings, answers, shard_map.live_cells)
    cells, statuses = cells_of(answers, shard_map), answering(answers)
    for cell_id in dict.fromkeys(cells.values()):
        own = [each for endpoint, each in statuses.items() if cells[endpoint] == cell_id]
        found += [(cell_id, each) for each in alarms_of(own)]
    for cell_id, each in sorted(found, key=lambda each: each[1].since):
        in_cell = f" (cell {cell_id})" if each.member_id and cell_id is not None else ""
        fields = fields_of(each) | ({"cell_id": cell_id} if shard_map.is_sharded else {})
        show(settings, fields, _line(each) + in_cell)
    if missing := [
        f"{at}: {unreachable(each)}" for at, each in answers.items() if isinstance(each, library.KvraftError)
    ]:
        raise unavailable_error("\n".join(["the alarms of these nodes are unknown:", *missing]))
    if not found and not settings.as_json:
        print_note("no active alarms")

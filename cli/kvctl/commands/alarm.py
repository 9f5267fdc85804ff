"""kvctl alarm"""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from kvctl.cluster.connection import connect
from kvctl.groups import CommandGroup
from kvctl.printing.objects import fields_of
from kvctl.printing.output import print_note, show, show_each, warn
from kvctl.settings import Command, Settings, pass_settings
from kvctl.sharding.cells import alarms_of_cells, connect_cell, known_map

if TYPE_CHECKING:
    from kvraft.client import Alarm, ShardMap, SyncClient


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
    monitoring. On a sharded cluster, it queries every cell, and reports those that are unavailable.

    \b
    kvctl alarm list
    kvctl alarm list -o json | jq -r 'select(.kind == "no-space") | .member_id'
    """
    with connect(settings) as client:
        alarms, shard_map = client.cluster.alarms(), known_map(client)
        of_cells = _of_cells(settings, client, shard_map) if shard_map.is_sharded else []
    covered = {(each.kind, each.member_id) for _, each in of_cells}
    show_each(settings, [each for each in alarms if (each.kind, each.member_id) not in covered], _line)
    for cell_id, each in of_cells:
        show(
            settings,
            {**fields_of(each), "cell_id": cell_id},
            _line(each) + (f" (cell {cell_id})" if each.member_id else ""),
        )
    if not (alarms or of_cells or settings.as_json):
        print_note("no active alarms")


def _of_cells(settings: Settings, client: SyncClient, shard_map: ShardMap) -> list[tuple[int | None, Alarm]]:
    from kvraft.client import KvraftError

    found = alarms_of_cells(client)
    for cell in (each for each in shard_map.live_cells if each.endpoints):
        with connect_cell(settings, cell) as own:
            try:
                found += [(cell.cell_id, each) for each in own.cluster.alarms()]
            except KvraftError as error:
                warn(f"cannot read the alarms of cell {cell.cell_id} ({error.reason})")
    return sorted(found, key=lambda each: each[1].since)

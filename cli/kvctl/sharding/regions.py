"""Region labels: their arguments, `kvctl cell label`, and their part of `kvctl shard status`."""

from __future__ import annotations

from dataclasses import asdict
from typing import Any

import click

from kvctl import library
from kvctl.arguments.options import combined
from kvctl.cluster.connection import connect
from kvctl.printing.output import Columns, Table, show
from kvctl.settings import Command, Settings
from kvctl.sharding.cells import CELL_ID, find_cell, sharded_map
from kvctl.sharding.shard_plan import ids_text, outside_region
from kvraft.api.shard_ranges import span_text
from kvraft.api.shards import REGION_RULE, is_region

arguments = combined(
    click.argument("region", required=False), click.option("--clear", is_flag=True, help="Remove the label.")
)


def chosen(region: str | None, clear: bool) -> str:
    """Returns the label that REGION and --clear ask for, which is empty for none. Raises UsageError."""
    if (region is None) != clear:
        raise click.UsageError("give either a REGION or --clear")
    if region is not None and not is_region(region):
        raise click.UsageError(f"{region!r} is not a region name: use {REGION_RULE}")
    return region or ""


@click.command("label", cls=Command)
@click.argument("cell_id", metavar="CELL", type=CELL_ID)
@arguments
def label_cell(settings: Settings, *, cell_id: int, region: str | None, clear: bool) -> None:
    """Set the region of a cell.

    Shards with the same label ('kvctl shard label') can then move to it. Moves nothing. The last open cell of
    a region that has shards cannot leave it. See docs/operating/placement.md.

    \b
    kvctl cell label 1 eu
    kvctl cell label 1 --clear
    """
    region = chosen(region, clear)
    with connect(settings) as client:
        find_cell(sharded_map(client), cell_id)
        shard_map = client.cells.label(cell_id, region)
    strays = sum(shard_map.owners[each] == cell_id for each in outside_region(shard_map, shard_map.owners))
    note = f"shards that it holds outside their region: {strays:,}; move them with 'kvctl shard plan'"
    done = f"cell {cell_id} is in region {region}" if region else f"cell {cell_id} has no region"
    show(settings, find_cell(shard_map, cell_id), done, notes=[note] if strays else [])


def report(shard_map: library.ShardMap) -> list[dict[str, Any]]:
    """Returns each labeled range, the cells of its region, and how many of its shards are elsewhere."""
    outside = set(outside_region(shard_map, shard_map.owners))
    return [
        {
            **asdict(each),
            "cell_ids": [cell.cell_id for cell in shard_map.live_cells if cell.region == each.region],
            "misplaced_shards": len(outside.intersection(each.shards)),
        }
        for each in shard_map.regions
    ]


def tables(shard_map: library.ShardMap) -> list[str | Table[Any]]:
    """Returns `report` as text, or nothing if no shard has a label."""
    columns: Columns[dict[str, Any]] = {
        "SHARDS": lambda row: span_text(row["first_shard"], row["shard_count"]),
        "REGION": lambda row: row["region"],
        "CELLS": lambda row: ids_text(row["cell_ids"]),
        "MISPLACED": lambda row: row["misplaced_shards"],
    }
    return ["", Table(columns, report(shard_map))] if shard_map.regions else []

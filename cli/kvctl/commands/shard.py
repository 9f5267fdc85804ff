"""kvctl shard"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import asdict
from pathlib import Path
from typing import Any

import click

from kvctl import library
from kvctl.arguments.parameters import TEXT
from kvctl.cluster.connection import connect
from kvctl.failure import refuse
from kvctl.groups import CommandGroup
from kvctl.input_output import INPUT, OUTPUT
from kvctl.printing.output import Columns, Table, show, show_each, to_document, warn
from kvctl.process.files import STDOUT, open_output, read_input_text
from kvctl.settings import Command, Settings
from kvctl.sharding import regions, shard_plan, shard_usage, weighted_plan
from kvctl.sharding.cells import CELL_ID, find_cell, known_map, sharded_map
from kvctl.sharding.moving import Mover, move_shards_option, safety_options
from kvctl.sharding.shard_plan import Plan, PlannedMove, shards_text
from kvraft.api import text_files
from kvraft.api.shard_ranges import span_text
from kvraft.api.shards import SHARDS, shard_of
from kvraft.config.values import seconds

TOLERANCE, PERIOD_S = 15, 60
_MOVE_COLUMNS: Columns[PlannedMove | library.ShardMove] = {
    "SHARDS": lambda each: span_text(each.first_shard, each.shard_count),
    "FROM": lambda each: each.source,
    "TO": lambda each: each.destination,
}


@click.group(cls=CommandGroup)
def shard() -> None:
    """Plan, run and inspect moves of shards between cells.

    Users and groups are hashed into 1,024 shards, and each shard belongs to one cell. A shard stays available
    while it moves, except for a brief pause. See docs/operating/sharding.md.

    \b
    kvctl shard plan -f plan.json
    kvctl shard apply plan.json
    kvctl shard status
    """


_file_option = click.option(
    "-f", "--file", type=OUTPUT, metavar="FILE", help="Also save the plan, for 'kvctl shard apply'."
)


@shard.command(cls=Command)
@_file_option
@click.option(
    "--by",
    type=click.Choice(["count", *shard_usage.MEASURES]),
    default="count",
    show_default=True,
    help="What to spread: the number of shards, their size, or their commands per second.",
)
@click.option(
    "--tolerance",
    type=click.IntRange(1, 100),
    metavar="PERCENT",
    help="With --by bytes or load: move nothing while every cell is this close to its share "
    f"(default: {TOLERANCE}).",
)
@click.option(
    "--min-period",
    "period_s",
    type=seconds(1, 300),
    help=f"With --by load: refuse rates that cover less time than this (default: {PERIOD_S}s).",
)
@move_shards_option
def plan(
    settings: Settings,
    *,
    file: Path | None,
    by: str,
    tolerance: int | None,
    period_s: float | None,
    move_shards: int,
) -> None:
    """Plan an even spread of shards over the open cells.

    The plan moves few shards, empties draining cells, and takes labeled shards to their regions. By bytes or
    load, it also leaves each destination below its space alarm, and warns of an imbalance that it cannot
    remove. This command changes nothing in the cluster. See docs/operating/placement.md.

    \b
    kvctl shard plan -f plan.json
    kvctl shard plan --by load -f plan.json
    """
    if tolerance is not None and by == "count":
        raise click.UsageError("--tolerance needs --by bytes or --by load")
    if period_s is not None and by != "load":
        raise click.UsageError("--min-period needs --by load")
    with connect(settings) as client:
        shard_map = _settled_map(client)
        if by == "count":
            planned, even = shard_plan.balance(shard_map, move_shards), "the shards are spread evenly"
            _show_plan(settings, shard_map, planned, file, even)
            return
        weights = shard_usage.weights(client, shard_map, by, period_s or PERIOD_S)
    try:
        outcome = weighted_plan.balance(shard_map, weights, (tolerance or TOLERANCE) / 100, move_shards)
    except weighted_plan.NoSpaceError as error:
        refuse(f"{error}; add a cell or disk space", "NO_SPACE")
    for warning in outcome.warnings:
        warn(warning)
    before, after = (weights.totals(each) for each in (shard_map.owners, outcome.plan.owners_after))
    measure = weights.measure
    columns: Columns[library.Cell] = {
        f"{measure.heading} BEFORE": lambda each: measure.text(before[each.cell_id]),
        f"{measure.heading} AFTER": lambda each: measure.text(after[each.cell_id]),
    }
    cells = [{"cell_id": each, "before": before[each], "after": after[each]} for each in sorted(before)]
    details = {"by": by, "cells": cells, "warnings": outcome.warnings}
    _show_plan(settings, shard_map, outcome.plan, file, outcome.verdict, columns=columns, details=details)


def _settled_map(client: library.SyncClient) -> library.ShardMap:
    shard_map = sharded_map(client)
    if shard_map.moves:
        refuse("shards are moving; wait for them or abort the moves (see 'kvctl shard status')", "MOVING")
    return shard_map


def _show_plan(
    settings: Settings,
    shard_map: library.ShardMap,
    planned: Plan,
    file: Path | None,
    verdict: str,
    *,
    columns: Columns[library.Cell] | None = None,
    details: Mapping[str, object] | None = None,
    advice: str = "nothing was changed; save the plan with --file and run 'kvctl shard apply'",
) -> None:
    """Saves and prints a plan. `verdict` says why an empty one is empty."""
    if file is not None:
        with open_output(file, may_compress=False) as out:
            out.write(f"{to_document(asdict(planned))}\n".encode())
    if file == STDOUT:
        return
    before, after = Counter(planned.owners_before), Counter(planned.owners_after)
    cells = Table(
        {
            "CELL": lambda each: each.cell_id,
            "STATE": lambda each: each.state,
            "BEFORE": lambda each: before[each.cell_id],
            "AFTER": lambda each: after[each.cell_id],
            **(columns or {}),
            **_region_column(shard_map),
        },
        shard_map.live_cells,
    )
    answer = {**asdict(planned), **(details or {})}
    if not planned.moves:
        show(settings, answer, cells, f"{verdict}; there is nothing to move")
        return
    summary = (
        f"shards to move: {sum(each.shard_count for each in planned.moves):,}; moves: {len(planned.moves):,}"
    )
    notes = [advice] if file is None else []
    show(settings, answer, Table(_MOVE_COLUMNS, planned.moves), "", cells, summary, notes=notes)


def _region_column(shard_map: library.ShardMap) -> Columns[library.Cell]:
    return {"REGION": lambda each: each.region} if any(each.region for each in shard_map.cells) else {}


@shard.command(cls=Command)
@click.argument("file", type=INPUT)
@safety_options
def apply(settings: Settings, /, *, file: Path, **safety: Any) -> None:
    """Run the moves of a plan and wait for them.

    Refuses a plan if cells or shards have changed since, other than by the plan itself. Stops with exit code
    1 on an alarm, or if a move keeps failing or is aborted. A space alarm does not stop it from moving
    shards off that cell. After any interruption, the running moves finish; run the command again to resume.

    \b
    kvctl shard apply plan.json
    """
    try:
        planned = shard_plan.parse(read_input_text(file, text_files.DOCUMENT_BYTES_MAX))
    except ValueError as error:
        raise click.UsageError(f"{file} is not a valid plan: {error}") from None
    with connect(settings) as client, Mover(settings, client, **safety) as mover:
        if conflict := planned.conflict(sharded_map(client)):
            refuse(f"the plan is stale: {conflict}. Nothing was changed; create a new plan", "PLAN_STALE")
        mover.run(planned.moves)


def _shards(_: click.Context, __: click.Parameter, text: str) -> range:
    match = re.fullmatch(r"([0-9]{1,4})(?:-([0-9]{1,4}))?", text)
    shards = range(0) if match is None else range(int(match[1]), int(match[2] or match[1]) + 1)
    if not shards or shards.stop > SHARDS:
        raise click.BadParameter(f"{text!r} is not a shard or a range FIRST-LAST within 0-{SHARDS - 1}")
    return shards


@shard.command(cls=Command)
@click.argument("shards", metavar="FIRST[-LAST]", callback=_shards)
@click.option(
    "--to", "destination", type=CELL_ID, required=True, metavar="CELL", help="The destination cell."
)
@click.option("--ignore-regions", is_flag=True, help="Move shards even if the cell is not in their region.")
@move_shards_option
@safety_options
def move(
    settings: Settings,
    /,
    *,
    shards: range,
    destination: int,
    ignore_regions: bool,
    move_shards: int,
    **safety: Any,
) -> None:
    """Move a shard or a range of shards to a cell.

    Waits for the moves, and stops as 'kvctl shard apply' does. Shards that the cell owns are skipped. Refuses
    to take a labeled shard out of its region; after --ignore-regions, the next plan moves it back.

    \b
    kvctl shard move 17 --to 2
    kvctl shard move 512-575 --to 1
    """
    with connect(settings) as client, Mover(settings, client, **safety) as mover:
        shard_map = sharded_map(client)
        if find_cell(shard_map, destination).state != "open":
            refuse(f"cell {destination} is draining and receives no shards", "CELL_CHANGE_REFUSED")
        for other in shard_map.moves:
            if other.destination != destination and set(other.shards) & set(shards):
                problem = f"a move of {shards_text(other.shards)} to cell {other.destination} is in progress"
                refuse(problem, "CELL_CHANGE_REFUSED")
        for each in () if ignore_regions else shard_plan.outside_region(shard_map, [destination] * SHARDS):
            if each in shards and shard_map.owners[each] != destination:
                problem = f"{shard_plan.region_text(shard_map, each)}, and cell {destination} is not in it"
                refuse(f"{problem}; change the label, or pass --ignore-regions", "CELL_CHANGE_REFUSED")
        moves = shard_plan.moves_to(shard_map.owners, dict.fromkeys(shards, destination), move_shards)
        mover.run(moves, ignore_regions=ignore_regions)


@shard.command(cls=Command)
@click.argument("shards", metavar="FIRST[-LAST]", callback=_shards)
@regions.arguments
@_file_option
@move_shards_option
def label(
    settings: Settings, *, shards: range, region: str | None, clear: bool, file: Path | None, move_shards: int
) -> None:
    """Assign shards to a region, and plan their moves.

    Labeled shards move only to cells with the same label ('kvctl cell label'). The label takes effect at
    once; the shards stay where they are until you apply this plan or any later one. The plan covers all
    shards that are outside their region.

    \b
    kvctl shard label 0-511 eu -f plan.json
    kvctl shard apply plan.json
    kvctl shard label 0-511 --clear
    """
    region = regions.chosen(region, clear)
    with connect(settings) as client:
        _settled_map(client)
        shard_map = client.cells.label_shards(shards.start, len(shards), region)
    leaving = shard_plan.outside_region(shard_map, shard_map.owners)
    planned = shard_plan.relocate(shard_map, leaving, move_shards)
    done = (
        f"labeled {shards_text(shards)} with region {region}"
        if region
        else f"cleared the label of {shards_text(shards)}"
    )
    advice = f"{done}; to move the shards, repeat the command with --file and run 'kvctl shard apply'"
    _show_plan(settings, shard_map, planned, file, done, advice=advice)


@shard.command("new-id", cls=Command)
@click.argument("region", type=TEXT)
@click.option("--prefix", type=TEXT, default="", metavar="TEXT", help="Begin each ID with this text.")
@click.option(
    "-n",
    "--count",
    type=click.IntRange(1, 1_000_000),
    default=1,
    show_default=True,
    metavar="N",
    help="Number of IDs.",
)
def new_id(settings: Settings, *, region: str, prefix: str, count: int) -> None:
    """Generate user or group IDs that belong in a region.

    Each is a random UUID that hashes to a shard with that label. Nothing is created.

    \b
    kvctl shard new-id eu
    kvctl shard new-id eu --prefix group- -n 10
    """
    with connect(settings) as client:
        shard_map = sharded_map(client)
    try:
        ids = [shard_map.new_id(region, prefix) for _ in range(count)]
    except ValueError as error:
        refuse(str(error), "REGION_NOT_FOUND")
    show_each(settings, [{"id": each, "shard": shard_of(each)} for each in ids], lambda row: str(row["id"]))


@shard.command(cls=Command)
@click.option("--top", type=click.IntRange(1, SHARDS), metavar="N", help="Also list the N busiest shards.")
@click.option(
    "--by",
    type=click.Choice(list(shard_usage.MEASURES)),
    default="load",
    show_default=True,
    help="The order of --top.",
)
def status(settings: Settings, *, top: int | None, by: str) -> None:
    """Show each cell's shards, size and load, and the moves.

    SIZE counts keys and values, and AVAILABLE is how much more a cell takes before a space alarm. COMMANDS/S
    is the average over the last 5 minutes; PERIOD is shorter after a move or a restart.

    PHASE is queued, copying, frozen (the shards are paused), verified or committed. ROWS counts the rows that
    the destination has received. RETRIES counts restarts, such as after a leader change.

    \b
    kvctl shard status
    kvctl shard status --top 10 --by bytes
    kvctl shard status -o json | jq '.moves | length'
    """
    with connect(settings) as client:
        shard_map = sharded_map(client)
        cells = client.cells.list()
        usages = shard_usage.available(client, cells)
    if top is not None and not usages:
        refuse("no cell reports the size and load of its shards", "NOT_MEASURED")
    figures, tables = shard_usage.report(shard_map, usages, top, by)
    ranges = list(shard_plan.ranges_of(shard_map.owners))
    owners = Table(
        {
            "CELL": lambda each: each.cell_id,
            "COUNT": lambda each: shard_map.owners.count(each.cell_id),
            "SHARDS": lambda cell: " ".join(
                span_text(each.first_shard, each.shard_count)
                for each in ranges
                if each.cell_id == cell.cell_id
            ),
        },
        shard_map.live_cells,
    )
    progress = {each: _progress(each, cells) for each in shard_map.moves}
    columns: Columns[library.ShardMove] = {
        **_MOVE_COLUMNS,
        "PHASE": lambda each: progress[each][0],
        "ROWS": lambda each: progress[each][1],
        "RETRIES": lambda each: each.retries,
    }
    moves = [{**asdict(each), "phase": phase, "rows": rows} for each, (phase, rows) in progress.items()]
    show(
        settings,
        {
            "version": shard_map.version,
            "ranges": ranges,
            "moves": moves,
            "regions": regions.report(shard_map),
            **figures,
        },
        owners,
        *tables,
        *regions.tables(shard_map),
        *(("", Table(columns, shard_map.moves)) if moves else ("no shards are moving",)),
        notes=[f"cell {each.cell.cell_id} is unreachable: {each.error}" for each in cells if each.error],
    )


def _progress(move: library.ShardMove, cells: Sequence[library.CellStatus]) -> tuple[str, int]:
    """Returns the phase of a move and the number of rows at its destination."""
    parts = [part for cell in cells for part in cell.moves if part.move_id == move.move_id]
    phases = {str(part.phase) for part in parts}
    rows = max((part.rows for part in parts), default=0)
    if move.committed:
        return "committed", rows
    if phase := next((each for each in ("verified", "frozen") if each in phases), ""):
        return phase, rows
    if phases & {"copying", "receiving"}:
        return "copying", rows
    is_unknown = any(cell.error and cell.cell.cell_id == move.source for cell in cells)
    return "unknown" if is_unknown else "queued", rows


@shard.command(cls=Command)
@click.argument("number", metavar="SHARD", type=click.IntRange(0, SHARDS - 1))
def abort(settings: Settings, *, number: int) -> None:
    """Cancel the move that includes a shard.

    The source keeps all shards of that move. A committed move cannot be aborted: move the shards back
    instead. Exits with code 1 if the shard is not moving.

    \b
    kvctl shard abort 17
    """
    with connect(settings) as client:
        found = _move_of(sharded_map(client), number)
        if found is None:
            refuse(f"shard {number} is not moving", "NOT_MOVING")
        if client.cells.abort(number).owners[number] != found.source:
            refuse(f"shard {number} has already moved to cell {found.destination}", "NOT_MOVING")
    show(settings, found, f"aborted; cell {found.source} keeps {shards_text(found.shards)}")


def _move_of(shard_map: library.ShardMap, number: int) -> library.ShardMove | None:
    return next((each for each in shard_map.moves if number in each.shards), None)


@shard.command(cls=Command)
@click.argument("ids", metavar="ID...", nargs=-1, required=True)
def locate(settings: Settings, *, ids: tuple[str, ...]) -> None:
    """Show the shard and cell of users or groups.

    The user or group need not exist.

    \b
    kvctl shard locate alice family
    """
    with connect(settings) as client:
        shard_map = known_map(client)
    rows = []
    for each in ids:
        moving = _move_of(shard_map, shard_of(each))
        target = None if moving is None or moving.committed else moving.destination
        rows.append(
            {
                "id": each,
                "shard": shard_of(each),
                "cell_id": shard_map.cell_of(each),
                "moving_to": target,
                "region": shard_map.region_of(each),
            }
        )
    columns: Columns[dict[str, object]] = {
        "ID": lambda row: row["id"],
        "SHARD": lambda row: row["shard"],
        "CELL": lambda row: row["cell_id"],
        "MOVING TO": lambda row: row["moving_to"],
    }
    show_each(
        settings, rows, {**columns, "REGION": lambda row: row["region"]} if shard_map.regions else columns
    )

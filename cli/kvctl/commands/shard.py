"""kvctl shard"""

from __future__ import annotations

import re
from collections import Counter
from dataclasses import asdict
from pathlib import Path
from typing import TYPE_CHECKING

import click

from kvctl import shard_plan
from kvctl.cells import CELL_ID, find_cell, known_map, refuse, sharded_map
from kvctl.connection import connect
from kvctl.files import whole
from kvctl.groups import CommandGroup
from kvctl.moving import Mover, Safety, move_shards_option, safety_options
from kvctl.output import Columns, Table, show, show_each, to_document
from kvctl.parameters import FILE, FILE_THAT_EXISTS
from kvctl.settings import Command, Settings, pass_settings
from kvctl.shard_plan import PlannedMove, shards_text, span_text
from kvraft.api import text_files
from kvraft.api.shards import SHARDS, shard_of

if TYPE_CHECKING:
    from collections.abc import Sequence

    from kvraft.client import CellStatus, ShardMap, ShardMove

_MOVE_COLUMNS: Columns[PlannedMove | ShardMove] = {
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


@shard.command(cls=Command)
@click.option("-f", "--file", type=FILE, metavar="FILE", help="Also save the plan, for 'kvctl shard apply'.")
@move_shards_option
@pass_settings
def plan(settings: Settings, *, file: Path | None, move_shards: int) -> None:
    """Plan an even spread of shards over the open cells.

    The plan moves as few shards as possible and empties draining cells. It counts shards, not their size or
    load. This command changes nothing in the cluster.

    \b
    kvctl shard plan -f plan.json
    """
    with connect(settings) as client:
        shard_map = sharded_map(client)
    if shard_map.moves:
        refuse("shards are moving; wait for them or abort the moves (see 'kvctl shard status')", "MOVING")
    planned = shard_plan.balance(shard_map, move_shards)
    if file is not None:
        with whole(file, packs=False) as out:
            out.write(f"{to_document(asdict(planned))}\n".encode())
    before, after = Counter(planned.owners_before), Counter(planned.owners_after)
    cells = Table(
        {
            "CELL": lambda each: each.cell_id,
            "STATE": lambda each: each.state,
            "BEFORE": lambda each: before[each.cell_id],
            "AFTER": lambda each: after[each.cell_id],
        },
        shard_map.live_cells,
    )
    if not planned.moves:
        show(settings, planned, cells, "the shards are spread evenly; there is nothing to move")
        return
    summary = (
        f"shards to move: {sum(each.shard_count for each in planned.moves):,}; moves: {len(planned.moves):,}"
    )
    notes = (
        ["nothing was changed; save the plan with --file and run 'kvctl shard apply'"] if file is None else []
    )
    show(settings, planned, Table(_MOVE_COLUMNS, planned.moves), "", cells, summary, notes=notes)


@shard.command(cls=Command)
@click.argument("file", type=FILE_THAT_EXISTS)
@safety_options
@pass_settings
def apply(settings: Settings, *, file: Path, max_retries: int, ignore_alarms: bool) -> None:
    """Run the moves of a plan and wait for them.

    Refuses a plan if cells or shards have changed since, other than by the plan itself. Stops with exit code
    1 on an alarm, or if a move keeps failing or is aborted. A space alarm does not stop it from moving
    shards off that cell. After any interruption, the running moves finish; run the command again to resume.

    \b
    kvctl shard apply plan.json
    """
    try:
        planned = shard_plan.parse(text_files.decode(file.read_bytes(), str(file)))
    except ValueError as error:
        raise click.UsageError(f"{file} is not a valid plan: {error}") from None
    with connect(settings) as client, Mover(settings, client, Safety(max_retries, ignore_alarms)) as mover:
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
@move_shards_option
@safety_options
@pass_settings
def move(
    settings: Settings,
    *,
    shards: range,
    destination: int,
    move_shards: int,
    max_retries: int,
    ignore_alarms: bool,
) -> None:
    """Move a shard or a range of shards to a cell.

    Waits for the moves, and stops as 'kvctl shard apply' does. Shards that the cell owns are skipped.

    \b
    kvctl shard move 17 --to 2
    kvctl shard move 512-575 --to 1
    """
    with connect(settings) as client, Mover(settings, client, Safety(max_retries, ignore_alarms)) as mover:
        shard_map = sharded_map(client)
        if find_cell(shard_map, destination).state != "open":
            refuse(f"cell {destination} is draining and receives no shards", "CELL_CHANGE_REFUSED")
        for other in shard_map.moves:
            if other.destination != destination and set(other.shards) & set(shards):
                problem = f"a move of {shards_text(other.shards)} to cell {other.destination} is in progress"
                refuse(problem, "CELL_CHANGE_REFUSED")
        mover.run(shard_plan.moves_to(shard_map.owners, dict.fromkeys(shards, destination), move_shards))


@shard.command(cls=Command)
@pass_settings
def status(settings: Settings) -> None:
    """Show the shards of each cell and the current moves.

    PHASE is queued, copying, frozen (the shards are paused), verified or committed. ROWS counts the rows that
    the destination has received. RETRIES counts restarts, such as after a leader change.

    \b
    kvctl shard status
    kvctl shard status -o json | jq '.moves | length'
    """
    with connect(settings) as client:
        shard_map = sharded_map(client)
        cells = client.cells.list()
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
    columns: Columns[ShardMove] = {
        **_MOVE_COLUMNS,
        "PHASE": lambda each: progress[each][0],
        "ROWS": lambda each: progress[each][1],
        "RETRIES": lambda each: each.retries,
    }
    moves = [{**asdict(each), "phase": phase, "rows": rows} for each, (phase, rows) in progress.items()]
    show(
        settings,
        {"version": shard_map.version, "ranges": ranges, "moves": moves},
        owners,
        *(("", Table(columns, shard_map.moves)) if moves else ("no shards are moving",)),
        notes=[f"cell {each.cell.cell_id} is unreachable: {each.error}" for each in cells if each.error],
    )


def _progress(move: ShardMove, cells: Sequence[CellStatus]) -> tuple[str, int]:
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
@pass_settings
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


def _move_of(shard_map: ShardMap, number: int) -> ShardMove | None:
    return next((each for each in shard_map.moves if number in each.shards), None)


@shard.command(cls=Command)
@click.argument("ids", metavar="ID...", nargs=-1, required=True)
@pass_settings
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
            {"id": each, "shard": shard_of(each), "cell_id": shard_map.cell_of(each), "moving_to": target}
        )
    columns: Columns[dict[str, object]] = {
        "ID": lambda row: row["id"],
        "SHARD": lambda row: row["shard"],
        "CELL": lambda row: row["cell_id"],
        "MOVING TO": lambda row: row["moving_to"],
    }
    show_each(settings, rows, columns)

"""kvctl cell"""

from __future__ import annotations

from functools import partial
from pathlib import Path
from typing import Any

import click

from kvctl import library
from kvctl.cluster.audit_log import entries_from, write_export
from kvctl.cluster.connection import checked, connect
from kvctl.failure import refuse, unavailable_error
from kvctl.groups import CommandGroup
from kvctl.input_output import OUTPUT
from kvctl.printing.output import Columns, print_note, show, show_each, warn
from kvctl.process.files import STDOUT
from kvctl.settings import Command, Settings
from kvctl.sharding import cell_rejoin, shard_plan
from kvctl.sharding.cells import CELL_ID, connect_cell, find_cell, sharded_map
from kvctl.sharding.moving import Mover, move_shards_option, safety_options
from kvctl.sharding.regions import label_cell
from kvraft.api import text_files
from kvraft.api.shards import CELL_ID_MAX
from kvraft.process.output_files import is_stream

_COLUMNS: Columns[library.CellStatus] = {
    "CELL": lambda each: each.cell.cell_id,
    "STATE": lambda each: each.cell.state,
    "SHARDS": lambda each: each.shard_count,
    "LEADER": lambda each: _fault(each) if each.error else each.leader_id,
    "REVISION": lambda each: None if each.error else each.revision,
    "LEVEL": lambda each: None if each.error else each.feature_level,
    "OUTBOX": lambda each: None if each.error else each.outbox_entries,
    "ENDPOINTS": lambda each: ",".join(each.cell.endpoints),
}
_FIRST_CELL = "the cluster is now sharded: each backup is a directory, also for backup_command"


@click.group(cls=CommandGroup)
def cell() -> None:
    """Add, list, drain, remove and rejoin cells.

    A cell is one Raft group. An unsharded cluster is cell 0. See docs/operating/sharding.md.

    \b
    kvctl cell add 1 10.0.1.1:7002 10.0.1.2:7002 10.0.1.3:7002
    kvctl cell list
    """


cell.add_command(label_cell)


@cell.command(cls=Command)
@click.argument("cell_id", metavar="CELL", type=click.IntRange(1, CELL_ID_MAX))
@click.argument("peers", metavar="PEER_ADDRESS...", nargs=-1, required=True)
def add(settings: Settings, *, cell_id: int, peers: tuple[str, ...]) -> None:
    """Add a running, empty cell to the cluster.

    Start its nodes first, with this cluster's name and --cell CELL. The new cell owns no shards until you
    move some to it. Adding the first cell makes the cluster sharded, which cannot be undone. For an existing
    cell, this records new addresses, as needed after a restore of all cells.

    \b
    kvctl cell add 1 10.0.1.1:7002 10.0.1.2:7002 10.0.1.3:7002
    """
    addresses = [address for each in peers for address in text_files.split_list(each)]
    with connect(settings) as client, checked():
        before = client.cells.shard_map()
        added = find_cell(client.cells.add(cell_id, addresses), cell_id)
    if any(each.cell_id == cell_id for each in before.cells):
        show(settings, added, f"recorded the addresses of cell {cell_id}")
    else:
        notes = [] if before.is_sharded else [_FIRST_CELL]
        show(settings, added, f"cell {cell_id} added; give it shards with 'kvctl shard plan'", notes=notes)


@cell.command("list", cls=Command)
def list_(settings: Settings) -> None:
    """List the cells and their status.

    OUTBOX counts the cross-shard effects that a cell has yet to deliver. Exits with code 3 if a cell is
    unreachable from the responding node, or mismatched: its nodes are empty, have not rejoined after a
    restore, or do not agree with the shard map.

    \b
    kvctl cell list
    kvctl cell list -o json | jq -r '.cell.members[].client_address'
    """
    with connect(settings) as client:
        cells = client.cells.list()
    has_regions = any(each.cell.region for each in cells)
    show_each(
        settings, cells, {**_COLUMNS, "REGION": lambda each: each.cell.region} if has_regions else _COLUMNS
    )
    if problems := [
        f"cell {each.cell.cell_id} is {_fault(each)}: {each.error}" for each in cells if each.error
    ]:
        raise unavailable_error("\n".join(problems), "UNHEALTHY")


def _fault(status: library.CellStatus) -> str:
    return "mismatched" if status.mismatched else "unreachable"


@cell.command(cls=Command)
@click.argument("cells", metavar="CELL[,CELL]...")
@click.argument("peers", metavar="[PEER_ADDRESS]...", nargs=-1)
@click.option(
    "--allow-empty-shards",
    is_flag=True,
    help="Accept the loss of shards that the cell owns but has no data of.",
)
@click.option("--no-wait", is_flag=True, help="Only start the rejoin.")
def rejoin(
    settings: Settings, *, cells: str, peers: tuple[str, ...], allow_empty_shards: bool, no_wait: bool
) -> None:
    """Return restored or recovered cells to the cluster.

    Run it after 'kvraft restore --rejoin' or 'kvraft recover', once the cell's first node is running, with a
    healthy cell in --endpoints. Give the cell's peer addresses if they have changed. The command waits until
    the cell serves and references between cells are repaired, and reports what was lost. It can be repeated.
    It is refused while the cell's earlier nodes are healthy, and fences them otherwise.

    Name all restored cells at once, separated by commas. If no cell is healthy, use the endpoints of cell 0.

    \b
    kvctl cell rejoin 1
    kvctl cell rejoin 0,1,2
    kvctl --endpoints 10.0.1.1:7001 cell rejoin 0 10.0.9.1:7002
    """
    addresses = [address for each in peers for address in text_files.split_list(each)]
    context = click.get_current_context()
    cell_ids = sorted({CELL_ID(each, None, context) for each in text_files.split_list(cells) or [cells]})
    if addresses and len(cell_ids) > 1:
        raise click.UsageError("peer addresses belong to one cell: rejoin each with --no-wait, cell 0 last")
    with connect(settings) as client, checked():
        cell_rejoin.check_reachable(client)
        patient = client.with_timeout(settings.timeout_s + cell_rejoin.CHECKS_S)

        def approve(cell_id: int) -> int:
            return patient.cells.rejoin(cell_id, addresses, allow_empty_shards=allow_empty_shards)

        # Cell 0 is last, because it needs all the others.
        incarnations = {each: approve(each) for each in sorted(cell_ids, key=lambda each: each == 0)}
        for cell_id in cell_ids:
            if no_wait:
                answer = {"cell_id": cell_id, "incarnation": incarnations[cell_id]}
                show(
                    settings,
                    answer,
                    f"cell {cell_id} is rejoining; repeat the command to wait for its report",
                )
            else:
                restore = cell_rejoin.wait(client, cell_id, incarnations[cell_id], partial(approve, cell_id))
                show(settings, restore, *cell_rejoin.report(restore))
        if not no_wait and cell_rejoin.needs_finalization(client):
            warn("a cell has the data of an earlier release, and serves only after `kvctl upgrade finalize`")


@cell.command(cls=Command)
@click.argument("cell_id", metavar="CELL", type=CELL_ID)
@click.option("--undo", is_flag=True, help="Let the cell receive shards again. Moves nothing.")
@move_shards_option
@safety_options
def drain(settings: Settings, /, *, cell_id: int, undo: bool, move_shards: int, **safety: Any) -> None:
    """Move all shards off a cell.

    Marks the cell as draining, so that it receives no shards, and moves its shards to the open cells that
    have the fewest, within each shard's region. Stops as 'kvctl shard apply' does; run it again to resume.

    \b
    kvctl cell drain 2
    """
    with connect(settings) as client, Mover(settings, client, **safety) as mover:
        shard_map = sharded_map(client)
        if undo:
            show(
                settings,
                find_cell(client.cells.drain(cell_id, undo=True), cell_id),
                f"cell {cell_id} is open",
            )
            return
        if any(each.destination == cell_id for each in shard_map.moves):
            refuse(f"shards are moving to cell {cell_id}; wait for them or abort the moves", "MOVING")
        if set(shard_plan.open_cells(shard_map)) - {cell_id}:  # otherwise the cluster refuses
            mover.check_health(shard_map, shard_plan.drain(shard_map, cell_id, move_shards).moves)
        mover.run(shard_plan.drain(client.cells.drain(cell_id), cell_id, move_shards).moves)


@cell.command(cls=Command)
@click.argument("cell_id", metavar="CELL", type=CELL_ID)
@click.option(
    "--audit-file", type=OUTPUT, metavar="FILE", help="Save the cell's audit log to this new file first."
)
@click.option(
    "--discard-audit-log", is_flag=True, help="Remove the cell even if that loses records of erasures."
)
def remove(settings: Settings, *, cell_id: int, audit_file: Path | None, discard_audit_log: bool) -> None:
    """Remove a drained cell permanently.

    Its ID cannot be used again. The cell's audit log is not copied to another cell. If it records erasures,
    save it with --audit-file: the restore of an older backup needs them.

    \b
    kvctl cell remove 2 --audit-file audit-cell2.jsonl
    """
    if audit_file is not None and audit_file.exists() and not is_stream(audit_file):
        raise click.UsageError(f"{audit_file} already exists")
    with connect(settings) as client:
        shard_map = sharded_map(client)
        found = next((each for each in shard_map.live_cells if each.cell_id == cell_id), None)
        # Otherwise the cluster refuses the removal, with its own reason.
        is_drained = found is not None and found.state == "draining" and cell_id not in (0, *shard_map.owners)
        if found is not None and is_drained and (audit_file is not None or not discard_audit_log):
            _keep_audit_log(settings, found, audit_file)
        client.cells.remove(cell_id)
    text = f"cell {cell_id} removed; stop its nodes and delete their data"
    if found is None:  # the cluster accepts a retry
        text = f"nothing was changed: cell {cell_id} was removed earlier"
        if audit_file is not None:
            refuse(f"cell {cell_id} was removed earlier, so {audit_file} was not written", "CELL_NOT_FOUND")
    if audit_file == STDOUT:
        print_note(text)
    else:
        show(settings, {"cell_id": cell_id, "removed": found is not None}, text)


def _keep_audit_log(settings: Settings, removed: library.Cell, file: Path | None) -> None:
    with connect_cell(settings, removed) as client:
        entries = entries_from(client, 0)
    if file is not None:
        write_export(file, [(removed.cell_id, entry) for entry in entries])
    elif any(entry.action == "erase-user" for entry in entries):
        refuse(
            f"the audit log of cell {removed.cell_id} records erasures, which the restore of an older backup "
            "needs: pass --audit-file or --discard-audit-log",
            "AUDIT_LOG_NEEDED",
        )

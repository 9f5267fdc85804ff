"""kvctl usage"""

from __future__ import annotations

from typing import Any

import click

from kvctl import library
from kvctl.cluster.connection import connect
from kvctl.cluster.endpoints import answering
from kvctl.commands.status import kinds_text, size_text
from kvctl.exit_codes import ExitCode
from kvctl.failure import Failure
from kvctl.printing.objects import fields_of
from kvctl.printing.output import Columns, show_each, warn
from kvctl.printing.progress import bar
from kvctl.settings import Command, Settings
from kvctl.sharding.cells import cell_option, endpoints_of, fail_if_incomplete, known_map, selected
from kvraft.api.limits import PAGE_SIZE_MAX

_COLUMNS: Columns[dict[str, Any]] = {
    "TYPE": lambda row: row["type"],
    "ID": lambda row: row["id"],
    "CELL": lambda row: row["cell_id"],
    "SIZE": lambda row: size_text(row["size_bytes"]),
    "DATA": lambda row: kinds_text(row["bytes_by_kind"]),
}


@click.command(cls=Command)
@click.option(
    "--limit",
    type=click.IntRange(1, PAGE_SIZE_MAX),
    default=10,
    show_default=True,
    metavar="N",
    help="List N users and N groups.",
)
@cell_option
def usage(settings: Settings, *, limit: int, cell_id: int | None) -> None:
    """List the users and groups with the most data.

    Scans one node of each cell, preferably a follower, with a fifth of a CPU core. SIZE counts the keys and
    values of history, queues and accounts. It excludes the content of media files, and the bodies of group
    messages in queues, which the members share. Requires admin access to the cluster. If a cell is
    unavailable, lists the others and exits with code 3.

    'kvctl status' shows the totals by kind of data without a scan.

    \b
    kvctl usage --limit 20
    kvctl usage -o json | jq -r 'select(.type == "user") | .id'
    """
    with connect(settings) as client:
        cells = selected(known_map(client), cell_id)
    found: dict[int, library.LargestOwners] = {}
    unavailable = []
    for cell in cells:
        try:
            found[0 if cell is None else cell.cell_id] = _scan(settings, cell, limit)
        except Failure as error:
            if cell is None or error.exit_code != ExitCode.UNAVAILABLE:
                raise
            warn(f"cell {cell.cell_id}: {error}")
            unavailable.append(cell.cell_id)
    rows = []
    for kind in ("user", "group"):
        # Two cells report an owner whose shard moved between their scans.
        by_id = {
            owner.id: {"type": kind, "cell_id": found_in, **fields_of(owner)}
            for found_in, largest in found.items()
            for owner in (largest.users if kind == "user" else largest.groups)
        }
        rows += sorted(by_id.values(), key=lambda row: (-row["size_bytes"], row["id"]))[:limit]
    show_each(settings, rows, _COLUMNS)
    fail_if_incomplete(unavailable)


def _scan(settings: Settings, cell: library.Cell | None, limit: int) -> library.LargestOwners:
    endpoints = None if cell is None else endpoints_of(cell)
    with connect(settings, endpoints=endpoints) as client:
        statuses = answering(client.cluster.status_of_all())
    followers = [
        endpoint
        for endpoint, status in statuses.items()
        if status.role is library.Role.FOLLOWER and status.header.leader_id and not status.alarms
    ]
    title = "scanning" if cell is None else f"scanning cell {cell.cell_id}"
    with (
        connect(settings, endpoints=",".join(followers) or endpoints) as client,
        bar(title, lambda: 1.0) as tell,
    ):
        return client.cluster.largest_owners(limit=limit, on_progress=lambda share: tell(share, ""))

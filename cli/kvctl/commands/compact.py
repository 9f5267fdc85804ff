"""kvctl compact"""

from __future__ import annotations

import time

import click

from kvctl.arguments.parameters import POSITIVE
from kvctl.cluster.connection import connect
from kvctl.cluster.endpoints import authorized, fencing_alarm, of_member
from kvctl.failure import refuse
from kvctl.printing.output import show
from kvctl.printing.progress import bar
from kvctl.settings import Command, Settings

_LOOK_S = 0.2
_QUEUED = "unless it restarts or must be reseeded, the node will still compact its state"


@click.command(cls=Command)
@click.argument("member_id", metavar="ID", type=POSITIVE)
def compact(settings: Settings, *, member_id: int) -> None:
    """Shrink a node's state file to reclaim disk space.

    A node reuses the space of deleted data but does not return it to the file system. This command makes the
    node copy its state into a smaller file, and waits for completion. The node keeps serving requests. Exits
    with code 5 (NO_SPACE) if the disk cannot hold the copy.

    Compaction is useful when 'kvctl status' shows STATE much smaller than FILE.

    \b
    kvctl compact 2
    """
    with connect(settings) as client:
        endpoint, before = of_member(authorized(client.cluster.status_of_all()), member_id)
        client.cluster.compact_state(endpoint)
        with bar("copying", lambda: before.state_bytes) as tell:
            while (status := client.cluster.status(endpoint)).compacted_bytes is not None:
                if not status.compacted_bytes and fencing_alarm(status):
                    break  # the node may wait indefinitely for a verdict on its state
                tell(status.compacted_bytes, "")
                time.sleep(_LOOK_S)
    before_mb, after_mb = (round(each.state_file_bytes / 1e6, 1) for each in (before, status))
    sizes = f"{before_mb:,.1f} MB to {after_mb:,.1f} MB"
    if problem := fencing_alarm(status):
        if status.compacted_bytes is not None:
            problem += f"; {_QUEUED}"
        elif after_mb < before_mb:
            problem += f"; its state file has nevertheless shrunk from {sizes}"
        refuse(problem, "DIVERGED")
    answer = {
        "member_id": member_id,
        "previous_file_bytes": before.state_file_bytes,
        "state_file_bytes": status.state_file_bytes,
    }
    show(settings, answer, f"compacted the state file of node {member_id} from {sizes}")

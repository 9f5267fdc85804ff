"""kvctl scrub"""

from __future__ import annotations

from contextlib import suppress

import click

from kvctl import library
from kvctl.arguments.parameters import POSITIVE
from kvctl.cluster.connection import PROBE_S, connect
from kvctl.cluster.endpoints import answering, authorized, fencing_alarm
from kvctl.exit_codes import ExitCode
from kvctl.failure import Failure, refuse, unavailable_error
from kvctl.printing.output import show, warn
from kvctl.printing.progress import bar
from kvctl.settings import Command, Settings
from kvctl.sharding.cells import cell_option, cells_of, map_if_available, selected, without_other_cells
from kvctl.sharding.unlisted import statuses_at, unlisted


@click.command(cls=Command)
@click.argument("member_id", metavar="[ID]", type=POSITIVE, required=False)
@cell_option
def scrub(settings: Settings, *, member_id: int | None, cell_id: int | None) -> None:
    """Scan the nodes' states for damage.

    Each member, or member ID of each cell, reads its whole state with a tenth of a CPU core, one after the
    other. It verifies every page and checksum, and compares the rows with its digest. Nodes also do this
    every `scan_interval_ms`.

    A damaged node stops leading and serving. The command then prints the remedy and exits with code 1. It
    exits with code 3 if a node could not be scanned.

    \b
    kvctl scrub
    kvctl scrub 2 --cell 1
    """
    with connect(settings) as client:
        answers = authorized(client.cluster.status_of_all())
        shard_map = map_if_available(client, answers, is_required=True)
    cells = [each for each in selected(shard_map, cell_id) if each is not None]
    answers = without_other_cells(answers, shard_map, cell_id)
    listed = answering(answers)
    if len(answers) == 1 and not settings.uses_admin_socket:
        # It may be a load balancer, which would choose the node.
        members = [each for status in listed.values() for each in status.members if each.incarnation]
        answers = statuses_at(settings, [each.client_address for each in members]) if members[1:] else answers
    answers |= statuses_at(settings, unlisted(answers, cells))
    by_endpoint, statuses = cells_of(answers, shard_map), answering(answers)
    nodes = {(by_endpoint[at] or 0, each.header.member_id): at for at, each in statuses.items()}
    wanted = sorted(each for each in nodes if member_id in (None, each[1]))
    missing = [] if member_id and len(wanted) >= max(1, len(cells)) else sorted(answers.keys() - statuses)
    if not wanted and not missing:
        refuse(f"there is no member {member_id}", "NODE_NOT_FOUND")
    damaged = 0
    for cell, node_id in wanted:
        name, endpoint = f"cell {cell}: " * bool(cells) + f"node {node_id}", nodes[cell, node_id]
        try:
            rows, problem = _scan(settings, name, endpoint, statuses[endpoint])
        except Failure as error:
            if error.exit_code == ExitCode.DENIED:
                raise
            warn(f"{name}: {error}")
            missing.append(endpoint)
            continue
        damaged += bool(problem)
        answer = {"cell_id": cell, "member_id": node_id, "scanned_rows": rows, "problem": problem}
        show(settings, answer, f"{name}: {problem or f'{rows:,} rows, no damage'}")
    if damaged:
        refuse(f"{damaged} of {len(wanted)} scanned nodes cannot serve reliably", "DIVERGED")
    if missing:
        raise unavailable_error(f"these nodes were not scanned: {', '.join(missing)}")


def _scan(settings: Settings, name: str, endpoint: str, status: library.Status) -> tuple[int, str]:
    """Returns the number of rows of a sound node, or the alarm of a fenced one. Raises Failure."""
    if problem := fencing_alarm(status):
        return 0, problem
    address = None if endpoint == settings.endpoints else endpoint
    with connect(settings, endpoints=address) as client, bar(f"scanning {name}", lambda: 1.0) as tell:
        try:
            return client.cluster.scan_state(on_progress=lambda share: tell(share, "")), ""
        except library.KvraftError as error:
            if error.reason == "DIVERGED":
                with suppress(library.KvraftError):  # the error also names the damage
                    problem = fencing_alarm(client.with_timeout(PROBE_S).cluster.status())
                return 0, problem or str(error)
            raise

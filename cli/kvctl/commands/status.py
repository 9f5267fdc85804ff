"""kvctl status"""

from __future__ import annotations

from collections.abc import Iterator, Mapping

import click

from kvctl import library
from kvctl.cluster.connection import connect
from kvctl.cluster.endpoints import answered, answering, authorized, healths, objects_of, unreachable
from kvctl.failure import unavailable_error
from kvctl.printing.output import Columns, Table, show
from kvctl.settings import Command, Settings
from kvctl.sharding.cells import (
    alarms_of_cells,
    cell_option,
    cells_of,
    endpoints_of,
    map_if_available,
    selected,
    without_other_cells,
)
from kvctl.sharding.unlisted import with_all_members
from kvraft import compiled

COLUMNS: Columns[tuple[str, library.Status | library.KvraftError]] = {
    "ENDPOINT": lambda row: row[0],
    "ID": answered(lambda each: each.header.member_id, lambda _: "-"),
    "ROLE": answered(lambda each: each.role, unreachable),
    "LEADER": answered(lambda each: each.header.leader_id or "none"),
    "TERM": answered(lambda each: each.header.term),
    "COMMIT": answered(lambda each: each.commit_index),
    "APPLIED": answered(lambda each: each.applied_index),
    "REVISION": answered(lambda each: each.header.revision),
    "DIGEST": answered(lambda each: f"{each.state_digest:016x}"),
    "STATE": answered(lambda each: size_text(each.state_bytes)),
    "FILE": answered(lambda each: size_text(each.state_file_bytes)),
    "LOG": answered(lambda each: size_text(each.log_bytes)),
    "VERSION": answered(lambda each: each.version),
    "LEVEL": answered(lambda each: each.feature_level),
    "ALARMS": answered(lambda each: len(each.alarms) or "none"),
}
OPTIONAL_COLUMNS = ("COMMIT", "LOG", "FILE", "DIGEST", "REVISION", "TERM", "LEADER", "LEVEL", "STATE")


@click.command(cls=Command)
@click.option(
    "--check",
    is_flag=True,
    help="Exit with code 3 (UNHEALTHY) if any member is unreachable, has no leader or has an alarm.",
)
@click.option(
    "--all-cells",
    is_flag=True,
    help="List every member of every cell, also in JSON.",
)
@cell_option
def status(settings: Settings, *, check: bool, all_cells: bool, cell_id: int | None) -> None:
    """Show the status, alarms and auth state of each node.

    Queries the endpoints and then all other members, and works without a leader. JSON output lists the other
    members with --check or --all-cells. Exits with code 3 if no endpoint responds. Use 'kvctl health' to
    check cluster availability.

    Healthy nodes with the same APPLIED index have the same DIGEST. FILE is the size of the state file, and
    STATE is the part in use. A line for each cell shows its data by kind; the rest of STATE is page overhead.

    On a sharded cluster, IDs, indexes, revisions and digests are per cell. A narrow terminal shows fewer
    columns; pipe the output to get all.

    \b
    kvctl --endpoints 10.0.0.1:7001,10.0.0.2:7001,10.0.0.3:7001 status
    kvctl status -o json | jq '.[] | select(.role == "leader") | .endpoint'
    """
    with connect(settings) as client:
        answers = authorized(client.cluster.status_of_all())
        shard_map = map_if_available(client, answers, is_required=check or all_cells or cell_id is not None)
        cells = [each for each in selected(shard_map, cell_id) if each] if answering(answers) else []
        alarms = alarms_of_cells(client, cell_id) if check and shard_map.is_sharded else []
    required = ",".join(
        each for cell in cells for each in cell.endpoints if all_cells and each not in answers
    )
    if not (answers := without_other_cells(answers, shard_map, cell_id)):
        required = endpoints_of(cells[0])
    if required:
        with connect(settings, endpoints=required) as client:
            answers |= client.cluster.status_of_all()
    if check or all_cells or not settings.as_json:
        answers = with_all_members(settings, answers, cells)
    _show(settings, answers, shard_map)
    if not answering(answers):
        cause = next(iter(answers.values()))
        raise unavailable_error(f"no endpoint is reachable: {cause}")
    found = [each for each in healths(answers) if not each.is_healthy]
    problems = [f"{each.endpoint}: {each.text}" for each in found] + [each.message for _, each in alarms]
    problems += [f"cell {each.cell_id} has no addresses" for each in cells if not each.endpoints]
    if check and problems:
        raise unavailable_error("\n".join(problems), "UNHEALTHY")


def _show(
    settings: Settings, answers: dict[str, library.Status | library.KvraftError], shard_map: library.ShardMap
) -> None:
    cells = cells_of(answers, shard_map) if shard_map.is_sharded else {}
    objects, columns = objects_of(answers), COLUMNS
    if shard_map.is_sharded:
        objects = [{**each, "cell_id": cells[each["endpoint"]]} for each in objects]
        columns = {"ENDPOINT": COLUMNS["ENDPOINT"], "CELL": lambda row: cells[row[0]], **COLUMNS}
    lines = [*_data(answers, cells), *_notes(answering(answers))]
    show(settings, objects, Table(columns, answers.items(), OPTIONAL_COLUMNS), *lines)


def size_text(size_bytes: int) -> str:
    """Returns a size with a decimal unit."""
    from rich.filesize import decimal

    return decimal(size_bytes)


def kinds_text(bytes_by_kind: Mapping[str, int]) -> str:
    """Returns the kinds of data with their sizes, largest first."""
    ranked = sorted(bytes_by_kind.items(), key=lambda item: -item[1])
    return ", ".join(f"{kind} {size_text(size_bytes)}" for kind, size_bytes in ranked if size_bytes)


def _data(
    answers: dict[str, library.Status | library.KvraftError], cells: Mapping[str, int | None]
) -> Iterator[str]:
    """Yields the bytes by kind of each cell, as its most current node reports them."""
    by_age = sorted(answering(answers).items(), key=lambda item: item[1].flushed_index)
    texts = {
        cells.get(endpoint): text for endpoint, each in by_age if (text := kinds_text(each.bytes_by_kind))
    }
    for cell_id in sorted(texts, key=lambda each: each or 0):
        yield f"{'data' if cell_id is None else f'data of cell {cell_id}'}: {texts[cell_id]}"


def _auth(statuses: Mapping[str, library.Status]) -> Iterator[str]:
    """Yields the auth state, and the alarms of the whole cluster."""
    known = {
        endpoint: each.auth_enabled for endpoint, each in statuses.items() if each.auth_enabled is not None
    }
    disabled = [endpoint for endpoint, is_enabled in known.items() if not is_enabled]
    if disabled:
        yield "auth: disabled" + ("" if len(disabled) == len(known) else f" on {', '.join(disabled)}")
    elif known:
        yield "auth: enabled"
    shared = (alarm for each in statuses.values() for alarm in each.alarms if not alarm.member_id)
    yield from {alarm.kind: f"{alarm.kind}: {alarm.message}" for alarm in shared}.values()


def _runtimes(statuses: Mapping[str, library.Status]) -> Iterator[str]:
    """Yields the transport and the kind of modules, with the endpoints if they differ."""
    endpoints: dict[str, list[str]] = {}
    for endpoint, each in statuses.items():
        if each.transport:
            modules = "compiled" if each.compiled else "interpreted"
            endpoints.setdefault(f"{each.transport} transport, {modules} modules", []).append(endpoint)
    for text, some in endpoints.items():
        is_common = len(some) == len(statuses)
        yield f"runtime: {text}" if is_common else f"runtime of {', '.join(some)}: {text}"
    if any(each.transport and not each.compiled for each in statuses.values()):
        yield f"{compiled.GAIN}: run `make extensions` in the nodes' checkout, or install a manylinux wheel"


def _notes(statuses: Mapping[str, library.Status]) -> Iterator[str]:
    yield from _auth(statuses)
    yield from _runtimes(statuses)
    for endpoint, each in statuses.items():
        for alarm in each.alarms:
            if alarm.member_id:
                yield f"{endpoint}: {alarm.kind} on member {alarm.member_id}: {alarm.message}"
        if each.transport == "grpcio":
            yield f"{endpoint}: uses the grpcio transport, which is slower than nghttp2"

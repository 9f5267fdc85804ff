"""kvctl health"""

from __future__ import annotations

import time
from contextlib import ExitStack
from typing import NamedTuple

import click

from kvctl import library
from kvctl.cluster.connection import PROBE_S, connect
from kvctl.cluster.endpoints import Health, answering, authorized, healths
from kvctl.exit_codes import ExitCode
from kvctl.failure import Failure, unavailable_error
from kvctl.printing.output import show
from kvctl.settings import Command, Settings
from kvctl.sharding.cells import (
    alarms_of_cells,
    cell_option,
    find_cell,
    known_map,
    selected,
    without_other_cells,
)

_POLL_S = 0.2


class _Report(NamedTuple):
    outage: library.KvraftError | str | None
    """Why the cluster or cell does not serve. One unhealthy node is no outage."""
    endpoints: list[Health]
    alarms: list[library.Alarm]
    """About whole cells. Those of a node are part of its health."""

    @property
    def silent(self) -> list[str]:
        """The endpoints that did not respond."""
        return [each.endpoint for each in self.endpoints if not each.answers]


@click.command(cls=Command)
@click.option("--cluster", is_flag=True, help="Check every member of every cell, not only --endpoints.")
@click.option(
    "--wait",
    is_flag=True,
    help="Wait up to --timeout until the cluster is available and every endpoint responds, or else fail.",
)
@cell_option
def health(settings: Settings, *, cluster: bool, wait: bool, cell_id: int | None) -> None:
    """Check cluster availability and the health of each node.

    Performs a linearizable read, which requires a leader and a quorum, and queries every endpoint. Exits with
    code 3 if the read fails, or if a cell of a sharded cluster is unavailable or mismatched (see 'kvctl cell
    list'). With --cell, other cells and their endpoints are ignored. To also fail when a single node is
    unhealthy, use 'kvctl status --check'.

    \b
    kvctl health
    kvctl health --cell 0 --wait --timeout 60
    kvctl health --cluster -o json | jq .healthy
    """
    report = (_await_health if wait else _examine)(settings, cluster=cluster, cell_id=cell_id)
    subject = "the cluster" if cell_id is None else f"cell {cell_id}"
    _show(settings, subject, report)
    if report.outage:
        raise unavailable_error(f"{subject} is unavailable: {report.outage}", "UNHEALTHY")
    if wait and report.silent:
        raise unavailable_error(f"no response from {', '.join(report.silent)}", "UNHEALTHY")


def _await_health(settings: Settings, *, cluster: bool, cell_id: int | None) -> _Report:
    """Returns the first report without an outage or a silent endpoint, or the last one at the timeout."""
    deadline_s = time.monotonic() + settings.timeout_s
    while True:
        try:
            report = _examine(settings, cluster=cluster, cell_id=cell_id)
        except Failure as failure:
            if failure.exit_code is not ExitCode.UNAVAILABLE or time.monotonic() >= deadline_s:
                raise
        else:
            if not (report.outage or report.silent) or time.monotonic() >= deadline_s:
                return report
        time.sleep(_POLL_S)
        settings.timeout_s = min(settings.timeout_s, max(deadline_s - time.monotonic(), PROBE_S))


def _examine(settings: Settings, *, cluster: bool, cell_id: int | None) -> _Report:
    own_cell, all_cells = _member_addresses(settings, cell_id) if cluster else (None, None)
    with ExitStack() as stack:
        client = status_client = stack.enter_context(connect(settings, endpoints=all_cells))
        if cluster:  # the admin socket relays status queries to each member, but not reads
            client = stack.enter_context(connect(settings, endpoints=None if settings.via else own_cell))
        # Every cell passes a read on to cell 0, so another cell is tested by its status instead.
        error = _cell_error(client, cell_id, settings.timeout_s) if cell_id else _read_error(client)
        statuses = status_client.cluster.status_of_all()
        # Refused status queries count only after a failure: a gateway's policy may allow just the read.
        if error:
            authorized(statuses)
        is_reachable = bool(answering(statuses))
        if is_reachable and cell_id is not None:
            statuses = without_other_cells(statuses, known_map(client), cell_id)
        # The read does not show this in a sharded cluster, where cell 0 serves it for every cell.
        leader_ids = [each.header.leader_id for each in answering(statuses).values()]
        is_leaderless = bool(leader_ids) and not any(leader_ids)
        alarms = []
        # Without a leader, listing the cells would only time out. `_cell_error` has listed them already.
        if is_reachable and not is_leaderless and not cell_id:
            alarms = [alarm for _, alarm in alarms_of_cells(client, cell_id)]
    # An unavailable cell comes first, because it would also be the cause of a failed read.
    outage = "; ".join(each.message for each in alarms if each.kind is library.AlarmKind.NO_LEADER) or error
    if not outage and is_leaderless:
        outage = "no endpoint has a leader"
    return _Report(outage, healths(statuses), alarms)


def _member_addresses(settings: Settings, cell_id: int | None) -> tuple[str, str]:
    """Returns the addresses of the endpoints' own cell, and those of it and all selected cells."""
    with connect(settings) as client:
        own = [each.client_address for each in client.cluster.status().members if each.client_address]
        cells = filter(None, selected(known_map(client), cell_id))
        others = [each for cell in cells for each in cell.endpoints if each not in own]
    return ",".join(own), ",".join(own + others)


def _read_error(client: library.SyncClient) -> library.KvraftError | None:
    """Returns why a linearizable read fails."""
    try:
        try:
            client.kv.get(b"\x00")
        except library.PermissionDenied:
            client.cells.shard_map(linearizable=True)  # needs the same quorum, but no permission
    except library.KvraftError as error:
        return error
    return None


def _cell_error(
    client: library.SyncClient, cell_id: int, timeout_s: float
) -> library.KvraftError | str | None:
    """Returns why a cell does not report its status, which needs its quorum, within the timeout."""
    from kvraft.client.cell_health import LIST_S

    deadline_s = time.monotonic() + timeout_s
    try:
        find_cell(client.cells.shard_map(linearizable=False), cell_id)  # an unknown ID is not an outage
        # The client does not retry a listing in which one cell failed, so this waits for an election.
        while True:
            listed = client.with_timeout(max(timeout_s, LIST_S)).cells.list()
            error = next((each.error for each in listed if each.cell.cell_id == cell_id), "it was removed")
            if not error or time.monotonic() >= deadline_s:
                return error or None
            time.sleep(_POLL_S)
    except library.KvraftError as failed:
        return failed


def _show(settings: Settings, subject: str, report: _Report) -> None:
    serves, endpoints = not report.outage, report.endpoints
    bad = sum(not each.is_healthy for each in endpoints)
    lines = [f"{each.endpoint}  {each.text}" for each in endpoints]
    if serves:
        lines.append(f"{subject} is available")
        if bad:
            lines.append(f"{bad} of {len(endpoints)} endpoints {'is' if bad == 1 else 'are'} not healthy")
        lines += [each.message for each in report.alarms]
    answer = {
        "serves": serves,
        "healthy": serves and not bad and not report.alarms,
        "endpoints": [
            {"endpoint": each.endpoint, "healthy": each.is_healthy, "message": each.text}
            for each in endpoints
        ],
    }
    show(settings, answer, *lines)

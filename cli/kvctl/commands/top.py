"""kvctl top"""

from __future__ import annotations

import sys
import time
from collections.abc import Iterator, Mapping
from contextlib import ExitStack
from dataclasses import dataclass

import click

from kvctl import library
from kvctl.cluster.connection import connect
from kvctl.cluster.endpoints import answering
from kvctl.printing.output import Columns, show_each
from kvctl.settings import Command, Settings
from kvctl.sharding.cells import cells_of, map_if_available
from kvctl.sharding.unlisted import statuses_at, unlisted, warn_of_missing
from kvraft.config.values import seconds


@dataclass(frozen=True, slots=True)
class _Doing:
    """What a node did between two samples."""

    member_id: int
    role: str
    operations_per_s: float
    calls_open: int
    p50_ms: float | None
    p99_ms: float | None
    entries_per_s: float
    behind: int
    receivers: int
    watches: int
    state_bytes: int
    memory_table_bytes: int
    alarms: int
    cell_id: int | None


_COLUMNS: Columns[_Doing] = {
    "ID": lambda each: each.member_id,
    "ROLE": lambda each: each.role,
    "OPS/S": lambda each: f"{each.operations_per_s:,.0f}",
    "OPEN": lambda each: each.calls_open,
    "P50 MS": lambda each: "-" if each.p50_ms is None else f"{each.p50_ms:g}",
    "P99 MS": lambda each: "-" if each.p99_ms is None else f"{each.p99_ms:g}",
    "ENTRIES/S": lambda each: f"{each.entries_per_s:,.0f}",
    "APPLY LAG": lambda each: each.behind,
    "DEVICES": lambda each: each.receivers,
    "WATCHES": lambda each: each.watches,
    "STATE MB": lambda each: f"{each.state_bytes / 1e6:,.0f}",
    "MEMORY MB": lambda each: f"{each.memory_table_bytes / 1e6:,.0f}",
    "ALARMS": lambda each: each.alarms or "none",
}
_SHARDED_COLUMNS: Columns[_Doing] = {"CELL": lambda each: each.cell_id, **_COLUMNS}


@click.command(cls=Command)
@click.option(
    "--interval",
    "interval_s",
    type=seconds(at_least=0.1),
    default=1.0,
    show_default=True,
    help="Refresh interval.",
)
@click.option("--once", is_flag=True, help="Measure one interval, print it and exit.")
def top(settings: Settings, *, interval_s: float, once: bool) -> None:
    """Show live throughput and latency for each node.

    For each reachable node, shows operations per second, requests in flight, p50 and p99 command latency,
    log entries applied per second, committed entries not yet applied, and the numbers of receivers and
    watches. JSON output has only the endpoints. Runs until Ctrl-C.

    \b
    kvctl top
    kvctl top --once -o json | jq '.p99_ms'
    """
    with connect(settings) as client, ExitStack() as stack:
        answers = client.cluster.status_of_all()
        shard_map, clients = map_if_available(client, answers), [client]
        further = {} if settings.as_json else statuses_at(settings, unlisted(answers, shard_map.live_cells))
        warn_of_missing(further)
        if reached := ",".join(answering(further)):
            clients.append(stack.enter_context(connect(settings, endpoints=reached)))
        columns = _SHARDED_COLUMNS if shard_map.is_sharded else _COLUMNS
        samples = _samples(clients, shard_map, interval_s)
        if once or settings.as_json or not sys.stdout.isatty():
            for doing in samples:
                show_each(settings, doing, columns)
                sys.stdout.flush()
                if once:
                    return
        _show_live(samples, columns)


def _samples(
    clients: list[library.SyncClient], shard_map: library.ShardMap, interval_s: float
) -> Iterator[list[_Doing]]:
    """Yields what all nodes did in one interval after the other. Raises KvraftError if none answers."""
    before, before_s = _statuses_with_load(clients), time.monotonic()
    while True:
        time.sleep(interval_s)
        now, now_s = _statuses_with_load(clients), time.monotonic()
        cells = cells_of(now, shard_map)
        yield [
            _doing(before[endpoint], status, now_s - before_s, cells[endpoint])
            for endpoint, status in now.items()
            if endpoint in before
        ]
        before, before_s = now, now_s


def _statuses_with_load(clients: list[library.SyncClient]) -> Mapping[str, library.Status]:
    answers: dict[str, library.Status | library.KvraftError] = {}
    for client in clients:
        answers |= client.cluster.status_of_all(with_load=True)
    found = answering(answers)
    if not found:
        raise next(each for each in answers.values() if isinstance(each, library.KvraftError))
    return dict(found)


def _doing(before: library.Status, now: library.Status, seconds: float, cell_id: int | None) -> _Doing:
    assert now.load is not None, "it was asked for"
    rates = library.Rates.between(before, now, seconds)
    return _Doing(
        member_id=now.header.member_id,
        role=now.role,
        operations_per_s=rates.operations_per_s,
        calls_open=now.load.calls_open,
        p50_ms=rates.p50_ms,
        p99_ms=rates.p99_ms,
        entries_per_s=rates.entries_per_s,
        behind=now.commit_index - now.applied_index,
        receivers=now.load.receivers,
        watches=now.load.watches,
        state_bytes=now.state_bytes,
        memory_table_bytes=now.memory_table_bytes,
        alarms=len(now.alarms),
        cell_id=cell_id,
    )


def _show_live(samples: Iterator[list[_Doing]], columns: Columns[_Doing]) -> None:
    from rich.live import Live
    from rich.table import Table

    with Live(auto_refresh=False, transient=False) as live:
        for doing in samples:
            table = Table(*columns, box=None, pad_edge=False, header_style="bold")
            for each in doing:
                table.add_row(*(str(value_of(each)) for value_of in columns.values()))
            live.update(table, refresh=True)

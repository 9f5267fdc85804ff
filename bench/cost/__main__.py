"""`make bench-cost`: prints the ledger."""

from __future__ import annotations

import asyncio
import json
import re
import tempfile
from collections.abc import Sequence
from dataclasses import asdict
from pathlib import Path
from typing import TextIO

import click
from rich.console import Console
from rich.table import Table

from bench.cost import floors, works
from bench.cost.measuring import USES, Cost, counts_system_calls
from bench.load import machine


def table(costs: Sequence[Cost]) -> Table:
    """Returns what is printed: a row for each kind of work and process."""
    found = Table(title="What an operation costs")
    for column in ("work, callers", "a second", "p50 ms", "process", *USES.values()):
        found.add_column(column, justify="left" if column in ("work, callers", "process") else "right")
    for cost in costs:
        first = [cost.work, f"{cost.per_s:,.0f}", f"{cost.p50_ms:.2f}"]
        for process, used in cost.used.items():
            found.add_row(
                *first,
                process,
                *(_figure(used.get(use)) for use in USES),
            )
            first = ["", "", ""]
    return found


def _figure(use: float | None) -> str:
    return "" if use is None else f"{use:,.{0 if use >= 10 else 2}f}"


@click.command()
@click.option("--seconds", default=3.0, show_default=True, help="How long each kind of work goes on.")
@click.option("--only", default="", help="Work whose name this regular expression finds.")
@click.option("--json", "json_file", type=click.File("w"), help="Write the figures there as well.")
def main(seconds: float, only: str, json_file: TextIO | None) -> None:
    """Print what operations cost the leader, a follower and a bare gRPC server."""

    async def run() -> list[Cost]:
        with tempfile.TemporaryDirectory(prefix="kvraft-cost-") as name:
            directory, chosen = Path(name), re.compile(only)
            costs = [cost async for cost in floors.of_grpc(directory, seconds)]
            costs += floors.of_storage(directory)
            return costs + [cost async for cost in works.of_cluster(directory, seconds, chosen)]

    if not counts_system_calls():
        click.secho("NOT MEASURED: system calls (needs perf, and the right to trace)", fg="red")
    costs = asyncio.run(run())
    console = Console()
    Console(width=max(console.width, 140)).print(table(costs))
    if json_file is not None:
        json.dump({"machine": machine(), "costs": [asdict(cost) for cost in costs]}, json_file, indent=1)


if __name__ == "__main__":
    main()

"""`make bench-hub`: measures each case, and compares it with another version or with the budget."""

from __future__ import annotations

import math
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Sequence
from itertools import product
from pathlib import Path

import click

from bench.chat.generator import GeneratorError
from bench.hub import cluster
from bench.hub.cluster import VARIANTS, Case
from bench.hub.meter import MeterError
from bench.load import machine

_IS_COMPILED = "import sys, kvraft.compiled; sys.exit(not kvraft.compiled.in_use())"
_MEMORY = Path("/dev/shm")
"""A write to a disk would only make the hub wait in real time."""


def _measure(
    python: str, cells: int, cases: Sequence[Case], gateways: int, generator: Path
) -> Iterator[float]:
    with (
        tempfile.TemporaryDirectory(
            prefix="kvraft-bench-", dir=_MEMORY if _MEMORY.is_dir() else None
        ) as name,
        cluster.running(Path(name), python, cells, gateways) as hub,
    ):
        for number, case in enumerate(cases):
            yield hub.work_us(case, generator, f"user{number}-")


@click.command(context_settings={"show_default": True})
@click.option("--cells", "sizes", multiple=True, default=(1, 4, 16), type=click.IntRange(1, 64))
@click.option(
    "--depth",
    "depths",
    multiple=True,
    default=(100,),
    type=click.IntRange(1, 100),
    help="Messages in flight per cell.",
)
@click.option(
    "--variant",
    "variants",
    multiple=True,
    default=("plain",),
    type=click.Choice(list(VARIANTS)),
    help="The load. bench/README.md describes each.",
)
@click.option(
    "--placed",
    default=0.0,
    type=click.FloatRange(0, 1),
    help="Share of conversations that are within a cell by design.",
)
@click.option("--budget", default=math.inf, type=float, help="Fail above so many µs.")
@click.option("--gateways", default=1, type=click.IntRange(1, 8))
@click.option("--messages", default=1_500, type=click.IntRange(200), help="Measured messages per case.")
@click.option(
    "--before",
    type=click.Path(exists=True, dir_okay=False, path_type=Path),
    help="The `kvraft` command in the venv of another version.",
)
@click.option(
    "--generator",
    default=".venv/peers/chat",
    type=click.Path(exists=True, dir_okay=False, resolve_path=True, path_type=Path),
    help="The program built from bench/generator/chat.",
)
def main(
    *,
    sizes: Sequence[int],
    depths: Sequence[int],
    variants: Sequence[str],
    placed: float,
    budget: float,
    gateways: int,
    messages: int,
    before: Path | None,
    generator: Path,
) -> None:
    """Measure a leader's work per chat message or write of a key, as one of many cells."""
    # Raise an exception, as Ctrl-C does, so that the servers are stopped.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(128 + signal.SIGTERM))
    if placed and any("--realistic" in VARIANTS[each] for each in variants):
        raise click.UsageError("the realistic load has no placed users")
    pythons, is_exceeded = [sys.executable, *([str(before.with_name("python"))] if before else [])], False
    for python in pythons:
        if not Path(python).exists() or subprocess.run([python, "-Pc", _IS_COMPILED], check=False).returncode:
            raise click.ClickException(f"{python} has no compiled kvraft: run `make install` in its checkout")
    columns = "| Cells | Load | Depth | Work, µs |" + " Before | Ratio |" * bool(before)
    click.echo(f"{machine()}\n\n{columns}\n|{'--:|' * (columns.count('|') - 1)}")
    for cells in sizes:
        crossing = (1 - placed) * (1 - 1 / cells)
        cases = [Case(variant, depth, crossing, messages) for variant, depth in product(variants, depths)]
        try:
            found = [list(_measure(each, cells, cases, gateways, generator)) for each in pythons]
        except (MeterError, GeneratorError) as error:
            raise click.ClickException(str(error)) from error
        for case, (now, *older) in zip(cases, zip(*found, strict=True), strict=True):
            is_exceeded |= now > budget
            row = f"| {cells} | {case.variant} | {case.depth} | {now:,.0f} |"
            click.echo(row + "".join(f" {each:,.0f} | {now / each:.2f} |" for each in older))
    if is_exceeded:
        raise click.ClickException(f"above the budget of {budget:,.0f} µs")


if __name__ == "__main__":
    main()

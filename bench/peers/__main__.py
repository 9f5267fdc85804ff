"""`make bench-peers`: compares kvraft with other systems in interleaved rounds on one machine."""

from __future__ import annotations

import signal
import sys
from collections.abc import Iterable, Sequence
from contextlib import closing
from pathlib import Path

import click

from bench.peers import report, results, workloads
from bench.peers.comparison import Bench
from bench.peers.contenders import CONTENDERS, KEYS, Contender, before
from bench.peers.workloads import Workload

_COUNT = click.IntRange(1)


def _chosen(keys: Sequence[str], names: Sequence[str], program: str | None) -> list[Contender]:
    """Returns the selected contenders that are installed, and reports the others."""
    if not program and any(key.startswith("before-") for key in keys):
        raise click.UsageError("the before-* contenders need --before (BEFORE= with make)")
    found = [
        each
        for each in (*CONTENDERS, *(before(program) if program else ()))
        if not (keys or names) or each.key in keys or any(name in each.name for name in names)
    ]
    for system in {each.system.name: each.system for each in found if not each.system.is_installed}.values():
        click.secho(f"NOT MEASURED: {system.name} is not installed ({system.version_command[0]})", fg="red")
    return [each for each in found if each.system.is_installed]


def _run(
    bench: Bench,
    plan: Iterable[tuple[Workload, Sequence[str]]],
    contenders: Sequence[Contender],
    directory: Path,
) -> None:
    """Prints the results of this run, and writes them to the directory together with earlier results."""
    measured = []
    with closing(bench):
        for workload, keys in plan:
            if able := [
                each for each in contenders if each.key in keys and workload.operation in each.operations
            ]:
                measured.append(bench.compare(able, workload))
                results.keep(directory / "peers.json", measured[-1])
    if not measured:
        raise click.UsageError("none of the selected contenders supports a selected workload")
    comparisons = results.load(directory / "peers.json")
    (directory / "peers.md").write_text(report.document(comparisons))
    click.echo(report.document(measured))


@click.command(context_settings={"show_default": True})
@click.option(
    "--operation",
    "operations",
    multiple=True,
    default=workloads.OPERATIONS,
    type=click.Choice(workloads.OPERATIONS),
    help="Operation to measure.",
)
@click.option(
    "--callers", multiple=True, default=(1, 64, 256, 1_000), type=_COUNT, help="Concurrent callers."
)
@click.option("--connections", multiple=True, default=(1,), type=_COUNT, help="Connections for all callers.")
@click.option(
    "--suite",
    type=click.Choice(["core"]),
    help="Run the suite's workloads for the selected operations; ignores the two options above.",
)
@click.option("--contender", "keys", multiple=True, type=click.Choice(KEYS), help="Contender (default: all).")
@click.option("--only", "names", multiple=True, help="Select the contenders whose name contains this text.")
@click.option(
    "--before", "program", metavar="PROGRAM", help="The kvraft command of a version to compare with."
)
@click.option("--runs", default=5, type=_COUNT, help="Number of rounds.")
@click.option("--seconds", default=2.0, help="Measured time per contender and round.")
@click.option(
    "--to",
    "directory",
    default="dist/peers",
    type=click.Path(path_type=Path),
    help="Directory for the results. Earlier results of other workloads are kept.",
)
def main(
    *,
    operations: tuple[str, ...],
    callers: tuple[int, ...],
    connections: tuple[int, ...],
    suite: str | None,
    keys: tuple[str, ...],
    names: tuple[str, ...],
    program: str | None,
    runs: int,
    seconds: float,
    directory: Path,
) -> None:
    """Runs the comparisons and writes peers.json and peers.md."""
    # Raise an exception, as Ctrl-C does, so that the nodes are stopped.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(128 + signal.SIGTERM))
    if suite:
        plan = [(each, its) for each, its in workloads.core_suite() if each.operation in operations]
    else:
        plan = [(each, KEYS) for each in workloads.combinations(operations, callers, connections)]
    bench = Bench(runs=runs, seconds=seconds, say=click.echo)
    _run(bench, plan, _chosen(keys, names, program), directory)


if __name__ == "__main__":
    main()

"""`make bench-peers`: kvraft beside what one could take instead, in turns on one machine."""

from __future__ import annotations

import signal
import sys
import tempfile
from contextlib import ExitStack
from pathlib import Path

import click

from bench.peers import report, results
from bench.peers.comparison import compare, measure
from bench.peers.contenders import CONTENDERS, Contender, before
from bench.peers.system import Nodes, System

OPERATIONS = ("put", "get", "send")
CALLERS = (1, 64, 256, 1_000)
WARM_UP = ("put", "send")
"""Of each contender the first that it does, for a second: nodes load code on first use, queues elect leaders,
and what is read must be there."""


def _chosen(names: tuple[str, ...], program: str | None) -> list[Contender]:
    """Returns those that are installed, and says what is not."""
    known = [*CONTENDERS, *(before(program) if program else ())]
    found = [each for each in known if not names or any(name in each.name for name in names)]
    for system in {each.system.name: each.system for each in found if not each.system.is_installed}.values():
        click.secho(f"NOT MEASURED: {system.name} is not installed ({system.version_command[0]})", fg="red")
    return [each for each in found if each.system.is_installed]


def _start(contenders: list[Contender], stack: ExitStack, directory: Path) -> dict[System, Nodes]:
    running: dict[System, Nodes] = {}
    for contender in contenders:
        if contender.system not in running:
            click.echo(f"starting {contender.system.title}")
            place = directory / str(len(running))
            place.mkdir()
            running[contender.system] = stack.enter_context(contender.system.nodes(place))
        nodes = running[contender.system]
        operation = next(each for each in WARM_UP if each in contender.operations)
        measure(nodes, contender.command(nodes, operation, 64, 1.0))
    return running


@click.command()
@click.option("--operation", "operations", multiple=True, default=OPERATIONS, type=click.Choice(OPERATIONS))
@click.option("--callers", multiple=True, default=CALLERS, show_default=True, type=click.IntRange(1))
@click.option("--only", "names", multiple=True, help="Contenders with this in their name.")
@click.option(
    "--before", "program", metavar="PROGRAM", help="The kvraft command of a version to compare with."
)
@click.option(
    "--runs", default=5, show_default=True, type=click.IntRange(1), help="Of which the median counts."
)
@click.option("--seconds", default=2.0, show_default=True, help="Of each run.")
@click.option(
    "--to",
    "directory",
    default="dist/peers",
    show_default=True,
    type=click.Path(path_type=Path),
    help="Where results are kept, and those of earlier runs are.",
)
def main(
    *,
    operations: tuple[str, ...],
    callers: tuple[int, ...],
    names: tuple[str, ...],
    program: str | None,
    runs: int,
    seconds: float,
    directory: Path,
) -> None:
    """Measures, and writes peers.json, and peers.md and peers.png of all that is in it."""
    # Raised like Ctrl-C, so that whatever ends the benchmark ends its nodes.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(128 + signal.SIGTERM))
    contenders = [each for each in _chosen(names, program) if set(each.operations) & set(operations)]
    with tempfile.TemporaryDirectory(prefix="kvraft-bench-") as place, ExitStack() as stack:
        running = _start(contenders, stack, Path(place))
        for operation in operations:
            for count in callers:
                comparison = compare(
                    [each for each in contenders if operation in each.operations],
                    running,
                    operation=operation,
                    callers=count,
                    runs=runs,
                    seconds=seconds,
                    say=click.echo,
                )
                results.keep(directory / "peers.json", comparison)
    comparisons = results.load(directory / "peers.json")
    text = report.table(comparisons)
    (directory / "peers.md").write_text(text)
    report.plot(comparisons, directory / "peers.png")
    click.echo(text)


if __name__ == "__main__":
    main()

"""The command line of `make bench-features`."""

from __future__ import annotations

import signal
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import closing
from itertools import groupby

import click

from bench.features import report
from bench.features.comparison import Comparison, Failure, compare
from bench.features.rows import Row
from bench.features.servers import Pool
from bench.features.table import FEATURES
from bench.load import machine

_POSITIVE = click.FloatRange(0, min_open=True)
_COUNT = click.IntRange(1)


def _select(patterns: Sequence[str], scale: float, seconds: float) -> list[Row]:
    rows = [
        row
        for feature, works in FEATURES.items()
        for work in works
        for row in work.rows(feature, scale, seconds)
    ]
    for pattern in patterns:
        if not any(row.matches(pattern) for row in rows):
            raise click.UsageError(f"no row matches {pattern!r}; --list shows their names")
    return [row for row in rows if not patterns or any(map(row.matches, patterns))]


def _measure(rows: Sequence[Row], rounds: int, timeout_s: int) -> Iterator[Comparison | Failure]:
    """Gives each feature new servers, so that the data of one does not slow another."""
    for _, of_feature in groupby(rows, lambda row: row.feature):
        with closing(Pool()) as pool:
            for row in of_feature:
                outcome = compare(row, pool, rounds=rounds, timeout_s=timeout_s)
                click.echo(report.progress(outcome), err=True)
                if isinstance(outcome, Failure):
                    pool.close()  # a server may be the cause
                yield outcome


@click.command(context_settings={"show_default": True})
@click.argument("patterns", nargs=-1)
@click.option("--list", "only_lists", is_flag=True, help="Print the names of the rows, and measure nothing.")
@click.option("--scale", default=1.0, type=_POSITIVE, help="Factor for the sizes in the names of the rows.")
@click.option("--runs", "rounds", default=3, type=_COUNT, help="Rounds after the one that warms up.")
@click.option("--seconds", default=0.15, type=_POSITIVE, help="Time for which a round starts operations.")
@click.option("--timeout", "timeout_s", default=180, type=_COUNT, help="Seconds after which a row fails.")
def main(
    *, patterns: Sequence[str], only_lists: bool, scale: float, rounds: int, seconds: float, timeout_s: int
) -> None:
    """Prints the ratios of kvraft's times to a peer's, worst first. Exits with 1 if a row fails.

    A row is named FEATURE/WORK/INTERFACE/PEER. PATTERNS select the rows whose names contain one of them, in
    any case and with the shell's wildcards, such as 'ranges/count*proxy'.
    """
    # Raise an exception, as Ctrl-C does, so that the nodes are stopped.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(128 + signal.SIGTERM))
    rows = _select(patterns, scale, seconds)
    if only_lists:
        click.echo("\n".join(row.name for row in rows))
        return
    began_s = time.monotonic()
    outcomes = list(_measure(rows, rounds, timeout_s))
    failures = sum(isinstance(each, Failure) for each in outcomes)
    click.echo(f"{machine()}\n\n{report.table(outcomes)}\n")
    click.echo(f"Rows: {len(rows)}, failed: {failures}, time: {time.monotonic() - began_s:.0f} s")
    if failures:
        sys.exit(1)


if __name__ == "__main__":
    main()

"""Prints the counts of the worst cases: `python -m tests.unit.rpc.worst_cases [--scale=1] [PATTERN...]`."""

from __future__ import annotations

import tempfile
import time
from pathlib import Path

import click

import tests.support.interpreted  # noqa: F401
from bench.limits import catalog
from kvraft.process.heap import collect_rarely
from tests.unit.rpc.worst_cases import runs


@click.command()
@click.argument("patterns", nargs=-1)
@click.option("--scale", type=float, help="The fraction of the full size. Default: that of the landing gate.")
def main(patterns: tuple[str, ...], scale: float | None) -> None:
    """Count the work of the cases that match shell patterns, such as '*/EraseUser'."""
    collect_rarely()
    for state in catalog.states(patterns):
        began_s = time.process_time()
        with tempfile.TemporaryDirectory() as directory:
            for each in runs.run(state, scale or state.gate_scale, Path(directory)):
                print(
                    f"{'FAIL' if each.excesses() else 'ok  '} {each.case.name}: step {each.step}; "
                    f"slowest step {each.step_cpu_s * 1_000:.0f} ms; command {each.command}; "
                    f"held {each.held_bytes >> 20} MiB; total {each.total} {each.refusal}",
                    flush=True,
                )
        print(f"{state.name} took {time.process_time() - began_s:.1f} s of CPU time", flush=True)


if __name__ == "__main__":
    main()

"""python -m tests.faults.crashpoints [OPERATION ...]    injects every fault at every disk system call"""

from __future__ import annotations

import asyncio
import sys
import time
from collections import Counter
from dataclasses import replace

from rich.console import Console
from rich.table import Table

from tests.faults.crashpoints.operations import OPERATIONS, Operation
from tests.faults.crashpoints.strace import Fault, Point, why_not
from tests.faults.crashpoints.sweep import Findings, sweep


def main(arguments: list[str]) -> int:
    """Returns 0 if every fault was injected at every call, and no check failed."""
    chosen = [each for each in OPERATIONS if not arguments or each.name in arguments]
    if len(chosen) < len(arguments):
        print(__doc__, "\noperations:", ", ".join(each.name for each in OPERATIONS), file=sys.stderr)
        return 2
    if (reason := why_not()) is not None:
        print(f"cannot inject faults on this machine: {reason}", file=sys.stderr)
        return 2
    started = time.monotonic()
    found = asyncio.run(_sweep_all(chosen))
    Console().print(_table(found))
    problems = [each for findings in found for each in (*findings.failures, *findings.missed)]
    print("\n".join(problems) or "no failures", f"in {time.monotonic() - started:.0f} s")
    return 1 if problems else 0


async def _sweep_all(operations: list[Operation]) -> list[Findings]:
    """Runs the sweeps concurrently, because each spends most of its time waiting."""
    return await asyncio.gather(*map(sweep, operations))


def _table(found: list[Findings]) -> Table:
    table = Table("operation", "system call", "points", *(fault.name for fault in Fault))
    for findings in found:
        for kind in sorted({replace(point, number=0) for point in findings.points}):
            points = [point for point in findings.points if replace(point, number=0) == kind]
            label = f"{kind.call} {kind.file}" + (", loop" if kind.in_loop else "")
            summaries = (_summarize(findings, kind, fault) for fault in Fault)
            table.add_row(findings.operation, label, str(len(points)), *summaries)
        table.add_section()
    return table


def _summarize(findings: Findings, kind: Point, fault: Fault) -> str:
    outcomes = Counter(
        outcome
        for (point, injected), outcomes in findings.outcomes.items()
        if (replace(point, number=0), injected) == (kind, fault)
        for outcome in outcomes
    )
    return ", ".join(f"{count} {outcome}" for outcome, count in outcomes.items())


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))

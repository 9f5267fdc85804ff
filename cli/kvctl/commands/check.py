"""kvctl check"""

from __future__ import annotations

import click

from kvctl import library
from kvctl.cluster.connection import connect
from kvctl.exit_codes import ExitCode
from kvctl.failure import Failure, refuse
from kvctl.printing.objects import fields_of
from kvctl.printing.output import print_line, show
from kvctl.printing.progress import bar
from kvctl.settings import Command, Settings
from kvctl.sharding.cells import cell_option, each_cell


@click.command(cls=Command)
@click.option(
    "--max-findings",
    type=click.IntRange(1, 10_000),
    default=100,
    show_default=True,
    metavar="N",
    help="Stop after N findings.",
)
@cell_option
def check(settings: Settings, *, max_findings: int, cell_id: int | None) -> None:
    """Check the integrity of user data.

    Verifies queue counters, references between rows, shared message bodies and indexes in a read snapshot on
    one node. Prints one line per violated invariant and exits with code 1 if there are any. A violation is
    never expected; please report it as a bug.

    On a sharded cluster, it also compares the references between cells, such as group memberships and
    outbox positions. With --cell, it checks only within that cell and needs no other.

    \b
    kvctl check -o json | jq .law
    """
    found = rows = 0
    with connect(settings) as client:
        for checked_id, own in each_cell(settings, client, cell_id):
            findings, last = _check_cell(settings, own, checked_id, max_findings, compares=cell_id is None)
            found, rows = found + findings, rows + last.checked_rows
            if not findings and not settings.as_json:
                summary = f"{last.checked_rows} rows at revision {last.header.revision}, no violations"
                print_line(f"{_prefix(checked_id)}{summary}")
    if found:
        refuse(f"{found} findings in {rows} rows", "FINDINGS")


def _check_cell(
    settings: Settings, client: library.SyncClient, cell_id: int | None, max_findings: int, *, compares: bool
) -> tuple[int, library.CheckProgress]:
    """Prints the findings, and returns their number and the last progress report."""
    found = 0
    last: library.CheckProgress | None = None
    with bar(f"{_prefix(cell_id)}checking", lambda: 1.0) as tell:
        for step in client.admin.check(
            max_findings=max_findings, compare_cells=compares and cell_id is not None
        ):
            last = step
            for finding in step.findings:
                found += 1
                answer = finding if cell_id is None else {"cell_id": cell_id, **fields_of(finding)}
                show(
                    settings, answer, f"{_prefix(cell_id)}{finding.law}  {finding.subject}: {finding.detail}"
                )
            tell(step.checked_rows / max(1, step.total_rows), f"{step.checked_rows:,} rows")
    if last is None or not last.done:
        raise Failure(
            "the check was interrupted; run it again", exit_code=ExitCode.INTERNAL, reason="INCOMPLETE"
        )
    return found, last


def _prefix(cell_id: int | None) -> str:
    return "" if cell_id is None else f"cell {cell_id}: "

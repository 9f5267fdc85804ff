"""kvctl check"""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from kvctl.connection import connect
from kvctl.exit_codes import ExitCode
from kvctl.failure import Failure
from kvctl.output import print_line, show
from kvctl.progress import bar
from kvctl.settings import Command, Settings, pass_settings

if TYPE_CHECKING:
    from kvraft.client import CheckProgress


@click.command(cls=Command)
@click.option(
    "--max-findings",
    type=click.IntRange(1, 10_000),
    default=100,
    show_default=True,
    metavar="N",
    help="Stop after N findings.",
)
@pass_settings
def check(settings: Settings, *, max_findings: int) -> None:
    """Check the integrity of user data.

    Verifies queue counters, references between rows, shared message bodies and indexes in a read snapshot on
    one node. Prints one line per violated invariant and exits with code 1 if there are any. A violation is
    never expected; please report it as a bug.

    \b
    kvctl check -o json | jq .law
    """
    found = 0
    last: CheckProgress | None = None
    with connect(settings) as client, bar("checking", lambda: 1.0) as tell:
        for step in client.admin.check(max_findings=max_findings):
            last = step
            for finding in step.findings:
                found += 1
                show(settings, finding, f"{finding.law}  {finding.subject}: {finding.detail}")
            tell(step.checked_rows / max(1, step.total_rows), f"{step.checked_rows:,} rows")
    if last is None or not last.done:
        raise Failure(
            "the check was interrupted; run it again", exit_code=ExitCode.INTERNAL, reason="INCOMPLETE"
        )
    if found:
        raise Failure(
            f"{found} findings in {last.checked_rows} rows", exit_code=ExitCode.NOT_FOUND, reason="FINDINGS"
        )
    if not settings.as_json:
        print_line(f"{last.checked_rows} rows at revision {last.header.revision}, no violations")

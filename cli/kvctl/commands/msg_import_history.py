"""kvctl msg import --history"""

from __future__ import annotations

import sqlite3
from contextlib import closing
from dataclasses import asdict
from datetime import tzinfo
from pathlib import Path

from kvctl.cluster.connection import connect_async
from kvctl.exit_codes import ExitCode
from kvctl.failure import Failure
from kvctl.import_export import history_lines
from kvctl.import_export.history_import import Counts, HistoryImporter
from kvctl.import_export.history_spool import Spool
from kvctl.import_export.json_lines import BadLineError, Fields, IgnoredFields, open_lines
from kvctl.import_export.message_import import Plan, Policy
from kvctl.printing.output import print_note, show, warn
from kvctl.printing.progress import bar, polled_bar, position_in, size_of
from kvctl.process.signals import run as run_async
from kvctl.settings import Settings


def import_history(settings: Settings, plan: Plan, file: str, zone: tzinfo | None, *, dry_run: bool) -> None:
    """Checks the whole file, and then imports it."""
    try:
        with closing(Spool()) as spool:
            bad = _read(spool, file, zone)
            for number, cause in spool.undefined() if dry_run else ():
                warn(f"line {number:,}: {cause} in this file")
            if bad and plan.bad_lines is not Policy.SKIP:
                message = (
                    f"{bad:,} lines are invalid, so nothing was imported; fix them, or use --bad-lines skip"
                )
                raise Failure(message, exit_code=ExitCode.USAGE, reason="BAD_LINE", bad_lines=bad)
            counts = Counts() if dry_run else run_async(_import(settings, plan, spool))
    except sqlite3.OperationalError as error:
        raise OSError(f"cannot sort the input: {error}; set TMPDIR to a directory with more space") from error
    if not spool.messages:
        warn("the input has no messages")
    result = f"{counts.imported:,} imported, {counts.present:,} already present"
    summary = f"{spool.messages:,} messages, {bad:,} lines skipped; {'dry run' if dry_run else result}"
    show(settings, {"messages": spool.messages, "skipped": bad, **asdict(counts)}, summary)
    if counts.unlinked_replies:
        warn(f"{counts.unlinked_replies:,} replies name no imported message, and are plain messages")
    problems = {
        "refused conversations": len(counts.refused),
        "messages that were too old to be appended": counts.out_of_order,
        "evictions by a quota or max_messages": counts.evicted,
    }
    if found := "; ".join(f"{what}: {count:,}" for what, count in problems.items() if count):
        raise Failure(
            f"the import is incomplete ({found})",
            exit_code=ExitCode.PARTIAL,
            reason="PARTIAL",
            applied="unknown",
        )


def _read(spool: Spool, file: str, zone: tzinfo | None) -> int:
    """Fills the spool, and reports the invalid lines. Returns their number."""
    ignored, directory, bad = IgnoredFields(warn), Path(file).parent, 0
    with open_lines(file) as (lines, raw), bar("checking", lambda: size_of(raw)) as update:
        for number, line in enumerate(lines, 1):
            if not number % 1_000:
                update(position_in(raw), f"{number:,} lines")
            try:
                if line.strip():
                    fields = Fields.parse(line, history_lines.FIELDS)
                    spool.add(number, history_lines.parse(fields, zone, directory))
                    ignored.report(number, fields)
            except BadLineError as error:
                bad += 1
                print_note(f"kvctl: line {number:,}: {error}")
    return bad


async def _import(settings: Settings, plan: Plan, spool: Spool) -> Counts:
    async with connect_async(settings) as client:
        importer = HistoryImporter(client, spool, plan.concurrency, plan.patience_s)

        def so_far() -> tuple[float, str]:
            done = importer.counts.imported + importer.counts.present
            return done, f"{done:,} of {spool.messages:,} messages"

        async with polled_bar("importing", lambda: spool.messages, so_far):
            await importer.run()
        return importer.counts

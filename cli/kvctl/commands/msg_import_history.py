"""kvctl msg import --history"""

from __future__ import annotations

import sqlite3
from contextlib import closing
from dataclasses import asdict
from datetime import tzinfo
from pathlib import Path

import click

from kvctl.cluster.connection import connect_async
from kvctl.exit_codes import ExitCode
from kvctl.failure import Failure
from kvctl.import_export import history_lines
from kvctl.import_export.history_import import HistoryImporter, Options
from kvctl.import_export.history_report import Counts
from kvctl.import_export.history_spool import Spool
from kvctl.import_export.json_lines import BadLineError, Fields, open_lines
from kvctl.import_export.message_import import Policy
from kvctl.printing.output import print_note, show, warn
from kvctl.printing.progress import bar, polled_bar, position_in, size_of
from kvctl.process.signals import run as run_async
from kvctl.settings import Settings


def import_history(
    settings: Settings, options: Options, file: str, zone: tzinfo | None, ignored_fields: tuple[str, ...]
) -> None:
    """Checks the whole file, and then imports it."""
    if options.prune and not options.update:
        raise click.UsageError("--prune needs --update")
    try:
        with closing(Spool()) as spool:
            bad = _read(spool, file, zone, ignored_fields)
            for number, cause in spool.undefined() if options.dry_run else ():
                warn(f"line {number:,}: {cause} in this file")
            _check_bad_lines(bad, options)
            counts = run_async(_import(settings, options, spool))
    except sqlite3.OperationalError as error:
        raise OSError(f"cannot sort the input: {error}; set TMPDIR to a directory with more space") from error
    if not spool.messages:
        warn("the input has no messages")
    counts.skipped += bad
    result = counts.summary()
    if options.dry_run:
        result = f"dry run: {result}"
    summary = f"{spool.messages:,} messages, {counts.skipped:,} lines skipped; {result}"
    show(settings, {"messages": spool.messages, **asdict(counts)}, summary)
    if counts.unlinked_replies:
        warn(f"{counts.unlinked_replies:,} replies name no imported message, and are plain messages")
    if problems := counts.problems():
        raise Failure(
            f"the import {'would be' if options.dry_run else 'is'} incomplete ({'; '.join(problems)})",
            exit_code=ExitCode.PARTIAL,
            reason="PARTIAL",
            applied="no" if options.dry_run else "unknown",
        )


def _check_bad_lines(bad: int, options: Options) -> None:
    if not bad or (options.bad_lines is Policy.SKIP and not options.prune):
        return
    remedy = ", because --prune would delete their messages" if options.prune else ", or use --bad-lines skip"
    message = f"{bad:,} lines are invalid, so nothing was imported; fix them{remedy}"
    raise Failure(message, exit_code=ExitCode.USAGE, reason="BAD_LINE", bad_lines=bad)


def _read(spool: Spool, file: str, zone: tzinfo | None, ignored_fields: tuple[str, ...]) -> int:
    """Fills the spool, and reports the invalid lines. Returns their number."""
    directory, bad = Path(file).parent, 0
    with open_lines(file) as (lines, raw), bar("checking", lambda: size_of(raw)) as update:
        for number, line in enumerate(lines, 1):
            if not number % 1_000:
                update(position_in(raw), f"{number:,} lines")
            try:
                if line.strip():
                    fields = Fields.parse(line, history_lines.FIELDS, ignored_fields)
                    spool.add(number, history_lines.parse(fields, zone, directory))
                    fields.refuse_unknown(number)
            except BadLineError as error:
                bad += 1
                print_note(f"kvctl: line {number:,}: {error}")
    return bad


async def _import(settings: Settings, options: Options, spool: Spool) -> Counts:
    async with connect_async(settings) as client:
        importer = HistoryImporter(client, spool, options, print_note)

        def so_far() -> tuple[float, str]:
            return importer.done, f"{importer.done:,} of {spool.messages:,} messages"

        async with polled_bar(
            "comparing" if options.dry_run else "importing", lambda: spool.messages, so_far
        ):
            return await importer.run()

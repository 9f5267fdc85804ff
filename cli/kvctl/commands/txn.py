"""kvctl txn"""

from __future__ import annotations

import sys

import click

from kvctl.arguments.options import owner_option
from kvctl.cluster.connection import connect
from kvctl.exit_codes import ExitCode
from kvctl.printing.output import Table, print_note, show
from kvctl.settings import Command, Settings
from kvraft.api import text_files


@click.command(cls=Command)
@click.option(
    "--json", "as_document", is_flag=True, help="Read the transaction as a JSON document instead of text."
)
@owner_option
def txn(settings: Settings, *, as_document: bool, owner: str | None) -> None:
    """Run an atomic transaction from stdin.

    The input has three blocks separated by blank lines: comparisons, requests to run if all comparisons
    succeed, and requests to run otherwise. The selected branch is applied at one revision and its results are
    printed. Exits with code 1 if a comparison fails, or 2 on a syntax error. A failure branch requires a
    comparison and a success branch, so that a stray blank line cannot invert the condition.

    \b
    comparisons   version, create, mod, lease ("key") =, !=, <, > "number"
                  value("key") =, !=, <, > "value"     exists("key")   missing("key")
    requests      put KEY VALUE [--ttl SECONDS | --lease ID | --keep-expiry] [--print-previous]
                  get KEY    get PREFIX --prefix [--limit N]
                  del KEY [--print-previous]    del PREFIX --prefix [--limit N]

    \b
    printf 'missing("lock")\\n\\nput lock "me, myself"\\n\\nget lock\\n' | kvctl txn
    """
    # These import the library, which takes its time.
    from kvctl.transactions.txn_json import parse_json
    from kvctl.transactions.txn_result import COLUMNS, answer_object, answer_rows
    from kvctl.transactions.txn_text import parse_text

    if sys.stdin.isatty():
        end = "Ctrl-Z and Enter" if sys.platform == "win32" else "Ctrl-D"
        print_note(f"kvctl: reading a transaction from stdin; finish with {end}")
    text = _read_stdin()
    asked = parse_json(text) if as_document else parse_text(text, hexadecimal=settings.hex)
    if not (asked.compare or asked.success or asked.failure):
        raise click.UsageError("stdin contains no transaction")
    if asked.failure and not asked.compare:
        raise click.UsageError("the failure branch would never run, because there is no comparison")
    if asked.failure and not asked.success and not as_document:
        raise click.UsageError(
            "the success branch is empty, so the requests would run only if a comparison fails; remove the "
            "second blank line, or put a get into the success branch"
        )
    with connect(settings) as client:
        result = client.kv.txn(
            compare=asked.compare, success=asked.success, failure=asked.failure, owner=owner
        )

    outcome = "succeeded" if result.succeeded else "the comparisons did not hold"
    rows = list(answer_rows(asked, result, hexadecimal=settings.hex))
    show(
        settings,
        {"header": result.header, **answer_object(asked, result)},
        f"{outcome}, revision {result.header.revision}",
        *([Table(COLUMNS, rows)] if rows else []),
    )
    if not result.succeeded:
        click.get_current_context().exit(ExitCode.NOT_FOUND)


def _read_stdin() -> str:
    """Returns stdin with invalid bytes as surrogates: quoted keys and values may hold any bytes."""
    text = text_files.read_unchecked(
        "stdin", text_files.DOCUMENT_BYTES_MAX, sys.stdin.buffer, keep_line_endings=True
    )
    return text if "\n" in text else text.replace("\r", "\n")

"""Answers as text for people and as JSON for scripts. Both go to stdout through its buffer, so that
large listings are fast."""

from __future__ import annotations

import json
import shutil
import sys
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import TYPE_CHECKING, Any, Generic, TypeVar

from kvctl.arguments.encoding import printable, printable_json, to_cell

if TYPE_CHECKING:
    from kvctl.settings import Settings

RowT = TypeVar("RowT")

Columns = Mapping[str, Callable[[RowT], object]]
"""The headings of a table, and what of a row stands below each."""


@dataclass(frozen=True, slots=True)
class Table(Generic[RowT]):
    """Text in columns."""

    columns: Columns[RowT]
    rows: Iterable[RowT]
    optional: Sequence[str] = ()
    """Columns to omit, in this order, until the table fits the terminal. A pipe gets all."""


def show(
    settings: Settings,
    answer: object,
    *text: str | Table[Any],
    notes: Iterable[str] = (),
    without: Collection[str] = (),
) -> None:
    """Prints a result as JSON, without the fields that were not requested, or as text with notes on stderr.
    The output is flushed, because the command may continue."""
    if settings.as_json:
        _print_object(settings, answer, without)
    else:
        for part in text:
            if isinstance(part, Table):
                _print_table(settings, part)
            else:
                print_line(part)
        for note in notes:
            print_note(note)
    sys.stdout.flush()


def show_each(
    settings: Settings,
    answers: Iterable[RowT],
    text: Callable[[RowT], str] | Columns[RowT],
    *,
    without: Collection[str] = (),
) -> None:
    """Prints a list of answers: a JSON object, a line of text or a row of a table for each."""
    if settings.as_json:
        for answer in answers:
            _print_object(settings, answer, without)
    elif isinstance(text, Mapping):
        _print_table(settings, Table(text, answers))
    else:
        for answer in answers:
            print_line(text(answer))


def print_line(text: str) -> None:
    """Prints a line, with terminal control characters escaped."""
    print_value(printable(text))


def print_value(text: str) -> None:
    """As it is."""
    sys.stdout.write(text)
    sys.stdout.write("\n")


def print_note(text: str) -> None:
    """Beside the answer: to stderr."""
    sys.stderr.write(f"{printable(text)}\n")


def warn(text: str) -> None:
    """Prints a warning to stderr, in every output format."""
    print_note(f"kvctl: warning: {text}")


def to_document(answer: Any) -> str:
    """JSON of one line, readable and without anything that controls a terminal."""
    return printable_json(json.dumps(answer, ensure_ascii=False))


def _print_object(settings: Settings, answer: object, without: Collection[str]) -> None:
    from kvctl.printing.objects import to_object

    print_value(to_document(to_object(answer, hexadecimal=settings.hex, without=without)))


def _print_table(settings: Settings, table: Table[Any]) -> None:
    """Never cuts a value, however narrow the terminal."""
    from rich.console import Console
    from rich.table import Table as RichTable
    from rich.text import Text

    rows = [
        {heading: printable(_cell(settings, value_of(row))) for heading, value_of in table.columns.items()}
        for row in table.rows
    ]

    def without(omitted: Collection[str]) -> RichTable:
        headings = [each for each in table.columns if each not in omitted]
        shown = RichTable(*headings, box=None, pad_edge=False, header_style="bold")
        for row in rows:
            shown.add_row(*(Text(row[heading]) for heading in headings))
        return shown

    console = Console(file=sys.stdout, width=10_000)
    omitted: list[str] = []
    for heading in table.optional if sys.stdout.isatty() else ():
        if console.measure(without(omitted)).maximum > shutil.get_terminal_size().columns:
            omitted.append(heading)
    console.print(without(omitted))


def _cell(settings: Settings, value: object) -> str:
    match value:
        case None | False:
            return ""
        case True:
            return "yes"
        case bytes():
            return to_cell(value, hexadecimal=settings.hex)
        case float():
            return f"{value:g}"
        case datetime():
            return value.isoformat(timespec="seconds")
        case _:
            return str(value)

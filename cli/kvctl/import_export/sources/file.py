"""Reads keys from JSON lines."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import contextmanager

from kvctl.import_export.json_lines import BadLineError, Fields, open_lines
from kvctl.import_export.key_lines import FIELDS, parse
from kvctl.import_export.sources.source import Item, Options, Source
from kvctl.printing.progress import position_in, size_of


@contextmanager
def open_file(name: str, options: Options) -> Iterator[Source]:
    """Raises OSError."""
    with open_lines(name) as (lines, raw):
        yield Source(_items(lines, options), lambda: size_of(raw), lambda _: position_in(raw))


def _items(lines: Iterable[str], options: Options) -> Iterator[Item]:
    for number, line in enumerate(lines, 1):
        if number < options.from_line or not line.strip():
            yield None
            continue
        try:
            fields = Fields.parse(line, FIELDS, options.ignored_fields)
            record = parse(fields)
        except BadLineError as error:
            yield error
        else:
            fields.refuse_unknown(number)
            yield record if record.key.startswith(options.prefix) else None

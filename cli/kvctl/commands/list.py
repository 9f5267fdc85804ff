"""kvctl ls"""

from __future__ import annotations

import shutil
import sys
from functools import partial

import click

from kvctl import library
from kvctl.arguments.consistency import consistency_option
from kvctl.arguments.encoding import from_typed, to_cell
from kvctl.arguments.options import owner_option
from kvctl.arguments.parameters import BYTES, POSITIVE
from kvctl.cluster.connection import connect
from kvctl.printing.output import show, show_each
from kvctl.settings import Command, Settings


@click.command("ls", cls=Command)
@click.argument("prefix", type=BYTES, required=False)
@click.option(
    "--start", type=BYTES, metavar="KEY", help="Start of the key range (inclusive); an alternative to PREFIX."
)
@click.option(
    "--end", type=BYTES, metavar="KEY", help="End of the key range (exclusive); an alternative to PREFIX."
)
@click.option("--limit", type=POSITIVE, metavar="N", help="Stop after N keys.")
@click.option("--reverse", is_flag=True, help="List keys in descending order.")
@click.option("--keys-only", is_flag=True, help="Print keys without their values.")
@click.option("--count", is_flag=True, help="Print only the number of keys.")
@click.option(
    "--page-size",
    type=click.IntRange(1, 1000),
    metavar="N",
    help="Print one page of at most N keys, and the next page's token on stderr.",
)
@click.option("--page-token", metavar="TOKEN", help="Continue from the token printed with the previous page.")
@consistency_option
@owner_option
def list_(
    settings: Settings,
    *,
    prefix: str | None,
    start: str | None,
    end: str | None,
    limit: int | None,
    reverse: bool,
    keys_only: bool,
    count: bool,
    page_size: int | None,
    page_token: str | None,
    consistency: library.Consistency,
    owner: str | None,
) -> None:
    """List keys and values, optionally by prefix or range.

    Prints one tab-separated key and value per line, in key order. On a terminal, lines are truncated to its
    width.

    The listing is a snapshot at one revision. If the node fails, kvctl continues on another node at the same
    or a later revision. No key is repeated, and no key that existed throughout is missed.

    \b
    kvctl ls users/ --limit 10
    kvctl ls --start a --end m --reverse --keys-only
    kvctl ls users/ --count
    kvctl ls users/ --page-size 100 -o json
    """
    keys = _key_range(settings, prefix, start, end)
    paged = page_size is not None or page_token is not None
    _check_options(count=count, paged=paged, limit=limit, is_shaped=reverse or keys_only)
    without = ("value",) if keys_only else ()
    line = partial(_line, settings=settings, keys_only=keys_only, width=_terminal_width())
    with connect(settings) as client:
        if count:
            counted = client.kv.count(keys, consistency=consistency, owner=owner)
            show(settings, counted, str(counted.count))
        elif paged:
            page = client.kv.range(
                keys,
                page_size=page_size or 100,
                page_token=page_token or "",
                reverse=reverse,
                keys_only=keys_only,
                consistency=consistency,
                owner=owner,
            )
            more = [f"next page: --page-token {page.next_page_token}"] if page.next_page_token else []
            show(settings, page, *map(line, page.kvs), notes=more, without=without)
        else:
            kvs = client.kv.stream_range(
                keys,
                limit=limit or 0,
                reverse=reverse,
                keys_only=keys_only,
                consistency=consistency,
                owner=owner,
            )
            show_each(settings, kvs, line, without=without)


def _check_options(*, count: bool, paged: bool, limit: int | None, is_shaped: bool) -> None:
    if count and (paged or limit or is_shaped):
        raise click.UsageError("--count cannot be combined with other listing options")
    if paged and limit:
        raise click.UsageError("--limit cannot be combined with pagination; use --page-size")


def _key_range(
    settings: Settings, prefix: str | None, start: str | None, end: str | None
) -> library.KeyRange:
    if prefix is not None and (start is not None or end is not None):
        raise click.UsageError("specify either PREFIX or --start and --end, not both")
    if prefix is not None:
        return library.KeyRange.prefix(from_typed(prefix, hexadecimal=settings.hex))
    bounds = (from_typed(text or "", hexadecimal=settings.hex) for text in (start, end))
    return library.KeyRange(*bounds)


def _terminal_width() -> int:
    return shutil.get_terminal_size().columns if sys.stdout.isatty() else 0


def _line(kv: library.KeyValue, settings: Settings, *, keys_only: bool, width: int) -> str:
    """Returns the line of a key. `width` is that of the terminal, or 0 without one."""
    line = to_cell(kv.key, hexadecimal=settings.hex)
    if not keys_only:
        line += f"\t{to_cell(kv.value, hexadecimal=settings.hex)}"
    return _cut(line.expandtabs(), width) if width else line


def _cut(line: str, width: int) -> str:
    """The beginning of a line, as much as a terminal shows in one; some characters are two cells wide."""
    if line.isascii():
        return line if len(line) <= width else f"{line[: width - 1]}…"
    from rich.cells import cell_len, set_cell_size

    return line if cell_len(line) <= width else f"{set_cell_size(line, width - 1)}…"

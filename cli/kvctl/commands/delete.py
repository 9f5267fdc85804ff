"""kvctl del"""

from __future__ import annotations

import sys

import click

from kvctl import library
from kvctl.arguments.encoding import from_typed, to_cell
from kvctl.arguments.options import owner_option
from kvctl.arguments.parameters import BYTES
from kvctl.cluster.connection import connect, mark_partial
from kvctl.exit_codes import ExitCode
from kvctl.failure import Failure, confirm, exit_false
from kvctl.printing.output import show
from kvctl.printing.progress import bar
from kvctl.settings import Command, Settings

_PREFIX_IS_KEY = "\0"
"""The value of `--prefix` without one, as in etcd's `del KEY --prefix`: no argument can be that."""


@click.command("del", cls=Command)
@click.argument("key", type=BYTES, required=False)
@click.option(
    "--prefix",
    type=BYTES,
    is_flag=False,
    flag_value=_PREFIX_IS_KEY,
    metavar="PREFIX",
    help="Delete every key that starts with PREFIX.",
)
@click.option(
    "--range",
    "start_end",
    nargs=2,
    type=BYTES,
    metavar="START END",
    help="Delete the keys from START (inclusive) to END (exclusive). An empty END means no upper bound.",
)
@click.option("--yes", is_flag=True, help="Delete a range without asking for confirmation.")
@owner_option
def delete(
    settings: Settings,
    *,
    key: str | None,
    prefix: str | None,
    start_end: tuple[str, str] | None,
    yes: bool,
    owner: str | None,
) -> None:
    """Delete a key or a range of keys.

    Exits with code 1 if KEY does not exist; an empty range is not an error. A range is deleted in atomic
    batches of 10,000 keys. If a batch fails, the error reports how many keys were already deleted.

    If stdin is a terminal, kvctl asks before deleting a range. Deleting every key (an empty PREFIX) always
    requires confirmation or --yes.

    \b
    kvctl del greeting
    kvctl del --prefix sessions/2023/ --yes
    kvctl del --range a m
    """
    if prefix == _PREFIX_IS_KEY:
        key, prefix = None, key
    if [key, prefix, start_end].count(None) != 2:
        raise click.UsageError("specify exactly one of KEY, --prefix PREFIX and --range START END")
    if key is not None:
        _delete_key(settings, from_typed(key, hexadecimal=settings.hex), owner)
        return

    if prefix is not None:
        keys = library.KeyRange.prefix(from_typed(prefix, hexadecimal=settings.hex))
    else:
        assert start_end is not None
        keys = library.KeyRange(*(from_typed(text, hexadecimal=settings.hex) for text in start_end))
    ask = sys.stdin.isatty() and not yes
    if keys == library.KeyRange() and not (ask or yes):
        # As an unset variable of a script would make it.
        whose = "in the cluster" if owner is None else f"of {owner!r}"
        raise click.UsageError(f"this would delete every key {whose}; pass --yes to confirm")
    _delete_range(settings, keys, owner, ask=ask)


def _delete_key(settings: Settings, key: bytes, owner: str | None) -> None:
    with connect(settings) as client:
        result = client.kv.delete(key, owner=owner)
    answer = {"header": result.header, "deleted": int(result.deleted)}
    if result.deleted:
        show(settings, answer, f"deleted 1 key, revision {result.header.revision}")
    else:
        show(settings, answer)
        exit_false(settings, f"{to_cell(key, hexadecimal=settings.hex)} does not exist", reason="NOT_FOUND")


def _delete_range(settings: Settings, keys: library.KeyRange, owner: str | None, *, ask: bool) -> None:
    deleted = 0
    with connect(settings, register=True) as client:
        if ask:
            _confirm(client, keys, owner)
        with bar("deleting", lambda: client.kv.count(keys, owner=owner).count) as tell:
            while True:
                try:
                    result = client.kv.delete_range(keys, owner=owner, audit=True)
                except library.KvraftError as error:
                    if deleted:
                        mark_partial(error)
                    error.add_note(f"{deleted:,} keys in the range were deleted before the error.")
                    raise
                deleted += result.deleted
                tell(deleted, f"{deleted:,} keys")
                if not result.more:
                    break
    answer = {"header": result.header, "deleted": deleted}
    show(settings, answer, f"deleted {deleted:,} keys, revision {result.header.revision}")


def _confirm(client: library.SyncClient, keys: library.KeyRange, owner: str | None) -> None:
    count = client.kv.count(keys, owner=owner).count
    if not confirm(f"Delete {count:,} keys?"):
        raise Failure("nothing was deleted", exit_code=ExitCode.USAGE, reason="NOT_CONFIRMED")

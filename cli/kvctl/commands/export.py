"""kvctl export"""

from __future__ import annotations

import sys
from pathlib import Path
from typing import TYPE_CHECKING

import click

from kvctl.arguments.consistency import consistency_option
from kvctl.arguments.encoding import from_typed
from kvctl.arguments.parameters import BYTES
from kvctl.cluster.connection import connect
from kvctl.import_export.key_lines import render
from kvctl.input_output import OUTPUT
from kvctl.printing.output import print_note
from kvctl.printing.progress import bar
from kvctl.process.files import STDOUT, open_output
from kvctl.settings import Command, Settings, pass_settings

if TYPE_CHECKING:
    from kvraft.client import Consistency

TOLD_KEYS = 1_000
"""The bar moves after so many."""


@click.command(cls=Command)
@click.option("--prefix", type=BYTES, default="", metavar="PREFIX", help="Export only keys with this prefix.")
@click.option(
    "--file",
    "-f",
    "file",
    type=OUTPUT,
    metavar="FILE",
    help="Output file, compressed if its name ends in .gz (default: stdout).",
)
@consistency_option
@pass_settings
def export(settings: Settings, *, prefix: str, file: Path | None, consistency: Consistency) -> None:
    """Export keys and values as JSON Lines.

    Writes a snapshot at one revision for 'kvctl import'. Data that is not UTF-8 is base64-encoded. The output
    file appears only when complete. Leases are not exported: a leased key has a lease_id field, but is
    imported without a lease.

    \b
    kvctl export -f keys.jsonl.gz
    kvctl export --prefix users/ | kvctl --endpoints 10.1.0.1:7001 import -
    kvctl export --consistency stale -f rescued.jsonl     # works after quorum loss
    """
    from kvraft.client import KeyRange

    keys = KeyRange.prefix(from_typed(prefix, hexadecimal=settings.hex))

    def total() -> int:
        return client.kv.count(keys, consistency=consistency).count

    count = leased = 0
    hidden = file in (None, STDOUT) and sys.stdout.isatty()
    with (
        connect(settings) as client,
        open_output(file) as out,
        bar("exporting", total, is_hidden=hidden) as tell,
    ):
        for kv in client.kv.stream_range(keys, consistency=consistency):
            out.write(render(kv))
            count += 1
            leased += bool(kv.lease_id)
            if count % TOLD_KEYS == 0:
                tell(count, f"{count:,} keys")
    if file is not None:
        print_note(f"{count:,} keys")
    if leased:
        print_note(f"{leased:,} keys are attached to leases, which are not exported")

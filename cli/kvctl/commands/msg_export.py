"""kvctl msg export"""

from __future__ import annotations

import sys
from collections.abc import Iterator
from pathlib import Path

import click

from kvctl import library
from kvctl.cluster.connection import connect
from kvctl.import_export.message_lines import render
from kvctl.input_output import OUTPUT
from kvctl.printing.output import print_note
from kvctl.printing.progress import bar
from kvctl.process.files import STDOUT, open_output
from kvctl.settings import Command, Settings

_PULLED = 256


@click.command(cls=Command)
@click.argument("user_id", metavar="[USER]", default="")
@click.option("--device", "device_id", default="", help="Export only this device's queue. Requires USER.")
@click.option(
    "--file",
    "-f",
    "file",
    type=OUTPUT,
    help="Output file, compressed if its name ends in .gz (default: stdout).",
)
def export(settings: Settings, *, user_id: str, device_id: str, file: Path | None) -> None:
    """Export queued messages as JSON Lines.

    Writes the queues of USER, or of all users, in delivery order for 'kvctl msg import'. The messages stay
    queued. A message appears once per device, identified by the `queue` field, but is sent only once on
    import. Events, such as edits and read markers, are not exported.

    \b
    kvctl msg export -f queued.jsonl.gz
    kvctl msg export bob --device phone | jq -r .text
    """
    if device_id and not user_id:
        raise click.UsageError("--device needs USER")
    count = queues = 0
    hidden = file in (None, STDOUT) and sys.stdout.isatty()
    with (
        connect(settings) as client,
        open_output(file) as out,
        bar("exporting", lambda: None, is_hidden=hidden) as tell,
    ):
        for queue in client.messages.all_queues(user_id, only_nonempty=True):
            if not queue.live or device_id not in ("", queue.device_id):
                continue
            queues += 1
            for line in _lines(client, queue):
                out.write(line)
                count += 1
            tell(queues, f"{count:,} messages of {queues:,} queues")
    if file is not None:
        print_note(f"{count:,} messages of {queues:,} queues")


def _lines(client: library.SyncClient, queue: library.Queue) -> Iterator[bytes]:
    after_seq = 0
    while True:
        pulled = client.messages.pull(
            queue.user_id, queue.device_id, max_messages=_PULLED, after_seq=after_seq
        )
        for delivery in pulled.deliveries:
            if delivery.message.event is None:
                yield render(delivery, queue.user_id, queue.device_id)
        if not pulled.more:
            return
        after_seq = pulled.deliveries[-1].seq

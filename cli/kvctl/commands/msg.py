"""kvctl msg"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import asdict
from functools import partial

import click

from kvctl import library
from kvctl.arguments.consistency import consistency_option
from kvctl.arguments.options import device_arguments, ignored_flag, wait_option
from kvctl.arguments.parameters import POSITIVE, REVISION
from kvctl.cluster.connection import connect
from kvctl.commands.msg_dead import dead
from kvctl.commands.msg_export import export
from kvctl.commands.msg_import import import_
from kvctl.commands.msg_lookup import lookup
from kvctl.commands.msg_receive import receive
from kvctl.commands.msg_send import delete, edit, send
from kvctl.failure import refuse
from kvctl.groups import CommandGroup
from kvctl.printing.messages import show_delivery
from kvctl.printing.output import Columns, print_note, show, show_each
from kvctl.settings import Command, Settings
from kvctl.sharding.cells import fail_if_incomplete, reachable_pages
from kvraft.api import removed

_QUEUES: Columns[library.Queue] = {
    "USER": lambda each: each.user_id,
    "DEVICE": lambda each: each.device_id,
    "PENDING": lambda each: each.live,
    "BYTES": lambda each: each.live_bytes,
    "SCHEDULED": lambda each: each.scheduled,
    "DEAD LETTERS": lambda each: each.dead_letters,
    "NEXT SEQ": lambda each: each.next_seq,
}
_EPOCH = click.option(
    "--epoch",
    type=REVISION,
    default=0,
    metavar="EPOCH",
    help="Epoch of the device's open session (default: 0, no session).",
)


@contextmanager
def _needing_epoch(epoch: int) -> Iterator[None]:
    """Explains a missing epoch in terms of kvctl's options."""
    try:
        yield
    except library.Aborted as error:
        if epoch or error.reason != "SESSION_SUPERSEDED":
            raise
        problem = "the device has an open session; pass its epoch with --epoch (see 'kvctl session get')"
        refuse(problem, error.reason)


@click.group(cls=CommandGroup)
def msg() -> None:
    """Send and receive messages, and manage queues.

    Each device has its own queue. A message stays queued until the device acknowledges it.

    \b
    kvctl device add bob phone
    kvctl msg send alice bob "hello"
    kvctl msg receive bob phone
    """


msg.add_command(send)
msg.add_command(edit)
msg.add_command(delete)
msg.add_command(receive)


@msg.command(cls=Command)
@device_arguments
@click.option(
    "--max",
    "max_messages",
    type=click.IntRange(1, 256),
    default=50,
    show_default=True,
    help="Maximum number of messages to print.",
)
@wait_option(help="Time to wait for a message if none is available (default: 0).")
@click.option(
    "--after",
    "after_seq",
    type=REVISION,
    default=0,
    metavar="NUMBER",
    help="Print only messages after this sequence number.",
)
def pull(
    settings: Settings, *, user_id: str, device_id: str, max_messages: int, wait_s: float, after_seq: int
) -> None:
    """Print the oldest messages without acknowledging them.

    Each message is shown with its sequence number, for use with 'kvctl msg ack'.

    \b
    kvctl msg pull bob phone --wait 30
    kvctl msg ack bob phone --through 3
    """
    with connect(settings) as client:
        pulled = client.messages.pull(
            user_id,
            device_id,
            max_messages=max_messages,
            wait_s=wait_s,
            after_seq=after_seq,
        )
    for delivery in pulled.deliveries:
        show_delivery(settings, delivery, numbered=True)
    if pulled.more and not settings.as_json:
        print_note(f"more messages are queued; continue with --after {pulled.deliveries[-1].seq}")


@msg.command(cls=Command)
@device_arguments
@click.argument("seqs", metavar="[NUMBER]...", nargs=-1, type=POSITIVE)
@click.option(
    "--through",
    "through_seq",
    type=REVISION,
    default=0,
    metavar="NUMBER",
    help="Acknowledge all messages up to and including this sequence number.",
)
@_EPOCH
def ack(
    settings: Settings,
    *,
    user_id: str,
    device_id: str,
    seqs: tuple[int, ...],
    through_seq: int,
    epoch: int,
) -> None:
    """Acknowledge and delete messages by sequence number.

    \b
    kvctl msg ack bob phone 1 3
    kvctl msg ack bob phone --through 3
    """
    if not seqs and not through_seq:
        raise click.UsageError("specify sequence numbers or --through")
    with connect(settings) as client, _needing_epoch(epoch):
        done = client.messages.acknowledge(
            user_id, device_id, through_seq=through_seq, seqs=seqs, epoch=epoch
        )
    gone = f"acknowledged {done.acknowledged}; no messages remain through sequence number {done.ack_floor}"
    show(settings, done, gone, without=("dead",))


@msg.command(cls=Command)
@device_arguments
@click.argument("seqs", metavar="NUMBER...", nargs=-1, required=True, type=POSITIVE)
@click.option(
    "--reason",
    default="",
    metavar="TEXT",
    help="Failure reason to store if the message becomes a dead letter.",
)
@ignored_flag(*removed.KVCTL["msg nack"])
@_EPOCH
def nack(
    settings: Settings,
    *,
    user_id: str,
    device_id: str,
    seqs: tuple[int, ...],
    reason: str,
    epoch: int,
) -> None:
    """Report that messages could not be processed.

    The messages stay queued. A message becomes a dead letter on its 20th failure.

    \b
    kvctl msg nack bob phone 3 --reason "cannot be decrypted"
    kvctl msg dead list bob phone
    """
    with connect(settings) as client, _needing_epoch(epoch):
        done = client.messages.acknowledge(
            user_id, device_id, nacks=[(seq, reason) for seq in seqs], epoch=epoch
        )
    answer = {"header": done.header, "dead": done.dead, "ack_floor": done.ack_floor}
    show(settings, answer, f"reported {len(seqs)} as failed; {done.dead} became dead letters")


@msg.command(cls=Command)
@device_arguments
@consistency_option
def queue(settings: Settings, *, user_id: str, device_id: str, consistency: library.Consistency) -> None:
    """Show the counters of a device's queue.

    next_seq - 1 = live + acked + expired + collapsed + dead + purged + skipped

    \b
    kvctl msg queue bob phone
    """
    with connect(settings) as client:
        found = client.messages.queue(user_id, device_id, consistency=consistency)
    omitted = () if found.queue.jobs else ("jobs", "job_bytes")
    rows = [(name, value) for name, value in asdict(found.queue).items() if name not in omitted]
    show(settings, found, *(f"{name:<14}{value}" for name, value in rows))


@msg.command(cls=Command)
@click.argument("user_id", metavar="[USER]", default="")
@click.option("--nonempty", is_flag=True, help="List only queues that are not empty.")
@consistency_option
def queues(settings: Settings, *, user_id: str, nonempty: bool, consistency: library.Consistency) -> None:
    """List the queues of one user or of all users.

    \b
    kvctl msg queues --nonempty
    """
    with connect(settings) as client:
        read = partial(client.messages.queues, user_id, only_nonempty=nonempty, consistency=consistency)
        pages, unavailable = reachable_pages(read)
    show_each(settings, [each for page in pages for each in page.queues], _QUEUES)
    fail_if_incomplete(unavailable)


@msg.command(cls=Command)
@device_arguments
def purge(settings: Settings, *, user_id: str, device_id: str) -> None:
    """Delete all queued and scheduled messages of a device.

    \b
    kvctl msg purge bob phone
    """
    with connect(settings) as client:
        purged = client.messages.purge(user_id, device_id)
    show(settings, purged, f"deleted {purged.purged + purged.unscheduled}")


msg.add_command(lookup)
msg.add_command(dead)
msg.add_command(import_)
msg.add_command(export)

"""kvctl msg"""

from __future__ import annotations

import secrets
import sys
from dataclasses import asdict
from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING

import click

from kvctl.commands.msg_dead import dead
from kvctl.commands.msg_export import export
from kvctl.commands.msg_import import import_
from kvctl.connection import connect
from kvctl.encoding import from_typed
from kvctl.groups import CommandGroup
from kvctl.messages import line
from kvctl.output import Columns, print_note, show, show_each
from kvctl.parameters import BYTES, POSITIVE, REVISION, TTL, Seconds
from kvctl.reading import consistency_option
from kvctl.settings import Command, Settings, pass_settings

if TYPE_CHECKING:
    from kvraft.client import Consistency, Delivery, Queue, SendResult

_QUEUES: Columns[Queue] = {
    "USER": lambda each: each.user_id,
    "DEVICE": lambda each: each.device_id,
    "LIVE": lambda each: each.live,
    "BYTES": lambda each: each.live_bytes,
    "SCHEDULED": lambda each: each.scheduled,
    "DEAD": lambda each: each.dead_letters,
    "NEXT": lambda each: each.next_seq,
}

TYPES = ("text", "voice", "video", "image", "location", "opaque")


@click.group(cls=CommandGroup)
def msg() -> None:
    """Send messages, receive them, and look after queues.

    Each device of a user has a queue of its own. A message stays in it until the device acknowledges it.

    \b
    kvctl device add bob phone
    kvctl msg send alice bob "hello"
    kvctl msg receive bob tablet --follow
    """


@msg.command(cls=Command)
@click.argument("sender_id", metavar="SENDER")
@click.argument("destination", metavar="TO")
@click.argument("text", type=BYTES, required=False)
@click.option("--group", is_flag=True, help="TO is a group, not a user.")
@click.option("--id", "message_id", default="", metavar="ID", help="To be able to send the same again.")
@click.option("--type", "kind", type=click.Choice(TYPES), default="text", show_default=True)
@click.option("--media", metavar="URI", help="Where the file is, of a voice note, video or image.")
@click.option("--conversation", default="", metavar="ID", help="The application's name for it.")
@click.option("--ttl", "ttl_s", type=TTL, metavar="SECONDS", help="When it becomes worthless.")
@click.option("--delay", "delay_s", type=Seconds(), metavar="SECONDS", help="Queue it only then.")
@click.option("--collapse-key", default="", metavar="KEY", help="Take the place of an older one with it.")
@click.option("--ephemeral", is_flag=True, help="Only for devices that are connected now.")
@click.option("--receipt", is_flag=True, help="Tell the sender's devices when it is acknowledged.")
@pass_settings
def send(
    settings: Settings,
    *,
    sender_id: str,
    destination: str,
    text: str | None,
    group: bool,
    message_id: str,
    kind: str,
    media: str | None,
    conversation: str,
    ttl_s: float | None,
    delay_s: float | None,
    collapse_key: str,
    ephemeral: bool,
    receipt: bool,
) -> None:
    """Send a message, and print what became of it. Without TEXT it is read from stdin.

    You see what a service sees: also that the recipient has blocked the sender. The exit code is 1 if there
    is no such user or group.

    \b
    kvctl msg send alice bob "hello"
    kvctl msg send alice family "dinner?" --group --receipt
    kvctl msg send alice bob "is typing" --ephemeral
    """
    if not destination:
        raise click.UsageError("TO is empty: give a user, or a group with --group")
    message_id = message_id or secrets.token_hex(16)
    payload = sys.stdin.buffer.read() if text is None else from_typed(text, hexadecimal=settings.hex)
    with connect(settings) as client:
        from kvraft.client import ContentType, Media, OutcomeUnknown

        try:
            sent = client.messages.send(
                sender_id,
                to="" if group else destination,
                group=destination if group else "",
                payload=payload,
                content_type=ContentType(kind),
                media=None if media is None else Media(uri=media),
                message_id=message_id,
                conversation_id=conversation,
                ttl_s=ttl_s,
                deliver_time=None if delay_s is None else datetime.now(UTC) + timedelta(seconds=delay_s),
                collapse_key=collapse_key,
                ephemeral=ephemeral,
                request_receipt=receipt,
                for_service=True,
            )
        except OutcomeUnknown as error:
            error.add_note(
                f"Send the same again with --id {message_id}: if it was accepted, that does nothing."
            )
            raise
    _show_sent(settings, sent)


@msg.command(cls=Command)
@click.argument("user_id", metavar="USER")
@click.argument("device_id", metavar="DEVICE")
@click.option("--follow", "-f", is_flag=True, help="Go on with what comes, until Ctrl-C.")
@click.option("--window", type=click.IntRange(1, 256), default=100, show_default=True, metavar="MESSAGES")
@pass_settings
def receive(settings: Settings, *, user_id: str, device_id: str, follow: bool, window: int) -> None:
    """Print the messages of a device and acknowledge them: they are deleted from its queue.

    Ends when everything that was queued is acknowledged. Opens the device's session for that, in the place of
    another one; if the device connects elsewhere meanwhile, the exit code is 1.

    \b
    kvctl msg receive bob phone
    kvctl msg receive bob phone -o json | jq -r .payload
    kvctl msg receive bob tablet --follow
    """
    with connect(settings, register=True) as client:
        try:
            receiver = client.messages.receive(
                user_id, device_id, window_messages=window, until_empty=not follow
            )
        except ValueError as error:
            raise click.UsageError(f"{error}.") from None
        with receiver:
            # Named, so that `with` closes it: a signal during its finalizer would print a traceback.
            messages = iter(receiver)
            for message in messages:
                _show(settings, message.delivery)
                message.ack_soon()


@msg.command(cls=Command)
@click.argument("user_id", metavar="USER")
@click.argument("device_id", metavar="DEVICE")
@click.option("--max", "max_messages", type=click.IntRange(1, 256), default=50, show_default=True)
@click.option("--wait", "wait_s", type=Seconds(), default=0.0, metavar="SECONDS")
@click.option("--after", "after_seq", type=REVISION, default=0, metavar="NUMBER")
@pass_settings
def pull(
    settings: Settings, *, user_id: str, device_id: str, max_messages: int, wait_s: float, after_seq: int
) -> None:
    """Print the oldest messages of a queue, with their numbers, and leave them there.

    \b
    kvctl msg pull bob phone --wait 30
    kvctl msg ack bob phone --through 3
    """
    with connect(settings) as client:
        pulled = client.messages.pull(
            user_id, device_id, max_messages=max_messages, wait_s=wait_s, after_seq=after_seq
        )
    for delivery in pulled.deliveries:
        _show(settings, delivery, numbered=True)
    if pulled.more and not settings.as_json:
        print_note(f"there are more; go on with --after {pulled.deliveries[-1].seq}")


@msg.command(cls=Command)
@click.argument("user_id", metavar="USER")
@click.argument("device_id", metavar="DEVICE")
@click.argument("seqs", metavar="[NUMBER]...", nargs=-1, type=POSITIVE)
@click.option("--through", "through_seq", type=REVISION, default=0, metavar="NUMBER")
@click.option("--epoch", type=REVISION, default=0, help="Of the device's session, if it has one.")
@pass_settings
def ack(
    settings: Settings,
    *,
    user_id: str,
    device_id: str,
    seqs: tuple[int, ...],
    through_seq: int,
    epoch: int,
) -> None:
    """Acknowledge messages by their numbers: they are deleted.

    \b
    kvctl msg ack bob phone 1 3
    kvctl msg ack bob phone --through 3
    """
    if not seqs and not through_seq:
        raise click.UsageError("give numbers, or --through")
    with connect(settings) as client:
        done = client.messages.acknowledge(
            user_id, device_id, through_seq=through_seq, seqs=seqs, epoch=epoch
        )
    gone = f"acknowledged {done.acknowledged}; everything through {done.ack_floor} is gone"
    show(settings, done, gone, without=("dead",))


@msg.command(cls=Command)
@click.argument("user_id", metavar="USER")
@click.argument("device_id", metavar="DEVICE")
@click.argument("seqs", metavar="NUMBER...", nargs=-1, required=True, type=POSITIVE)
@click.option("--reason", default="", metavar="TEXT", help="Kept with the dead letter.")
@click.option("--epoch", type=REVISION, default=0, help="Of the device's session, if it has one.")
@pass_settings
def nack(
    settings: Settings, *, user_id: str, device_id: str, seqs: tuple[int, ...], reason: str, epoch: int
) -> None:
    """Say that messages could not be handled.

    They stay. The 20th failure of the oldest message of a queue makes it a dead letter.

    \b
    kvctl msg nack bob phone 3 --reason "cannot be decrypted"
    kvctl msg dead list bob phone
    """
    with connect(settings) as client:
        done = client.messages.acknowledge(
            user_id, device_id, nacks=[(seq, reason) for seq in seqs], epoch=epoch
        )
    answer = {"header": done.header, "dead": done.dead, "ack_floor": done.ack_floor}
    show(settings, answer, f"told of {len(seqs)}; {done.dead} became dead letters")


@msg.command(cls=Command)
@click.argument("user_id", metavar="USER")
@click.argument("device_id", metavar="DEVICE")
@consistency_option
@pass_settings
def queue(settings: Settings, *, user_id: str, device_id: str, consistency: Consistency) -> None:
    """Show how the queue of a device stands.

    next_seq - 1 = live + acked + expired + collapsed + dead + purged + skipped

    \b
    kvctl msg queue bob phone
    """
    with connect(settings) as client:
        found = client.messages.queue(user_id, device_id, consistency=consistency)
    rows = asdict(found.queue).items()
    show(settings, found, *(f"{name:<14}{value}" for name, value in rows))


@msg.command(cls=Command)
@click.argument("user_id", metavar="[USER]", default="")
@click.option("--nonempty", is_flag=True, help="Only those that hold something.")
@consistency_option
@pass_settings
def queues(settings: Settings, *, user_id: str, nonempty: bool, consistency: Consistency) -> None:
    """List the queues of a user, or of all users; with -o json one object a line.

    \b
    kvctl msg queues --nonempty
    """
    with connect(settings) as client:
        found = list(client.messages.all_queues(user_id, only_nonempty=nonempty, consistency=consistency))
    show_each(settings, found, _QUEUES)


@msg.command(cls=Command)
@click.argument("user_id", metavar="USER")
@click.argument("device_id", metavar="DEVICE")
@pass_settings
def purge(settings: Settings, *, user_id: str, device_id: str) -> None:
    """Delete all messages of a queue, also those that are scheduled.

    \b
    kvctl msg purge bob phone
    """
    with connect(settings) as client:
        purged = client.messages.purge(user_id, device_id)
    show(settings, purged, f"deleted {purged.purged + purged.unscheduled}")


msg.add_command(dead)
msg.add_command(import_)
msg.add_command(export)


def _show(settings: Settings, delivery: Delivery, *, numbered: bool = False) -> None:
    text = line(delivery.accept_time, delivery.message, hexadecimal=settings.hex)
    show(settings, delivery, f"{delivery.seq:>6}  {text}" if numbered else text)


def _show_sent(settings: Settings, sent: SendResult) -> None:
    again = " (sent before)" if sent.duplicate else ""
    count = sent.queued_devices or 0
    devices = f" for {count} device{'s' if count > 1 else ''}" if count else ""
    results = sent.device_results or ()
    full = [f"{each.user_id}/{each.device_id}" for each in results if each.queue_full]
    show(
        settings,
        {
            "header": sent.header,
            "message_id": sent.message_id,
            "accept_time": sent.accept_time,
            "duplicate": sent.duplicate,
            "outcome": sent.outcome,
            "queued_devices": sent.queued_devices,
            "device_results": results,
        },
        f"{sent.message_id}  {sent.outcome}{devices}{again}",
        notes=[f"the queue of {each} is full" for each in full],
    )

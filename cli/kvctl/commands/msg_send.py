"""kvctl msg send, edit and delete"""

from __future__ import annotations

import hashlib
import secrets
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import click

from kvctl import library
from kvctl.arguments.options import actor_option
from kvctl.arguments.parameters import BYTES, REVISION, TEXT, TTL
from kvctl.cluster.connection import connect
from kvctl.commands.media import upload_file
from kvctl.input_output import INPUT, typed_value
from kvctl.printing.output import show
from kvctl.process.files import STDIN, read_input
from kvctl.settings import Command, Settings
from kvraft.api.limits import PAYLOAD_BYTES_MAX
from kvraft.config.values import seconds

TYPES = ("text", "voice", "video", "image", "location", "opaque")
_KINDS = {"image": "image", "audio": "voice", "video": "video"}
"""Content types by the first part of a MIME type."""
DevicePayloads = tuple[tuple[str, str, str], ...]

_GROUP = click.option("--group", is_flag=True, help="Treat TO as a group ID instead of a user ID.")
_DEVICE = click.option(
    "--device",
    "sender_device_id",
    default="",
    metavar="DEVICE",
    help="The sender's device, which receives no copy and no event.",
)
_DEVICE_PAYLOADS = click.option(
    "--device-payload",
    "device_payloads",
    type=(TEXT, TEXT, BYTES),
    multiple=True,
    metavar="USER DEVICE DATA",
    help="Payload for one device. Repeat it for each device of the recipient and each other device of the "
    "sender; a different set exits with code 1.",
)
_REVISION = click.option(
    "--revision",
    type=REVISION,
    default=0,
    metavar="REVISION",
    help="Revision of the message, as in 'kvctl history show'. Required once it is 24 hours old.",
)


@click.command(cls=Command)
@click.argument("sender_id", metavar="SENDER")
@click.argument("destination", metavar="TO")
@click.argument("text", type=BYTES, required=False)
@_GROUP
@click.option(
    "--id",
    "message_id",
    default="",
    metavar="ID",
    help="Message ID; retries with the same ID are deduplicated (default: generated).",
)
@click.option(
    "--type",
    "kind",
    type=click.Choice(TYPES),
    help="Content type of the message (default: text, or the type of --file).",
)
@click.option("--media", metavar="URI", help="URI of an uploaded or externally stored file.")
@click.option(
    "--file",
    "-f",
    type=INPUT,
    metavar="FILE",
    help="Upload this file (- for stdin) and attach it. TEXT is then an optional caption.",
)
@click.option(
    "--conversation", "conversation_id", default="", metavar="ID", help="Application-defined conversation ID."
)
@click.option(
    "--ttl",
    "ttl_s",
    type=TTL,
    help="Expire the message this long after it is queued (default: 30 days).",
)
@click.option("--delay", "delay_s", type=seconds(), help="Delay delivery by this time.")
@click.option(
    "--collapse-key",
    default="",
    metavar="KEY",
    help="Replace the sender's queued message that has the same collapse key.",
)
@click.option(
    "--ephemeral", is_flag=True, help="Deliver only to connected devices, without storing the message."
)
@click.option(
    "--receipt",
    "request_receipt",
    is_flag=True,
    help="Send a receipt to the sender's devices when the message is acknowledged.",
)
@click.option("--keep-history", is_flag=True, help="Store the message in the conversation's history.")
@click.option("--copy-to-sender", is_flag=True, help="Deliver a copy to the sender's other devices.")
@click.option(
    "--reply-to",
    type=REVISION,
    default=0,
    metavar="REVISION",
    help="Reply to the message with this revision.",
)
@click.option("--silent", is_flag=True, help="Send it only for the apps, without an alert.")
@click.option(
    "--scope-group", default="", metavar="GROUP", help="With --silent, apply the block rules of this group."
)
@click.option("--system", is_flag=True, help="Post it to a group as the application, without being a member.")
@_DEVICE
@_DEVICE_PAYLOADS
def send(
    settings: Settings,
    /,
    *,
    destination: str,
    group: bool,
    text: str | None,
    device_payloads: DevicePayloads,
    message_id: str,
    kind: str | None,
    media: str | None,
    file: Path | None,
    delay_s: float | None,
    **options: Any,
) -> None:
    """Send a message and print the outcome.

    The payload is read from stdin if TEXT is -, or without TEXT, --file and --device-payload.

    The outcome is the one a service sees, so it reveals whether the recipient has blocked the sender. Exits
    with code 1 if the user or group does not exist.

    \b
    kvctl msg send alice bob "hello"
    kvctl msg send alice family "dinner?" --group --receipt
    kvctl msg send alice bob "is typing" --ephemeral
    kvctl msg send alice bob "hello" --keep-history --copy-to-sender --device phone
    kvctl msg send alice bob "my new picture" --file avatar.png
    """
    if file is not None:
        if media is not None:
            raise click.UsageError("specify --media or --file, not both")
        text = text or ""
    options |= _destination(destination, group=group) | _payloads(settings, text, device_payloads)
    message_id = message_id or secrets.token_hex(16)
    with connect(settings) as client:
        attached = None if media is None else library.Media(uri=media)
        if file is not None:
            # A retry with the same --id must attach the same URI, or it would be another message.
            media_id = hashlib.sha256(f"{group}\0{destination}\0{message_id}".encode()).hexdigest()[:32]
            attached = upload_file(client, options["sender_id"], file, media_id=media_id)
            kind = kind or _KINDS.get(attached.mime_type.partition("/")[0], "opaque")
        try:
            sent = client.messages.send(
                content_type=library.ContentType(kind or "text"),
                media=attached,
                message_id=message_id,
                deliver_time=None if delay_s is None else datetime.now(UTC) + timedelta(seconds=delay_s),
                for_service=True,
                **options,
            )
        except library.KvraftError as error:
            if error.applied == "unknown":
                error.add_note(
                    f"Retry with --id {message_id}; the message is deduplicated if it was already accepted."
                )
            raise
    _show_sent(settings, sent)


@click.command(cls=Command)
@click.argument("sender_id", metavar="SENDER")
@click.argument("destination", metavar="TO")
@click.argument("message_id", metavar="ID")
@click.argument("text", type=BYTES, required=False)
@_GROUP
@_REVISION
@_DEVICE
@_DEVICE_PAYLOADS
def edit(
    settings: Settings,
    /,
    *,
    destination: str,
    group: bool,
    text: str | None,
    device_payloads: DevicePayloads,
    **options: Any,
) -> None:
    """Replace the content of a sent message.

    Changes the message in the history and in every queue, and sends an event to each device of the
    participants. Without TEXT or --device-payload, the payload is read from stdin. Exits with code 1 if
    SENDER has no such message.

    \b
    kvctl msg send alice bob "see you at 7" --id m7 --keep-history
    kvctl msg edit alice bob m7 "see you at 8"
    """
    options |= _destination(destination, group=group) | _payloads(settings, text, device_payloads)
    with connect(settings) as client:
        edited = client.messages.edit(**options)
    show(settings, edited, "edited")


@click.command(cls=Command)
@click.argument("sender_id", metavar="SENDER")
@click.argument("destination", metavar="TO")
@click.argument("message_id", metavar="ID")
@_GROUP
@_REVISION
@_DEVICE
@actor_option(
    help="Act as this user: the sender, or an admin or owner of the group (default: as the application)."
)
def delete(settings: Settings, /, *, destination: str, group: bool, **options: Any) -> None:
    """Delete a sent message for everyone.

    Removes the message from every queue, leaves a placeholder in the history, and sends an event to each
    device of the participants. SENDER need not be a member of the group any more. Exits with code 1 if SENDER
    has no such message, or 9 if the actor lacks permission.

    \b
    kvctl msg send alice bob "wrong chat" --id m8
    kvctl msg delete alice bob m8
    """
    options |= _destination(destination, group=group)
    with connect(settings) as client:
        result = client.messages.delete(**options)
    show(settings, result, "deleted" if result.deleted else "already deleted")


def _destination(destination: str, *, group: bool) -> dict[str, str]:
    if not destination:
        raise click.UsageError("TO is empty: specify a user, or a group with --group")
    return {"group" if group else "to": destination}


def _payloads(settings: Settings, text: str | None, device_payloads: DevicePayloads) -> dict[str, object]:
    """Returns the library's arguments `payload` and `device_payloads`."""
    by_device = {
        (user_id, device_id): typed_value(data, hexadecimal=settings.hex, bytes_max=PAYLOAD_BYTES_MAX)
        for user_id, device_id, data in device_payloads
    }
    if len(by_device) < len(device_payloads):
        raise click.UsageError("--device-payload names a device twice")
    if text is None and not by_device:
        return {"payload": read_input(STDIN, PAYLOAD_BYTES_MAX)}
    return {
        "payload": typed_value(text or "", hexadecimal=settings.hex, bytes_max=PAYLOAD_BYTES_MAX),
        "device_payloads": by_device or None,
    }


def _show_sent(settings: Settings, sent: library.SendResult) -> None:
    again = " (duplicate)" if sent.duplicate else ""
    count, results = sent.queued_devices or 0, sent.device_results or ()
    full = [f"{each.user_id}/{each.device_id}" for each in results if each.queue_full]
    devices = f" for {count} device{'' if count == 1 else 's'}" if count or full else ""
    if pending := sent.pending_members:
        devices += f", pending for {pending} member{'s' if pending > 1 else ''} in other cells"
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
            "pending_members": sent.pending_members,
        },
        f"{sent.message_id}  {sent.outcome}{devices}{again}",
        notes=[f"the queue of {each} is full" for each in full],
    )

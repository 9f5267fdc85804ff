"""Messages as lines, like a chat."""

from __future__ import annotations

from datetime import datetime
from typing import TYPE_CHECKING

from kvctl import library
from kvctl.arguments.conversations import settings_text
from kvctl.arguments.encoding import to_cell
from kvctl.printing.output import show

if TYPE_CHECKING:
    from kvctl.settings import Settings


def show_delivery(settings: Settings, delivery: library.Delivery, *, numbered: bool = False) -> None:
    """Prints a queued message, with its sequence number if `numbered`."""
    text = line(delivery.accept_time, delivery.message, hexadecimal=settings.hex)
    show(settings, delivery, f"{delivery.seq:>6}  {text}" if numbered else text)


def line(accept_time: datetime, message: library.Message, *, hexadecimal: bool) -> str:
    """When, in local time; who, and in which group; what."""
    when = accept_time.astimezone().strftime("%H:%M:%S")
    return f"{when}  {with_sender(message, content(message, hexadecimal=hexadecimal))}"


def with_sender(message: library.Message, text: str) -> str:
    """Returns the text after its sender and group. An event may have no sender."""
    where = f" in {message.group_id}" if message.group_id else ""
    return f"{message.sender_id or '-'}{where}: {text}"


def content(message: library.Message, *, hexadecimal: bool) -> str:
    """Returns a message's content on one line."""
    marks = {
        "system": message.system,
        "silent": message.silent,
        f"for {to_cell(message.scope_group_id)}": message.scope_group_id,
        f"reply to {message.reply_to_revision}": message.reply_to_revision,
    }
    shown = " ".join(text for text, is_set in marks.items() if is_set)
    return (shown and f"<{shown}> ") + _body(message, hexadecimal=hexadecimal)


def _body(message: library.Message, *, hexadecimal: bool) -> str:
    text = to_cell(message.payload, hexadecimal=hexadecimal)
    if (receipt := message.receipt) is not None:
        read = ", ".join(receipt.message_ids)
        return f"<receipt: {receipt.user_id}/{receipt.device_id} has {read}>"
    if message.event is not None:
        return f"<{_event(message.event)}>{text and ' '}{text}"
    if message.edit_time is not None:
        text += " (edited)"
    if message.content_type is library.ContentType.TEXT:
        return text
    media = "" if message.media is None else f" {to_cell(message.media.uri)}"
    return f"<{message.content_type.value}{media}>{text and ' '}{text}"


def _event(event: library.MessageEvent) -> str:
    match event.kind:
        case "edited":
            text = f"edited {to_cell(event.message_id)}"
        case "deleted":
            moderator = f" by {to_cell(event.moderator_id)}" if event.moderator_id else ""
            text = f"deleted {to_cell(event.message_id)}{moderator}"
        case "reacted":
            value = f": {to_cell(event.value)}" if event.value else ""
            text = f"reaction to revision {event.revision}{value}"
        case "read" | "cleared":
            text = f"{event.kind} through revision {event.through_revision}"
        case "group_update":
            title = f"; the title is {to_cell(event.title)}" if event.title else ""
            text = f"group updated: {', '.join(event.fields)}{title}"
        case "directory_changed" | "low_prekeys":
            text = event.kind.replace("_", " ")
        case "settings":
            text = f"settings: {settings_text(event.settings) or 'default'}"
        case "synchronize":
            scope = to_cell(event.peer_id or event.group_id) or "all conversations"
            lost = f"; {event.lost_messages:,} lost" if event.lost_messages else ""
            text = f"synchronize {scope} after revision {event.after_revision}{lost}"
        case "membership":
            users = f" {', '.join(event.user_ids)}" if event.user_ids else ""
            role = f" to {event.role}" if event.role else ""
            owner = f"; {event.new_owner_id} is the new owner" if event.new_owner_id else ""
            text = f"membership: {event.change}{users}{role}{owner}"
        case _:
            text = "unknown event"
    return text

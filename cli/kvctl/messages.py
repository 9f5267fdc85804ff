"""Messages as lines, like a chat."""

from __future__ import annotations

from datetime import datetime
from typing import TYPE_CHECKING

from kvctl.encoding import to_cell

if TYPE_CHECKING:
    from kvraft.client import Message, MessageEvent


def line(accept_time: datetime, message: Message, *, hexadecimal: bool) -> str:
    """When, in local time; who, and in which group; what."""
    when = accept_time.astimezone().strftime("%H:%M:%S")
    return f"{when}  {said(message, content(message, hexadecimal=hexadecimal))}"


def said(message: Message, text: str) -> str:
    """Returns the text after its sender and group. A membership event may have no sender."""
    where = f" in {message.group_id}" if message.group_id else ""
    return f"{message.sender_id or '-'}{where}: {text}"


def content(message: Message, *, hexadecimal: bool) -> str:
    """Returns what it says, on one line."""
    from kvraft.client import ContentType, Receipt

    text = to_cell(message.payload, hexadecimal=hexadecimal)
    if message.content_type is ContentType.RECEIPT:
        receipt = Receipt.of(message.payload)
        read = ", ".join(receipt.message_ids)
        return f"<receipt: {receipt.user_id}/{receipt.device_id} has {read}>"
    if message.event is not None:
        return f"<{_event(message.event)}>{text and ' '}{text}"
    if message.edit_time is not None:
        text += " (edited)"
    if message.content_type is ContentType.TEXT:
        return text
    media = "" if message.media is None else f" {to_cell(message.media.uri)}"
    return f"<{message.content_type.value}{media}>{text and ' '}{text}"


def _event(event: MessageEvent) -> str:
    from kvraft.client import MembershipChanged, MessageDeleted, MessageEdited, MessagesRead

    match event:
        case MessageEdited() | MessageDeleted():
            return f"{event.kind} {to_cell(event.message_id)}"
        case MessagesRead():
            return f"read through revision {event.through_revision}"
        case MembershipChanged():
            users = f" {', '.join(event.user_ids)}" if event.user_ids else ""
            role = f" to {event.role}" if event.role else ""
            owner = f"; {event.new_owner_id} is the new owner" if event.new_owner_id else ""
            return f"membership: {event.change}{users}{role}{owner}"
        case _:
            return "unknown event"

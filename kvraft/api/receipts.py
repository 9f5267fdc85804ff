"""What a device with `ephemeral_read_receipts` receives in place of the receipts that it may have missed."""

from __future__ import annotations

from kvraft.v1.message_pb2 import CONTENT_TYPE_EVENT, Delivery, Message

ALL_DEVICES = "\0"
"""In place of a device ID: all of a user's connected devices that accept ephemeral events."""


def request_to_synchronize(user_id: str, *, deferrable: bool = False, account: bool = False) -> Delivery:
    """Returns an ephemeral `synchronize` event for all of a user's conversations. With `account`, it also
    covers the contacts, blocks and settings, as it must when it replaces events that were lost."""
    event = Message(sender_id=user_id, user_id=user_id, content_type=CONTENT_TYPE_EVENT)
    event.event.synchronize.deferrable = deferrable
    event.event.synchronize.account_changed = account
    return Delivery(message=event, attempt=1, ephemeral=True)

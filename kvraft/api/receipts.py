"""What a device with `ephemeral_read_receipts` receives in place of the receipts that it may have missed."""

from __future__ import annotations

from kvraft.v1.message_pb2 import CONTENT_TYPE_EVENT, Delivery, Message


def request_to_synchronize(user_id: str, *, deferrable: bool = False) -> Delivery:
    """Returns an ephemeral `synchronize` event for all of a user's conversations."""
    event = Message(sender_id=user_id, user_id=user_id, content_type=CONTENT_TYPE_EVENT)
    event.event.synchronize.deferrable = deferrable
    return Delivery(message=event, attempt=1, ephemeral=True)

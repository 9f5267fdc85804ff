"""Tells a user's connected devices that the contacts, blocks or settings have changed."""

from __future__ import annotations

from kvraft.api.receipts import ALL_DEVICES, request_to_synchronize
from kvraft.machine import features
from kvraft.machine.users.core.space import UserSpace


def notify(space: UserSpace, user_id: str) -> None:
    """Sends an ephemeral `synchronize` event. Offline devices read the account when they connect."""
    if space.level >= features.CONTACT_UPLOADS:
        event = request_to_synchronize(user_id, account=True).message.SerializeToString()
        space.touched.receipts.append(((user_id, ALL_DEVICES), event))

"""The policy for absent devices: when a device is absent, and which entries it still needs.

Only a *redundant* entry (`EntryRow.is_redundant`) is ever omitted. That is decided when the entry is created,
because a group's history may be in another cell. An absence begins at a deadline of the queue (`due`), which
also prunes the backlog, and ends with the device's next session or acknowledgement.
"""

from __future__ import annotations

from enum import Enum, auto

from kvraft.machine import features
from kvraft.machine.users.core import calendar_time, keys, quotas, rows
from kvraft.machine.users.core.space import UserSpace
from kvraft.machine.users.queues import collapse_keys, missed, push_feed, queues
from kvraft.machine.users.queues.queue_rows import QueueRow
from kvraft.storage.interfaces import StateReader
from kvraft.v1.message_pb2 import CONTENT_TYPE_RECEIPT, Message

NO_DEVICE = "\0"
"""`Order.needed_by` of a message that is redundant in every queue."""
_ENCRYPTED = b"\xffkve2e"
"""The prefix of the chat SDK's encrypted payloads."""


class Need(Enum):
    """Which of the redundant entries with the same `latest_key` an absent device keeps."""

    NONE = auto()
    LATEST = auto()
    ALL = auto()


def period_ms(space: UserSpace) -> int:
    """Returns the inactivity after which a device is absent, or 0 if the policy is off."""
    return quotas.absent_after_ms(space.state) if space.level >= features.ABSENT_DEVICES else 0


def synchronizes(state: StateReader, device: rows.Device) -> bool:
    """Returns whether a device's last session had `ephemeral_read_receipts`, which requires Synchronize."""
    return device[1] in rows.unqueued_receipt_devices(state.get(keys.user_key(device[0])) or b"")


def start_ms(space: UserSpace, device: rows.Device, queue: QueueRow) -> int:
    """Returns the earliest time, from now on, at which a device can be absent. The policy must be on."""
    state, now_ms = space.state, space.clock_ms
    if not synchronizes(state, device) or state.get(keys.session_key(*device)) is not None:
        return now_ms + period_ms(space)
    user = rows.find_user(state, device[0])
    found = None if user is None else rows.find_device(user[0], device[1])
    assert found is not None, f"{device} synchronizes, but is not registered"
    seen_ms = found.last_seen_time.ToMilliseconds() + calendar_time.read(state).lead_ms
    return max(now_ms, min(now_ms, max(seen_ms, queue.pull_ms)) + period_ms(space))


def need(space: UserSpace, device: rows.Device, queue: QueueRow, message: Message) -> Need:
    """Returns whether an absent device needs a redundant message."""
    if not period_ms(space):
        return Need.ALL
    is_receipt = message.content_type == CONTENT_TYPE_RECEIPT
    if space.get(keys.prekeys_key(*device)) is not None or message.payload.startswith(_ENCRYPTED):
        # A ciphertext can be decrypted only in queue order. The time of a peer's last receipt limits the
        # messages that this device encrypts again for that peer's new key.
        return Need.LATEST if is_receipt else Need.ALL
    if is_receipt or message.event.HasField("edited"):
        return Need.NONE
    if queue.push:  # for the alert and the badge
        return Need.LATEST
    # The sender's receipt must come from this device if no other one receives the message.
    awaits_receipt = message.request_receipt and message.sender_id != device[0]
    others = (queues.find(space.state, *each) for each in rows.devices_of(space.state, *device))
    return Need.LATEST if awaits_receipt and all(each.absent_seq for each in others) else Need.NONE


def omits(space: UserSpace, device: rows.Device, queue: QueueRow, message: Message) -> bool:
    """Returns whether a redundant message bypasses the queue. An edit still updates its notification."""
    is_omitted = need(space, device, queue, message) is Need.NONE
    if is_omitted and queue.push and message.event.HasField("edited"):
        push_feed.note_edit(space, *device, message)
    return is_omitted


def latest_key(message: Message, user_id: str) -> str:
    """Returns the collapse key for one kind of entry from one device in one conversation."""
    kind = "receipt" if message.content_type == CONTENT_TYPE_RECEIPT else message.event.WhichOneof("event")
    sender = message.sender_id, message.sender_device_id
    return collapse_keys.internal("latest", kind or "", *sender, *missed.conversation_of(message, user_id))

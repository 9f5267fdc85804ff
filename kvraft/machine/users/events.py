"""EVENT messages: letters (`letters`) that report a change to a conversation.

They are ordered with all other messages of a queue. Like any message, an event skips a full queue.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from kvraft.machine.plain import outgoing
from kvraft.machine.users import letters, queues
from kvraft.machine.users.lookups import Device
from kvraft.machine.users.open_queue import OpenQueue
from kvraft.machine.users.space import UserSpace
from kvraft.machine.work import QUEUE_WORK
from kvraft.v1 import message_pb2


def new(space: UserSpace, sender_id: str, device_id: str, user_id: str, group_id: str) -> message_pb2.Message:
    """Returns the envelope of an event in a group or, if `group_id` is empty, to a user."""
    message = message_pb2.Message(
        message_id=f"event-{space.revision}",
        sender_id=sender_id,
        sender_device_id=device_id,
        content_type=message_pb2.CONTENT_TYPE_EVENT,
    )
    if group_id:
        message.group_id = group_id
    else:
        message.user_id = user_id
    return message


def size_of(message: message_pb2.Message) -> int:
    """Like `queues.size_of`. A member list counts too: receive windows and pages are bounded by this size."""
    return queues.size_of(outgoing(message)) + sum(
        len(each.encode()) for each in message.event.membership.user_ids
    )


def queue(
    space: UserSpace, message: message_pb2.Message, devices: Sequence[Device], collapse_key: str = ""
) -> Iterator[int]:
    """Queues an event for distinct devices, in steps (`functions.Steps`)."""
    event, size_bytes = outgoing(message), size_of(message)
    accepting: list[OpenQueue] = []
    for first in range(0, len(devices), letters.BATCH_SIZE):
        opened = [OpenQueue(space, *device) for device in devices[first : first + letters.BATCH_SIZE]]
        accepting += [each for each in opened if each.has_room(size_bytes)]
        space.looked_at += len(opened)
        yield 0
    if not accepting:
        return
    # Only a group's body can be shared between users.
    entry = letters.new_entry(space, event, len(accepting) if message.group_id else 1, (0, 0), collapse_key)
    entry.size_bytes = size_bytes
    for first in range(0, len(accepting), letters.BATCH_SIZE):
        letters.enqueue(entry, accepting[first : first + letters.BATCH_SIZE])
        yield letters.BATCH_SIZE * QUEUE_WORK

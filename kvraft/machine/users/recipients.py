"""Who receives a message: one that is queued, a receipt, or one that is handed over at once.

A user is reached on all their devices; a group on those of all members, but the one that the message comes
from. Who has blocked the sender is among them all the same: a sender must not be told apart from others.
"""

from __future__ import annotations

from functools import lru_cache

from kvraft.api.reasons import Reason
from kvraft.internal.v1 import row_pb2
from kvraft.machine.plain import Outgoing
from kvraft.machine.results import Failed
from kvraft.machine.users import blocks, groups, keys
from kvraft.storage.interfaces import StateReader
from kvraft.v1 import contact_pb2, message_pb2

Recipient = tuple[str, tuple[str, ...], bool]
"""A user to whom a message is addressed, their devices, and whether they do not want it."""


def recipients(
    state: StateReader, message: Outgoing | message_pb2.Message, member_ids: list[str] | None = None
) -> list[Recipient] | Failed:
    """Returns to whom a message is addressed, members of a group by their ids. In a sharded cluster,
    `member_ids` selects the members whose rows are in this state."""
    if message.group_id:
        return _members(state, message.group_id, message.sender_id, message.sender_device_id, member_ids)
    user_id = message.user_id
    row = state.get(keys.user_key(user_id))
    if row is None:
        return Failed(Reason.USER_NOT_FOUND, name=user_id)
    device_ids, blocked = _read(row)
    is_blocking = blocked > 0 and blocks.scope(state, user_id, blocked, message.sender_id) is not None
    return [(user_id, device_ids, is_blocking)]


def _members(
    state: StateReader, group_id: str, sender_id: str, sender_device_id: str, member_ids: list[str] | None
) -> list[Recipient] | Failed:
    if groups.find(state, group_id) is None:
        return Failed(Reason.GROUP_NOT_FOUND, name=group_id)
    if groups.member(state, group_id, sender_id) is None:
        return Failed(Reason.NOT_MEMBER, name=sender_id)
    if member_ids is not None:
        return of_members(state, member_ids, sender_id, sender_device_id)
    member_ids = list(groups.member_ids(state, group_id))
    found = of_members(state, member_ids, sender_id, sender_device_id)
    assert len(found) == len(member_ids), f"a member of group {group_id!r} is no user"
    return found


def of_members(
    state: StateReader, member_ids: list[str], sender_id: str, sender_device_id: str
) -> list[Recipient]:
    """Returns the recipients of a group message among some members, without reading the group's rows."""
    found: list[Recipient] = []
    for user_id in member_ids:
        row = state.get(keys.user_key(user_id))
        if row is None:
            continue  # erased, which the group has yet to learn
        device_ids, blocked = _read(row)
        if user_id == sender_id:
            device_ids = tuple(device_id for device_id in device_ids if device_id != sender_device_id)
        scope = blocks.scope(state, user_id, blocked, sender_id)
        found.append((user_id, device_ids, scope == contact_pb2.BLOCK_SCOPE_DIRECT_AND_GROUPS))
    return found


@lru_cache(maxsize=8192)  # rows change seldom, and each message on its way asks for one
def _read(row: bytes) -> tuple[tuple[str, ...], int]:
    """Returns the devices of a user, and how many users they have blocked."""
    user = row_pb2.UserRow.FromString(row)
    assert user.devices, "the last device of a user stays until the user is erased"
    return tuple(device.device_id for device in user.devices), user.blocked

"""The recipients of a message, stored or ephemeral.

Users who block the sender are included: the sender must not be able to distinguish them from the others.
"""

from __future__ import annotations

from collections.abc import Sequence

from kvraft.api.reasons import Reason
from kvraft.machine.plain import Outgoing, Recipient
from kvraft.machine.results import Failed
from kvraft.machine.users.accounts import blocks, fanout
from kvraft.machine.users.auth import revocations
from kvraft.machine.users.core import group_rows, keys
from kvraft.machine.users.core.rows import devices_and_blocks
from kvraft.machine.work import RECIPIENT_WORK
from kvraft.storage.interfaces import StateReader
from kvraft.v1 import message_pb2


def recipients(
    state: StateReader, message: Outgoing | message_pb2.Message, member_ids: Sequence[str] | None = None
) -> list[Recipient] | Failed:
    """Returns the recipient of a message, or the members of its group: all, or those in `member_ids`."""
    group_id, user_id = message.group_id, message.user_id
    if not group_id:
        row = state.get(keys.user_key(user_id))
        if row is None:
            return Failed(Reason.USER_NOT_FOUND, name=user_id)
        device_ids, blocked = devices_and_blocks(row)
        return [Recipient(user_id, device_ids, blocked > 0 and blocks.rejects(state, user_id, message))]
    if state.get(keys.group_key(group_id)) is None:
        return Failed(Reason.GROUP_NOT_FOUND, name=group_id)
    if not (message.system or _is_member(state, group_id, message.sender_id)):
        return Failed(Reason.NOT_MEMBER, name=message.sender_id)
    if member_ids is None:
        member_ids = group_rows.member_ids(state, group_id)
    return fanout.recipients(state, message, member_ids)


def _is_member(state: StateReader, group_id: str, user_id: str) -> bool:
    """Returns whether a group lists a user, and not only because their erasure has yet to reach it."""
    joined = group_rows.join_revision(state, group_id, user_id)
    return joined is not None and not revocations.is_erased_member(state, user_id, joined)


def estimate(state: StateReader, group_id: str) -> int:
    """Returns the approximate work of a message to a group or, if `group_id` is empty, to a user."""
    group = group_rows.find(state, group_id) if group_id else None
    return RECIPIENT_WORK * (1 if group is None or group.broadcast else group.member_count)

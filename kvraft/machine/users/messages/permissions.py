"""Whether a user may write in a conversation now."""

from __future__ import annotations

from kvraft.api.reasons import Reason
from kvraft.machine import features
from kvraft.machine.plain import Outgoing
from kvraft.machine.results import Failed
from kvraft.machine.users.auth import revocations
from kvraft.machine.users.core import channel_rows, group_rows, keys
from kvraft.storage.interfaces import StateReader
from kvraft.v1 import message_pb2


def refusal(state: StateReader, message: Outgoing | message_pb2.Message, clock_ms: int) -> Failed | None:
    """Returns why the sender may not send or edit a message. Membership is left to `recipients`."""
    sender_id, group_id = message.sender_id, message.group_id
    if revocations.suspension_end_ms(state, sender_id, clock_ms) and not message.system:
        return Failed(Reason.USER_SUSPENDED, name=sender_id)
    if group_id and group_rows.is_admins_only(state, group_id):
        member = group_rows.member(state, group_id, sender_id)
        is_exempt = message.system or (message.silent and not channel_rows.is_channel(state, group_id))
        if member is not None and member.role < group_rows.ADMIN and not is_exempt:
            return Failed(Reason.NOT_ADMIN, name=sender_id)
    return None


def scope_refusal(state: StateReader, message: Outgoing | message_pb2.Message, level: int) -> Failed | None:
    """Returns why the group `scope_group_id` does not connect the two users of a message."""
    group_id = message.scope_group_id
    if level >= features.CHANNELS and channel_rows.is_channel(state, group_id):
        return group_rows.unsupported("messages between its members")
    for user_id in (message.sender_id, message.user_id):
        if state.get(keys.member_key(group_id, user_id)) is None:
            if state.get(keys.group_key(group_id)) is None:
                return Failed(Reason.GROUP_NOT_FOUND, name=group_id)
            return Failed(Reason.NOT_MEMBER, name=user_id)
    return None

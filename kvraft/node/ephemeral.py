"""Hands an ephemeral message to the devices that are attached to this cell's leader."""

from __future__ import annotations

from collections.abc import Sequence

from kvraft.internal.v1.cell_peer_pb2 import HandOverResponse
from kvraft.machine.plain import Recipient
from kvraft.machine.users.accounts.fanout import recipients
from kvraft.machine.users.core import keys
from kvraft.node.serving import Serving
from kvraft.v1 import message_pb2

_UNPAUSED_USERS_MAX = 32


async def cache_users(node: Serving, user_ids: Sequence[str]) -> None:
    """Reads the rows of many users in turns, so that `recipients` does not block the node on the disk. It
    ends with a turn for the hand-over."""
    if len(user_ids) > _UNPAUSED_USERS_MAX:
        turns = node.cells.read_turns
        for user_id in user_ids:
            if not turns.has_time():
                await turns.take()
            node.state.get(keys.user_key(user_id))
        await turns.take()


def to_members(node: Serving, message: message_pb2.Message, member_ids: Sequence[str]) -> HandOverResponse:
    """Hands a group message to those of the members whom this cell serves."""
    served = [member_id for member_id in member_ids if node.cells.serves(member_id)]
    return to_recipients(node, message, recipients(node.state, message, served))


def to_recipients(node: Serving, message: message_pb2.Message, to: list[Recipient]) -> HandOverResponse:
    """Hands a message to the devices of the recipients who have not blocked its sender."""
    devices = [
        (each.user_id, device_id) for each in to if not each.is_blocking for device_id in each.device_ids
    ]
    return HandOverResponse(
        accepting=len(devices),
        blocking=sum(len(each.device_ids) for each in to if each.is_blocking),
        reached=node.deliveries.hand_over(message, devices),
    )

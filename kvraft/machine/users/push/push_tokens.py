"""Commands that set and delete push tokens, and the effect of sessions on a device's feed entry."""

from __future__ import annotations

from kvraft.api.reasons import Reason
from kvraft.machine.results import Failed
from kvraft.machine.users.core import keys
from kvraft.machine.users.core.registry import command
from kvraft.machine.users.core.rows import has_device
from kvraft.machine.users.core.space import UserSpace
from kvraft.machine.users.queues import push_feed
from kvraft.machine.users.queues.open_queue import OpenQueue
from kvraft.machine.users.queues.push_feed import OpenPush
from kvraft.v1 import push_pb2


@command("set_push_token")
def set_token(
    space: UserSpace, request: push_pb2.SetPushTokenRequest
) -> push_pb2.SetPushTokenResponse | Failed:
    """Sets a token. A new token ends the entry's lease, whose outcome concerns the old one."""
    if not has_device(space.state, request.user_id, request.device_id):
        return Failed(Reason.DEVICE_NOT_FOUND, name=request.device_id)
    push = OpenPush(space, request.user_id, request.device_id)
    if push.row.token != request.token:
        push.row.token.CopyFrom(request.token)
        _reset(space, push, request.user_id, request.device_id)
    return push_pb2.SetPushTokenResponse()


@command("delete_push_token")
def delete_token(
    space: UserSpace, request: push_pb2.DeletePushTokenRequest
) -> push_pb2.DeletePushTokenResponse:
    """Deletes a token, if there is one."""
    return push_pb2.DeletePushTokenResponse(deleted=remove(space, request.user_id, request.device_id))


def remove(space: UserSpace, user_id: str, device_id: str) -> bool:
    """Deletes a device's token and entry. Returns whether it had a token."""
    push = OpenPush(space, user_id, device_id)
    if push.exists:
        push.delete()
        queue = OpenQueue(space, user_id, device_id)
        queue.row.push = push_feed.NO_TOKEN
        queue.close()
    return push.exists


def session_changed(space: UserSpace, user_id: str, device_id: str) -> None:
    """Updates the entry of a device whose session has just been opened or ended."""
    if space.get(push_feed.token_key(user_id, device_id)) is not None:
        _reset(space, OpenPush(space, user_id, device_id), user_id, device_id)


def _reset(space: UserSpace, push: OpenPush, user_id: str, device_id: str) -> None:
    """Treats every queued message as not yet notified."""
    queue = OpenQueue(space, user_id, device_id)
    push.remove_entry()
    push.row.notified_seq = 0
    if space.get(keys.session_key(user_id, device_id)) is not None:
        queue.row.push = push_feed.ONLINE
    elif queue.row.live:
        queue.row.push = push_feed.PENDING
        push.make_ready()
    else:
        queue.row.push = push_feed.IDLE
    push.close()
    queue.close()

"""The command that advances a read marker and sends read receipts."""

from __future__ import annotations

from kvraft.api.limits import DEVICES_MAX
from kvraft.api.reasons import Reason
from kvraft.machine import work
from kvraft.machine.results import Failed
from kvraft.machine.users import collapse_keys, events, history_rows, keys, letters, lookups
from kvraft.machine.users.functions import PLAIN_WORK, Steps, does
from kvraft.machine.users.space import UserSpace
from kvraft.v1 import history_pb2


@does("mark_read", work=5 * PLAIN_WORK)
def mark_read(space: UserSpace, request: history_pb2.MarkReadRequest) -> Steps:
    """Moves the marker to the last visible entry up to the requested revision."""
    user_id, peer_id, group_id = request.user_id, request.peer_id, request.group_id
    if space.get(keys.user_key(user_id)) is None:
        return Failed(Reason.USER_NOT_FOUND, name=user_id)
    place = history_rows.view_of(user_id, peer_id, group_id)
    progress = lookups.progress(space, place, request)
    if progress is None:
        return Failed(Reason.CONVERSATION_NOT_FOUND)
    read_revision = progress.view.read_revision
    if progress.has_moved:
        yield work.ahead_for_queues(len(progress.sender_ids) * DEVICES_MAX)
        space.put(place.thread(), progress.view.encode(), space.get(place.thread()))
        if progress.is_public:
            letters.share_marker(space, user_id, peer_id, group_id, read_revision)
        message = events.new(space, user_id, request.device_id, peer_id, group_id)
        message.event.read.through_revision = read_revision
        devices = lookups.devices_of(space.state, user_id, request.device_id)
        for sender_id in progress.sender_ids:
            devices += lookups.devices_of(space.state, sender_id)
        collapse_key = collapse_keys.internal("read", user_id, peer_id, group_id)
        yield from events.queue(space, message, devices, collapse_key)
    return history_pb2.MarkReadResponse(read_revision=read_revision, unread_count=progress.unread_count)

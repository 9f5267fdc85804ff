"""The command that advances a read marker."""

from __future__ import annotations

from kvraft.api.limits import DEVICES_MAX, MEMBERS_MAX
from kvraft.api.reasons import Reason
from kvraft.machine import work
from kvraft.machine.results import Failed
from kvraft.machine.users import blocks, events, history_rows, keys, lookups, read_receipts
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
    conversation = lookups.conversation(space, place)
    if conversation is None:
        return Failed(Reason.CONVERSATION_NOT_FOUND)
    view, unread_count = lookups.advance(conversation, request.through_revision)
    before = conversation.view.read_revision
    if view.read_revision != before:
        # A view has no more senders than entries since the last marker, nor than a group has members.
        senders_max = min(MEMBERS_MAX, view.seen_number - conversation.view.seen_number) if group_id else 1
        yield work.ahead_for_queues(senders_max * DEVICES_MAX)
        space.put(place.thread(), view.encode(), space.get(place.thread()))
        event = events.new(space, user_id, request.device_id, peer_id, group_id)
        event.event.read.through_revision = view.read_revision
        devices = lookups.devices_for(space.state, event, [user_id])
        yield from events.queue(space, event, devices, read_receipts.collapse_key(event))
        is_blocking = not group_id and blocks.scope(space.state, user_id, 1, peer_id) is not None
        if not request.suppress_receipt and not is_blocking and peer_id != user_id:
            entries = conversation.entries(before, view.read_revision, reverse=True)
            notifies = not group_id and any(lookups.senders(space, entries, user_id))
            yield from read_receipts.send(
                space, event, max(before, view.after_revision if group_id else 0), notifies
            )
    return history_pb2.MarkReadResponse(read_revision=view.read_revision, unread_count=unread_count)

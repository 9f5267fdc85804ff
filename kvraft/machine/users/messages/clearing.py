"""The command that clears a conversation for one user: their history, pending effects and queued copies."""

from __future__ import annotations

from collections.abc import Callable, Generator

from kvraft.api.reasons import Reason
from kvraft.internal.v1.cell_pb2 import QueueRemovalRow
from kvraft.machine import work
from kvraft.machine.plain import Order, outgoing
from kvraft.machine.results import Failed
from kvraft.machine.users.accounts import fanout
from kvraft.machine.users.core import effects, keys, pending_effects
from kvraft.machine.users.core.effects import Effect
from kvraft.machine.users.core.registry import Steps, command
from kvraft.machine.users.core.rows import Device, devices_of
from kvraft.machine.users.core.space import UserSpace
from kvraft.machine.users.history import conversations, history, history_rows, journal, removals
from kvraft.machine.users.messages import cleared_rows
from kvraft.machine.users.queues import collapse_keys, missed, outcomes, push_feed, queue_removals, queues
from kvraft.machine.users.queues.queue_removals import Removal
from kvraft.machine.users.queues.queue_rows import EntryRow
from kvraft.storage.interfaces import StateReader
from kvraft.v1.message_pb2 import (
    CONTENT_TYPE_EVENT,
    CONTENT_TYPE_RECEIPT,
    ClearConversationRequest,
    ClearConversationResponse,
    Message,
)

_ALL = (1 << 64) - 1


def _reads(request: ClearConversationRequest) -> Callable[[StateReader], None] | None:
    """Clearing part of a group needs its log, which may be in another cell, to find the last cleared
    entry."""

    def read(state: StateReader) -> None:
        conversation = conversations.find(state, history_rows.group_view(request.user_id, request.group_id))
        if conversation is not None:
            conversation.last_entry(0, request.through_revision)

    return read if request.group_id and request.through_revision else None


@command("clear_conversation", work=queues.MESSAGES_MAX, reads=_reads)
def clear(space: UserSpace, request: ClearConversationRequest) -> Steps:
    """Removes the messages up to a revision, and notifies the user's other devices if there were any."""
    user_id, peer_id, group_id = request.user_id, request.peer_id, request.group_id
    devices = devices_of(space.state, user_id)
    if space.get(keys.user_key(user_id)) is None:
        return Failed(Reason.USER_NOT_FOUND, name=user_id)
    pending_keys = pending_effects.keys_of_channel(space, user_id, group_id or peer_id)
    queued_work = sum(queues.work_of(queues.find(space.state, *each)) for each in devices)
    yield queued_work + work.ahead_for_queues(len(pending_keys))
    place = history_rows.view_of(user_id, peer_id, group_id)
    last = history.clear(space, place, request.through_revision or _ALL)
    for row_key in pending_keys:
        last = max(last, _clear_pending(space, request, row_key))
        yield 0
    last_queued, has_rest = yield from _clear_queues(space, request, devices)
    last = max(last, last_queued)
    # Also if nothing was removed: an acknowledged message without history could return through an edit.
    cleared_rows.add(space, user_id, (peer_id, group_id), last, request.through_revision or space.revision)
    if last:
        journal.add(space, place.owner, place.name, journal.RESET)
        push_feed.note_removal(space, user_id, place.name)
        # The clearing device needs the event too if it can still receive cleared messages.
        event = fanout.new_event(space, user_id, "" if has_rest else request.device_id, peer_id, group_id)
        event.event.cleared.through_revision = last
        space.note_own_write(user_id, request.device_id, (peer_id, group_id))
        order = Order(collapse_key=collapse_keys.internal("clear", peer_id, group_id))
        effects.send(space, user_id, [user_id], Effect(space, "enqueue", order, outgoing(event)))
    return ClearConversationResponse(through_revision=last)


def _covers(request: ClearConversationRequest, message: Message, revision: int) -> bool:
    """Returns whether a request clears the message with this revision."""
    is_in_conversation = missed.conversation_of(message, request.user_id) == (
        request.peer_id,
        request.group_id,
    )
    return is_in_conversation and revision <= (request.through_revision or _ALL)


def _clear_pending(space: UserSpace, request: ClearConversationRequest, row_key: bytes) -> int:
    """Keeps a pending effect's entry out of the history. Returns its revision, or 0 if it is not cleared."""
    effect = pending_effects.find(space, row_key)
    message, order = Message.FromString(effect.message), pending_effects.order_of(effect)
    is_entry = effect.keep_for_sender or order.log_number
    if not is_entry or not _covers(request, message, effect.revision):
        return 0
    if effect.keep_for_sender:
        removals.report(
            space, history_rows.direct(request.user_id, request.peer_id), effect.revision, effect.message
        )
    elif message.content_type == CONTENT_TYPE_EVENT:  # the devices still need it
        order.log_number = 0
    else:
        devices, accepted = devices_of(space.state, request.user_id), (effect.revision, effect.clock_ms)
        outcomes.add(space, devices, message, accepted, outcomes.CLEARED)
    pending_effects.replace(space, row_key, effect if message.content_type == CONTENT_TYPE_EVENT else None)
    return effect.revision


def _clear_queues(
    space: UserSpace, request: ClearConversationRequest, devices: list[Device]
) -> Generator[int, None, tuple[int, bool]]:
    """Removes the queued and dead-lettered messages and their edits. Returns the last one's revision, and
    whether the removal continues later, which makes that an upper bound. Scheduled messages count as later
    ones."""
    removal = Removal(space, request.user_id, QueueRemovalRow(clearing=request))
    for device in devices:
        queue = keys.queue_key(*device)
        row = queues.find_by_key(space.state, queue)
        queued = keys.entry_range(queue, row.ack_floor + 1, row.next_seq)
        dead = keys.dead_letter_key(queue, 0), keys.dead_letter_key(queue, row.next_seq)
        yield from removal.visit(device[1], [queued, dead])
    if removal.close(space.revision):
        return min(space.revision, request.through_revision or _ALL), True
    return removal.last_revision, False


def _match(_: UserSpace, request: ClearConversationRequest, entry: EntryRow, message: Message) -> int:
    """Silent messages stay."""
    has_content = message.content_type not in (CONTENT_TYPE_EVENT, CONTENT_TYPE_RECEIPT)
    revision = entry.revision if has_content else message.event.edited.revision
    return revision if not message.silent and _covers(request, message, revision) else 0


queue_removals.declare("clearing", _match, outcomes.CLEARED)

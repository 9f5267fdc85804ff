"""Read markers, and the read receipts that share them with the other participants."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import replace
from itertools import islice
from typing import NamedTuple

from kvraft.api.limits import DEVICES_MAX, MEMBERS_MAX, READ_RECEIPT_MESSAGES_MAX
from kvraft.api.reasons import Reason
from kvraft.internal.v1 import cell_pb2
from kvraft.machine import features, work
from kvraft.machine.plain import Outgoing, outgoing
from kvraft.machine.results import Failed
from kvraft.machine.users.accounts import blocks, fanout
from kvraft.machine.users.core import effects, group_rows, keys, previews
from kvraft.machine.users.core.effects import Effect, Route
from kvraft.machine.users.core.registry import PLAIN_WORK, Steps, command
from kvraft.machine.users.core.space import UserSpace
from kvraft.machine.users.history import conversations, history_rows
from kvraft.machine.users.queues import collapse_keys
from kvraft.storage.interfaces import StateReader
from kvraft.v1 import history_pb2, message_pb2


class _Preview(NamedTuple):
    """An entry of a conversation that has not been applied yet."""

    arrival_revision: int
    effect: cell_pb2.Effect
    message: message_pb2.Message


def _reads(request: history_pb2.MarkReadRequest) -> Callable[[StateReader], None] | None:
    def read(state: StateReader) -> None:
        conversation = conversations.find(state, history_rows.group_view(request.user_id, request.group_id))
        if conversation is not None:
            conversation.after_reading(request.through_revision)

    return read if request.group_id else None


@command("mark_read", work=5 * PLAIN_WORK, reads=_reads)
def mark_read(space: UserSpace, request: history_pb2.MarkReadRequest) -> Steps:
    """Moves the marker to the last visible entry up to the requested revision."""
    user_id, peer_id, group_id = request.user_id, request.peer_id, request.group_id
    if space.get(keys.user_key(user_id)) is None:
        return Failed(Reason.USER_NOT_FOUND, name=user_id)
    place = history_rows.view_of(user_id, peer_id, group_id)
    conversation, previewed = conversations.find(space.foreign, place), _previewed(space, request)
    row, marker_key = space.get(place.thread()), previews.marker_key(user_id, place.name)
    if conversation is not None:
        old, (view, unread_count) = conversation.view, conversation.after_reading(request.through_revision)
    elif previewed:
        old, unread_count = history_rows.decode_thread(row or b""), 0
        old.read_revision = old.read_revision or int.from_bytes(space.get(marker_key) or b"")
        view = old
    else:
        return Failed(Reason.CONVERSATION_NOT_FOUND)
    read_revision, own_revision = view.read_revision, 0
    for _, effect, message in previewed:
        if effect.revision <= max(request.through_revision, read_revision):
            read_revision = max(effect.revision, read_revision)
        elif message.HasField("event"):
            continue
        elif message.sender_id != user_id:
            unread_count += 1
        else:
            unread_count, own_revision = 0, effect.revision
    if own_revision and conversation and not group_id:  # the peer may have replied
        unread_count = conversation.after_reading(own_revision)[1]
    view = replace(view, read_revision=read_revision)
    response = history_pb2.MarkReadResponse(read_revision=view.read_revision, unread_count=unread_count)
    before = old.read_revision
    if view.read_revision == before:
        return response
    # A view has no more senders than entries since the last marker, nor than a group has members.
    senders_max = min(MEMBERS_MAX, view.seen_number - old.seen_number) if group_id else 1
    yield work.ahead_for_queues(senders_max * DEVICES_MAX)
    if row is None:
        space.put(marker_key, view.read_revision.to_bytes(8), space.get(marker_key))
    else:
        space.put(place.thread(), view.encode(), row)
    if group_id:
        before = max(before, view.after_revision if conversation else previewed[0].effect.revision - 1)
    elif previewed:  # retention may drop older entries for them
        state = previews.applied(space, [(each.arrival_revision, each.effect) for each in previewed])
        conversation = conversations.find(state, place)
    entries = conversation.entries(before, view.read_revision, reverse=True) if conversation else ()
    yield from _share(space, request, before, view.read_revision, entries)
    return response


def _share(
    space: UserSpace,
    request: history_pb2.MarkReadRequest,
    after_revision: int,
    through_revision: int,
    entries: Iterable[history_rows.Entry],
) -> Iterator[int]:
    """Reports newly read entries to the user's other devices and to the other participants."""
    user_id, peer_id, group_id = request.user_id, request.peer_id, request.group_id
    envelope = fanout.new_event(space, user_id, request.device_id, peer_id, group_id)
    envelope.event.read.through_revision = through_revision
    event = outgoing(envelope)
    effects.send(space, user_id, [user_id], _notification(space, event, honors_blocks=False))
    is_blocking = not group_id and blocks.scope(space.state, user_id, 1, peer_id) is not None
    if request.suppress_receipt or is_blocking or peer_id == user_id:
        return
    marker = cell_pb2.Effect.Marker(after_revision=after_revision)
    if not group_id:
        marker.notifies = any(_senders(space, entries, user_id))
    elif space.shards is not None:  # the group's cell may not have the reader's rows
        marker.blocked_ids.extend(each.user_id for each in blocks.scan(space.state, user_id))
        space.looked_at += len(marker.blocked_ids)
    effect = Effect(space, "marker", marker, event)
    effect.is_optional = True
    yield from Route(space, user_id, [group_id or peer_id]).send(effect)


def _previewed(space: UserSpace, request: history_pb2.MarkReadRequest) -> list[_Preview]:
    """Returns the previewed entries of the conversation, oldest first."""
    user_id, found = request.user_id, []
    for arrival_revision, effect in previews.of_channel(space, user_id, request.group_id or request.peer_id):
        message = message_pb2.Message.FromString(effect.message)
        is_entry = effect.keep_for_sender or effect.enqueue.log_number
        if is_entry and (message.user_id, message.group_id) == (request.peer_id, request.group_id):
            found.append(_Preview(arrival_revision, effect, message))
    return found


@effects.handler(
    "marker", for_users=lambda posted: not message_pb2.Message.FromString(posted.message).group_id
)
def _receive(space: UserSpace, owner_ids: Sequence[str], effect: Effect) -> Iterator[int]:
    """Stores a marker with the log of the group or peer, and queues the receipts."""
    event, marker = effect.message, effect.body
    reader_id, group_id = event.sender_id, event.group_id
    through = message_pb2.Message.FromString(event.encoded).event.read.through_revision
    if group_id:
        if not _is_member(space, group_id, reader_id, effect.revision):
            return
        log, blocked = history_rows.group_log(group_id), set(marker.blocked_ids)
        rows = space.state.scan(
            *log.between(history_rows.ENTRY, marker.after_revision, through), reverse=True
        )
        senders = _senders(space, (history_rows.decode_entry(*row) for row in rows), reader_id)
        user_ids = [
            each for each, at in senders if each not in blocked and _is_member(space, group_id, each, at)
        ]
    else:
        if not owner_ids or blocks.scope(space.state, event.user_id, 1, reader_id) is not None:
            return
        log = history_rows.direct(event.user_id, reader_id)
        user_ids = [event.user_id] if marker.notifies else []
    if space.get(log.thread()) is not None:
        space.put(log.marker(reader_id), through.to_bytes(8), space.get(log.marker(reader_id)))
    receipt = _notification(space, event, honors_blocks=True)
    yield from Route(space, group_id or event.user_id, user_ids).send(receipt)


def _is_member(space: UserSpace, group_id: str, user_id: str, revision: int) -> bool:
    """Returns whether a user has been a member since a revision. The ID may have had another owner."""
    member = group_rows.member(space.state, group_id, user_id)
    return member is not None and (member.join_revision < revision or space.level < features.INCARNATIONS)


def _notification(space: UserSpace, event: Outgoing, *, honors_blocks: bool) -> Effect:
    """Returns the effect that queues a `read` event. A later marker of the same reader replaces it."""
    key = collapse_keys.internal("read", event.sender_id, event.user_id, event.group_id)
    return Effect(space, "enqueue", fanout.Order(collapse_key=key, honors_blocks=honors_blocks), event)


def _senders(
    space: UserSpace, entries: Iterable[history_rows.Entry], reader_id: str
) -> Iterator[tuple[str, int]]:
    """Yields each other user who sent one of the first entries, with the revision of the first such."""
    seen = {reader_id}
    for entry in islice(entries, READ_RECEIPT_MESSAGES_MAX):
        space.looked_at += work.of_row(entry.message)
        sender_id = message_pb2.Message.FromString(entry.message).sender_id
        if entry.kind == history_rows.MESSAGE and sender_id not in seen:
            seen.add(sender_id)
            yield sender_id, entry.revision

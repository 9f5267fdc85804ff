"""Read markers, and the read receipts that share them with the other participants."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import chain, islice
from typing import NamedTuple

from kvraft.api.limits import DEVICES_MAX, MEMBERS_MAX, READ_RECEIPT_MESSAGES_MAX
from kvraft.api.reasons import Reason
from kvraft.internal.v1 import cell_pb2
from kvraft.machine import features, work
from kvraft.machine.plain import Outgoing, outgoing
from kvraft.machine.results import Failed
from kvraft.machine.users.accounts import blocks, fanout
from kvraft.machine.users.auth import revocations
from kvraft.machine.users.core import effects, group_rows, journal, keys, previews
from kvraft.machine.users.core.effects import Effect, Route
from kvraft.machine.users.core.registry import PLAIN_WORK, Steps, command
from kvraft.machine.users.core.rows import devices_and_blocks
from kvraft.machine.users.core.space import UserSpace
from kvraft.machine.users.history import conversations, entries, history_rows, unread
from kvraft.machine.users.history.conversations import Conversation
from kvraft.machine.users.history.history_rows import Entry, Place, Thread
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
            conversation.read_through(request.through_revision)
            conversation.unread_count()

    return read if request.group_id else None


@command("mark_read", work=5 * PLAIN_WORK, reads=_reads)
def mark_read(space: UserSpace, request: history_pb2.MarkReadRequest) -> Steps:
    """Moves the marker to the last visible entry up to the requested revision."""
    user_id, group_id = request.user_id, request.group_id
    user = space.get(keys.user_key(user_id))
    if user is None:
        return Failed(Reason.USER_NOT_FOUND, name=user_id)
    place = history_rows.view_of(user_id, request.peer_id, group_id)
    conversation = conversations.find(space.foreign, place)
    previewed = [] if space.shards is None else _previewed(space, request)
    if conversation is None and not previewed:
        return Failed(Reason.CONVERSATION_NOT_FOUND)
    view = _waiting_view(space, user_id, place) if conversation is None else conversation.view
    before, seen_before, unread_before = view.read_revision, view.seen_number, view.unread
    response, last = history_pb2.MarkReadResponse(), None
    if conversation is not None:
        last = conversation.read_through(request.through_revision)
        response.unread_count = conversation.unread_count()
    if previewed:
        _read_previews(space, request, previewed, view, response)
    response.read_revision = view.read_revision
    if view.read_revision == before:
        return response
    # A view has no more senders than entries since the last marker, nor than a group has members.
    senders_max = min(MEMBERS_MAX, view.seen_number - seen_before) if group_id else 1
    yield work.ahead_for_queues(senders_max * DEVICES_MAX + len(previewed))
    _store(space, user_id, place, view, unread_before)
    journal.add(space, place.owner, place.name, journal.SUMMARY)
    spans: list[int] = []
    if group_id:
        if before < view.after_revision and conversation is not None:
            spans = _spans(space, conversation, max(before, conversation.floor_revision()))
        before = max(
            before, previewed[0].effect.revision - 1 if conversation is None else view.after_revision
        )
    elif previewed:  # retention may drop older entries for them
        state = yield from previews.applied(
            space, [(each.arrival_revision, each.effect) for each in previewed]
        )
        conversation = conversations.find(state, place)
        last = None if conversation is None else conversation.last_entry(before, view.read_revision)
    event = _event(space, request, view.read_revision)
    device_ids, blocked = devices_and_blocks(user)
    if device_ids != (event.sender_device_id,):
        effects.send(space, user_id, [user_id], _notification(space, event, False))
    is_blocking = not group_id and blocks.scope(space.state, user_id, blocked, event.user_id) is not None
    if request.suppress_receipt or is_blocking or event.user_id == user_id:
        return response
    marker = cell_pb2.Effect.Marker()
    marker.after_revision = before
    if spans:
        marker.spans.extend(spans)
    if not group_id:
        marker.notifies = _has_received(space, conversation, before, last, user_id)
    elif space.shards is not None and blocked:  # the group's cell may not have the reader's rows
        marker.blocked_ids.extend([each.user_id for each in blocks.scan(space.state, user_id)])
        space.looked_at += len(marker.blocked_ids)
    effect = Effect(space, "marker", marker, event)
    effect.is_optional, effect.prepared = True, view.read_revision
    yield from Route(space, user_id, [group_id or event.user_id]).send(effect)
    return response


def _spans(space: UserSpace, conversation: Conversation, after: int) -> list[int]:
    """Returns `Marker.spans` for the entries after a revision through the read marker."""
    if space.level < features.RECEIPTS_ACROSS_GAPS:
        return []
    view, through = conversation.view, conversation.view.read_revision
    found: deque[tuple[int, int]] = deque(maxlen=READ_RECEIPT_MESSAGES_MAX)
    for _, row in space.state.scan(
        *conversation.place.between(history_rows.SPAN, after, view.after_revision)
    ):
        space.looked_at += 1
        span = history_rows.decode_span(row)
        if span.after_revision >= through:
            break
        found.append((max(after, span.after_revision), min(through, span.last_revision)))
    if found and through > view.after_revision:
        found.append((view.after_revision, through))
    return list(chain.from_iterable(reversed(found)))


def _store(space: UserSpace, user_id: str, place: Place, view: Thread, unread_before: int) -> None:
    """Writes a view whose marker has moved, or only the marker if the conversation has no row yet."""
    row = space.get(place.thread())
    if row is None:
        marker_key = previews.marker_key(user_id, place.name)
        space.put(marker_key, view.read_revision.to_bytes(8), space.get(marker_key))
        return
    change, view.unread = view.unread - unread_before, unread_before
    unread.add(space, place, view, change)
    space.put(place.thread(), view.encode(), row)
    unread.catch_up(space, place.owner)


def _waiting_view(space: UserSpace, user_id: str, place: Place) -> Thread:
    """Returns the view of a conversation that has only previews."""
    view = history_rows.decode_thread(space.get(place.thread()) or b"")
    marker = space.get(previews.marker_key(user_id, place.name))
    view.read_revision = view.read_revision or int.from_bytes(marker or b"")
    return view


def _read_previews(
    space: UserSpace,
    request: history_pb2.MarkReadRequest,
    previewed: list[_Preview],
    view: Thread,
    response: history_pb2.MarkReadResponse,
) -> None:
    """Moves the marker of `view` over the previews that are read, and counts the others."""
    own_revision = 0
    for _, effect, message in previewed:
        if effect.revision <= max(request.through_revision, view.read_revision):
            view.read_revision = max(effect.revision, view.read_revision)
        elif message.HasField("event"):
            continue
        elif message.sender_id != request.user_id:
            response.unread_count += 1
        else:
            response.unread_count, own_revision = 0, effect.revision
    if own_revision and not request.group_id:  # the peer may have replied
        applied = conversations.find(space.foreign, history_rows.direct(request.user_id, request.peer_id))
        if applied is not None:
            applied.read_through(own_revision)
            response.unread_count = applied.unread_count()


def _event(space: UserSpace, request: history_pb2.MarkReadRequest, through_revision: int) -> Outgoing:
    envelope = fanout.new_event(space, request.user_id, request.device_id, request.peer_id, request.group_id)
    envelope.event.read.through_revision = through_revision
    return outgoing(envelope)


def _has_received(
    space: UserSpace, conversation: Conversation | None, after: int, last: Entry | None, user_id: str
) -> bool:
    """Returns whether the peer sent one of the entries after a revision through `last`. An earlier owner of
    the peer's ID does not count."""
    if conversation is None or last is None:
        return False
    peer_id = _sender_of(last)
    if last.kind == history_rows.MESSAGE and peer_id != user_id:
        space.looked_at += work.of_row(last.message)
    else:
        senders = _senders(space, conversation.entries(after, last.revision, reverse=True), user_id)
        peer_id, last = next(senders, ("", None))
    return last is not None and not revocations.is_erased_since(
        space.state, peer_id, last.accept_ms, last.revision
    )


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
def _receive(space: UserSpace, owner_ids: Sequence[str], effect: Effect) -> Iterable[int] | None:
    """Stores a marker with the log of the group or peer, and queues the receipts. `effect.prepared` may hold
    the marker."""
    event, marker = effect.message, effect.body
    reader_id, group_id = event.sender_id, event.group_id
    through = effect.prepared or message_pb2.Message.FromString(event.encoded).event.read.through_revision
    if group_id:
        if not _is_member(space, group_id, reader_id, effect.revision):
            return None
        log, blocked = history_rows.group_log(group_id), set(marker.blocked_ids)
        spans = marker.spans
        read = (
            _in_spans(space, log, spans)
            if spans
            else _newest_first(space, log, marker.after_revision, through)
        )
        senders = _senders(space, read, reader_id)
        user_ids = [
            each
            for each, entry in senders
            if each not in blocked and _is_member(space, group_id, each, entry.revision)
        ]
    else:
        if not owner_ids or space.get(keys.blocked_key(event.user_id, reader_id)) is not None:
            return None
        log = history_rows.direct(event.user_id, reader_id)
        user_ids = [event.user_id] if marker.notifies else []
    if space.get(log.thread()) is not None:
        marker_key = log.marker(reader_id)
        space.put(marker_key, through.to_bytes(8), space.get(marker_key))
        if not group_id:
            journal.add(space, log.owner, log.name, journal.SUMMARY)
    return Route(space, group_id or event.user_id, user_ids).send(_notification(space, event, True))


def _in_spans(space: UserSpace, log: Place, spans: Sequence[int]) -> Iterator[Entry]:
    for at in range(0, len(spans), 2):
        space.looked_at += 2
        yield from _newest_first(space, log, spans[at], spans[at + 1])


def _newest_first(space: UserSpace, log: Place, after: int, through: int) -> Iterable[Entry]:
    """Returns the entries of a group with `after` < revision <= `through`. A single one needs no scan."""
    before = entries.find(space.state, log, after)
    last = entries.find(space.state, log, through)
    if before is not None and last is not None and last.number == before.number + 1:
        return [last]
    return entries.scan(space.state, log, after, through, reverse=True)


def _is_member(space: UserSpace, group_id: str, user_id: str, revision: int) -> bool:
    """Returns whether a user has been a member since a revision. The ID may have had another owner."""
    member = group_rows.member(space.state, group_id, user_id)
    return member is not None and (member.join_revision < revision or space.level < features.INCARNATIONS)


def _notification(space: UserSpace, event: Outgoing, honors_blocks: bool) -> Effect:
    """Returns the effect that queues a `read` event. A later marker of the same reader replaces it."""
    order = fanout.Order()  # keyword arguments cost more than assignments
    order.collapse_key = collapse_keys.internal("read", event.sender_id, event.user_id, event.group_id)
    order.honors_blocks = honors_blocks
    return Effect(space, "enqueue", order, event)


def _sender_of(entry: Entry) -> str:
    return message_pb2.Message.FromString(entry.message).sender_id


def _senders(space: UserSpace, read: Iterable[Entry], reader_id: str) -> Iterator[tuple[str, Entry]]:
    """Yields each other user who sent one of the first entries, with the first such entry."""
    seen = {reader_id}
    for entry in islice(read, READ_RECEIPT_MESSAGES_MAX):
        space.looked_at += work.of_row(entry.message)
        sender_id = _sender_of(entry)
        if entry.kind == history_rows.MESSAGE and sender_id not in seen:
            seen.add(sender_id)
            yield sender_id, entry

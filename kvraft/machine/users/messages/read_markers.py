"""Read markers, and the read receipts that send them to the other participants."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import chain, islice
from typing import NamedTuple

from kvraft.api import binary
from kvraft.api.limits import DEVICES_MAX, MEMBERS_MAX, READ_RECEIPT_MESSAGES_MAX
from kvraft.api.protowire import Writer
from kvraft.api.reasons import Reason
from kvraft.internal.v1 import cell_pb2
from kvraft.machine import features, fields, plain, work
from kvraft.machine.plain import Marker, MarkRead, Order, Outgoing, Posted
from kvraft.machine.results import Failed, UserDataResult
from kvraft.machine.users.accounts import blocks
from kvraft.machine.users.auth import revocations
from kvraft.machine.users.core import channel_rows, effects, group_rows, keys, pending_effects, placement
from kvraft.machine.users.core.effects import Effect, Route
from kvraft.machine.users.core.registry import PLAIN_WORK, Steps, command
from kvraft.machine.users.core.rows import devices_and_blocks
from kvraft.machine.users.core.space import UserSpace
from kvraft.machine.users.groups import departures
from kvraft.machine.users.history import conversations, entries, history_rows, journal, recent, unread
from kvraft.machine.users.history.conversations import Conversation
from kvraft.machine.users.history.history_rows import Entry, Place, Thread
from kvraft.machine.users.queues import collapse_keys, queues
from kvraft.storage.interfaces import StateReader
from kvraft.v1 import history_pb2, message_pb2

_STEP_BLOCKS = 100


class _PendingEffect(NamedTuple):
    """An entry of a conversation that has not been applied yet."""

    arrival_revision: int
    effect: cell_pb2.Effect
    message: message_pb2.Message


def _reads(request: history_pb2.MarkReadRequest) -> Callable[[StateReader], None] | None:
    """A marker in a group needs the group's log, which may be in another cell. This makes the same reads as
    `apply`, so that their rows are attached."""

    def read(state: StateReader) -> None:
        place = history_rows.group_view(request.user_id, request.group_id)
        if (conversation := conversations.find(state, place)) is not None:
            conversation.read_through(request.through_revision)
            conversation.unread_count()
        if pending_effects.are_expected(state, request.user_id, request.group_id):
            log, after = place.log(), 0 if conversation is None else conversation.view.last_number
            for tag in (history_rows.SILENT, history_rows.GAP):  # for `_read_pending`
                list(islice(state.scan(log.key(tag, after + 1), log.all(tag)[1]), conversations.SKIPPED_MAX))

    return read if request.group_id else None


def needs_foreign_rows(state: StateReader, request: MarkRead) -> bool:
    """Returns whether a marker in a group needs the rows of `_reads`, given the state of its user's cell at
    the level `RECENT_MESSAGES`. A restore loses entries without an effect."""
    if placement.is_served(state, request.group_id):
        return False
    conversation = _from_recent(state, request)
    return conversation is None or placement.is_restored_since(state, conversation.log.last_revision)


def _from_recent(state: StateReader, request: MarkRead) -> Conversation | None:
    """Returns a conversation whose log ends at the requested entry, if that is a `recent` message."""
    place = history_rows.group_view(request.user_id, request.group_id)
    view = history_rows.decode_thread(state.get(place.thread()) or b"")
    log = recent.log_through(state, place, view, request.through_revision)
    if log is None or pending_effects.are_expected(state, request.user_id, request.group_id):
        return None  # a pending effect may have changed the log
    return Conversation(state, place, view, place.log(), log)


def _lacks_log(space: UserSpace, request: MarkRead) -> bool:
    """Returns whether a marker for a group of another cell has come without foreign rows."""
    if not request.group_id or space.foreign_revision or placement.serves(space, request.group_id):
        return False
    return space.level >= features.RECENT_MESSAGES


@command("mark_read", work=5 * PLAIN_WORK, reads=_reads)
def mark_read(space: UserSpace, request: history_pb2.MarkReadRequest) -> UserDataResult | Failed | Steps:
    """Moves the marker to the last visible entry up to the requested revision."""
    ids = request.user_id, request.peer_id, request.group_id
    return apply(space, MarkRead(*ids, request.through_revision, request.device_id, request.suppress_receipt))


class _Move:
    """A read marker that moves, with what its command has read."""

    __slots__ = (
        "before",
        "conversation",
        "last",
        "pending_entries",
        "place",
        "request",
        "unread_before",
        "view",
    )

    def __init__(self, space: UserSpace, request: MarkRead, known: Conversation | None) -> None:
        self.request = request
        self.place = history_rows.view_of(request.user_id, request.peer_id, request.group_id)
        self.conversation = conversation = known or conversations.find(space.foreign, self.place)
        self.pending_entries = _pending_entries(space, request) if placement.is_sharded(space) else []
        self.view = (
            _waiting_view(space, request.user_id, self.place) if conversation is None else conversation.view
        )
        self.before, self.unread_before = self.view.read_revision, self.view.unread
        self.last: Entry | None = None
        """The entry to which the marker moves, unless that is a pending effect."""


def apply(space: UserSpace, request: MarkRead) -> UserDataResult | Failed | Steps:
    """Like `mark_read`, for a decoded request."""
    user = space.get(keys.user_key(request.user_id))
    if user is None:
        return Failed(Reason.USER_NOT_FOUND, name=request.user_id)
    known = None
    if _lacks_log(space, request) and (known := _from_recent(space.state, request)) is None:
        return Failed(Reason.SHARD_MOVED)  # the state has changed, and the router retries with the rows
    move = _Move(space, request, known)
    if move.conversation is None and not move.pending_entries:
        return Failed(Reason.CONVERSATION_NOT_FOUND)
    view, seen_before, unread_count = move.view, move.view.seen_number, 0
    if move.conversation is not None:
        if known is None:
            move.last = move.conversation.read_through(request.through_revision)
        elif known.log.last_revision > view.read_revision:
            known.mark(known.log.last_number, known.log.last_revision)
        unread_count = move.conversation.unread_count()
    if move.pending_entries:
        unread_count = _read_pending(space, request, move.pending_entries, view, unread_count)
    response = Writer()
    response.integer(fields.MarkReadResponse_read_revision, view.read_revision)
    response.integer(fields.MarkReadResponse_unread_count, unread_count)
    result = UserDataResult("mark_read", response.take())
    # A marker never goes back, and one that stays writes nothing and sends no receipt.
    if view.read_revision == move.before:
        return result
    # A view has no more senders than entries since the last marker, nor than a group has members.
    senders_max = min(MEMBERS_MAX, view.seen_number - seen_before) if request.group_id else 1
    if request.group_id and departures.has_left(space.state, request.user_id, request.group_id):
        senders_max = MEMBERS_MAX
    blocked = devices_and_blocks(user)[1] if request.group_id and placement.is_sharded(space) else 0
    work_ahead = work.ahead_for_queues(senders_max * DEVICES_MAX + len(move.pending_entries) + blocked // 4)
    if work_ahead or move.pending_entries:
        return _in_steps(space, move, user, work_ahead, result)
    _store(space, move)
    for _ in _publish(space, move, user):
        pass
    return result


def _in_steps(space: UserSpace, move: _Move, user: bytes, work_ahead: int, result: UserDataResult) -> Steps:
    """Like the end of `apply`, for a marker that may reach many queues or covers pending effects."""
    yield work_ahead
    _store(space, move)
    if move.pending_entries and not move.request.group_id:  # retention may drop older entries for them
        found = [(each.arrival_revision, each.effect) for each in move.pending_entries]
        conversation = move.conversation = conversations.find(
            (yield from pending_effects.applied(space, found)), move.place
        )
        move.last = (
            None if conversation is None else conversation.last_entry(move.before, move.view.read_revision)
        )
    yield from _publish(space, move, user)
    return result


def _publish(space: UserSpace, move: _Move, user: bytes) -> Iterable[int]:
    """Notifies the user's other devices, and the peer or group. Returns steps, which the caller must run."""
    request, user_id, group_id = move.request, move.request.user_id, move.request.group_id
    marker = _group_marker(space, move) if group_id else Marker(move.before, False, (), ())
    event = plain.read_event(space.revision, request, move.view.read_revision)
    space.note_own_write(user_id, request.device_id, request.through_revision)
    device_ids, blocked = devices_and_blocks(user)
    if device_ids != (event.sender_device_id,):
        effects.send(space, user_id, [user_id], _notification(space, event, False))
    is_blocking = not group_id and blocks.scope(space.state, user_id, blocked, event.user_id) is not None
    if request.suppress_receipt or is_blocking or event.user_id == user_id:
        return ()
    if not group_id:
        marker.notifies = _has_received(space, move.conversation, move.before, move.last, user_id)
    effect = Effect(space, "marker", marker, event)
    # A full outbox drops the receipt instead of failing the command.
    effect.is_optional = True
    if group_id and blocked and placement.is_sharded(space):
        return _send_with_blocks(space, user_id, group_id, effect)
    return Route(space, user_id, [group_id or event.user_id]).send(effect)


def _send_with_blocks(space: UserSpace, user_id: str, group_id: str, effect: Effect) -> Iterator[int]:
    """Sends a marker to a group with the reader's block list, because the group's cell may not have the
    reader's rows."""
    start, end = keys.of_user_range(user_id, b"b")
    blocked_ids = []
    for row_key, _ in queues.rows_in_steps(space.state, start, end):
        blocked_ids.append(keys.last_part(row_key, start))
        space.looked_at += 1
        if not len(blocked_ids) % _STEP_BLOCKS:
            yield 0
    effect.body.blocked_ids = blocked_ids
    yield from Route(space, user_id, [group_id]).send(effect)


def _group_marker(space: UserSpace, move: _Move) -> Marker:
    """Returns the range that a member has newly read. It excludes the entries that their view lacks, whose
    senders must get no receipt."""
    conversation = move.conversation
    if conversation is None:
        return Marker(max(move.before, move.pending_entries[0].effect.revision - 1), False, (), ())
    if move.before >= move.view.after_revision:
        return Marker(move.before, False, (), ())
    spans = _spans(space, conversation, max(move.before, conversation.floor_revision()))
    return Marker(move.view.after_revision, False, (), spans)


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


def _store(space: UserSpace, move: _Move) -> None:
    """Writes a view whose marker has moved, or only the marker if the conversation has no row yet."""
    place, view, row_key = move.place, move.view, move.place.thread()
    row = space.get(row_key)
    if row is None:
        marker_key = pending_effects.marker_key(move.request.user_id, place.name)
        space.put(marker_key, _marker_row(view.read_revision), space.get(marker_key))
    else:
        # `read_through` changed the count in memory. `unread.add` repeats that, and also updates the user's
        # sum.
        change, view.unread = view.unread - move.unread_before, move.unread_before
        unread.add(space, place, view, change)
        space.put(row_key, view.encode(), row)
        unread.catch_up(space, place.owner)
    journal.add_delivered(space, place.owner, place.name, journal.SUMMARY)


def _marker_row(revision: int) -> bytes:
    return binary.numbered(b"", b"", revision)


def _waiting_view(space: UserSpace, user_id: str, place: Place) -> Thread:
    """Returns the view of a conversation that has only pending effects."""
    view = history_rows.decode_thread(space.get(place.thread()) or b"")
    marker = space.get(pending_effects.marker_key(user_id, place.name))
    view.read_revision = view.read_revision or int.from_bytes(marker or b"")
    return view


def _read_pending(
    space: UserSpace,
    request: MarkRead,
    pending_entries: list[_PendingEffect],
    view: Thread,
    unread_count: int,
) -> int:
    """Moves the marker of `view` over the pending entries that are read. Adds the others to the count."""
    own_revision = 0
    for _, effect, message in pending_entries:
        if effect.revision <= max(request.through_revision, view.read_revision):
            view.read_revision = max(effect.revision, view.read_revision)
        elif message.HasField("event"):
            continue
        elif message.sender_id == request.user_id:
            # Nothing before the user's own message is unread.
            unread_count, own_revision = 0, effect.revision
        elif space.level >= features.PENDING_READS:  # the group may have deleted or lost it since
            log, number = (
                history_rows.group_log(request.group_id),
                pending_effects.order_of(effect).log_number,
            )
            unread_count += unread.count(space.foreign, log, number - 1, number)
        else:
            unread_count += 1
    if own_revision and not request.group_id:  # the peer may have replied
        applied = conversations.find(space.foreign, history_rows.direct(request.user_id, request.peer_id))
        if applied is not None:
            applied.read_through(own_revision)
            return applied.unread_count()
    return unread_count


def _has_received(
    space: UserSpace, conversation: Conversation | None, after: int, last: Entry | None, user_id: str
) -> bool:
    """Returns whether the peer sent one of the entries after a revision through `last`. An earlier owner of
    the peer's ID does not count."""
    if conversation is None or last is None:
        return False
    peer_id = plain.sender_of(last.message)
    if last.kind == history_rows.MESSAGE and peer_id != user_id:
        space.looked_at += work.of_row(last.message)
    else:
        read = conversation.entries(after, last.revision, reverse=True, level=0)
        senders = _senders(space, read, user_id)
        peer_id, last = next(senders, ("", None))
    return last is not None and not revocations.is_erased_since(
        space.state, peer_id, last.accept_ms, last.revision
    )


def _pending_entries(space: UserSpace, request: MarkRead) -> list[_PendingEffect]:
    """Returns the pending entries of the conversation, oldest first."""
    user_id, source_id = request.user_id, request.group_id or request.peer_id
    found: list[_PendingEffect] = []
    if not pending_effects.may_exist(space, user_id, source_id):
        return found
    for arrival_revision, effect in pending_effects.of_channel(space, user_id, source_id):
        message = message_pb2.Message.FromString(effect.message)
        is_entry = effect.keep_for_sender or pending_effects.order_of(effect).log_number
        if is_entry and (message.user_id, message.group_id) == (request.peer_id, request.group_id):
            found.append(_PendingEffect(arrival_revision, effect, message))
    return found


def receipt_work(state: StateReader, event: Outgoing, marker: Marker) -> int:
    """Returns the work to announce before a group receives a marker (`registry.Steps`)."""
    group = group_rows.find(state, event.group_id)
    if group is None or group.broadcast:
        return 0
    work_max = work.ahead_for_queues(group.member_count * DEVICES_MAX)
    if not work_max or marker.spans or departures.is_listed(state, event.group_id, event.sender_id):
        return work_max
    log = history_rows.group_log(event.group_id)
    before = entries.find(state, log, marker.after_revision)
    last = entries.find(state, log, event.read_revision)
    if before is None or last is None:
        return work_max
    return work.ahead_for_queues((last.number - before.number) * DEVICES_MAX)


def _is_direct(posted: Posted) -> bool:
    """Returns whether a marker's owner is a user, whose incarnation must be checked, rather than a group."""
    return posted.message is None or not posted.message.group_id


def _receive(space: UserSpace, owner_ids: Sequence[str], effect: Effect) -> Iterable[int] | None:
    """Stores a marker with the log of the group or peer, and queues the receipts. A channel discards it."""
    event, marker = effect.message, effect.body
    reader_id, group_id, through = event.sender_id, event.group_id, event.read_revision
    announced_ids: list[str] = []
    if group_id:
        if not _is_member(space, group_id, reader_id, effect.revision):
            return None
        if channel_rows.is_channel(space.state, group_id):
            return None
        log, blocked = history_rows.group_log(group_id), set(marker.blocked_ids)
        spans = marker.spans
        read = (
            _in_spans(space, log, spans)
            if spans
            else _newest_first(space, log, marker.after_revision, through)
        )
        senders = _senders(space, read, reader_id)
        user_ids: list[str] = []
        for each, entry in senders:
            if each not in blocked:
                is_current = _is_member(space, group_id, each, entry.revision)
                (user_ids if is_current else announced_ids).append(each)
    else:
        if not owner_ids or space.get(keys.blocked_key(event.user_id, reader_id)) is not None:
            return None
        log = history_rows.direct(event.user_id, reader_id)
        user_ids = [event.user_id] if marker.notifies else []
    if space.get(log.thread()) is not None:
        marker_key = log.marker(reader_id)
        previous = space.get(marker_key)
        space.put(marker_key, _marker_row(through), previous)
        if not group_id:
            journal.add_delivered(space, log.owner, log.name, journal.SUMMARY)
            if not marker.notifies:
                journal.notify(space, event.user_id)
        elif previous is None and departures.is_listed(space.state, group_id, reader_id):
            member_ids = set(group_rows.member_ids(space.state, group_id))
            announced_ids = sorted(member_ids.difference(marker.blocked_ids))
    receipts = Route(space, group_id or event.user_id, user_ids).send(_notification(space, event, True))
    if announced_ids and space.level >= features.GROUP_NOTICES:
        return chain(receipts, _announce(space, event, announced_ids))
    return receipts


effects.handler("marker", for_users=_is_direct)(_receive)


def _announce(space: UserSpace, event: Outgoing, user_ids: Sequence[str]) -> Iterator[int]:
    """Makes members synchronize. Messages cause no receipt if their sender has rejoined, or if the reader has
    rejoined and had read them before."""
    group_id = event.group_id
    members = [each for each in user_ids if group_rows.join_revision(space.state, group_id, each) is not None]
    yield from Route(space, group_id, members).send(Effect(space, "group_announced", group_id, event))


def _in_spans(space: UserSpace, log: Place, spans: Sequence[int]) -> Iterator[Entry]:
    """Yields the entries of `Marker.spans`, newest first."""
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
    joined = group_rows.join_revision(space.state, group_id, user_id)
    return joined is not None and (joined < revision or space.level < features.INCARNATIONS)


def _notification(space: UserSpace, event: Outgoing, honors_blocks: bool) -> Effect:
    """Returns the effect that queues a `read` event. A later marker of the same reader replaces it."""
    order = Order()  # keyword arguments cost more than assignments
    order.collapse_key = collapse_keys.internal("read", event.sender_id, event.user_id, event.group_id)
    order.honors_blocks = honors_blocks
    return Effect(space, "enqueue", order, event)


def _senders(space: UserSpace, read: Iterable[Entry], reader_id: str) -> Iterator[tuple[str, Entry]]:
    """Yields each other user who sent one of the first entries, with the first such entry. The limit bounds
    the work of a marker that skips a long backlog."""
    seen = {reader_id}
    for entry in islice(read, READ_RECEIPT_MESSAGES_MAX):
        space.looked_at += work.of_row(entry.message)
        sender_id = plain.sender_of(entry.message)
        if entry.kind == history_rows.MESSAGE and sender_id not in seen:
            seen.add(sender_id)
            yield sender_id, entry

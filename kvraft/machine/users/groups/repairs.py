"""Brings a group and its members back into agreement after the cell of either was restored alone.

The later change wins. The group decides and sends the outcome through its channel, in order with its other
effects, so a repair is safe at any time and may be repeated.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import chain, islice

from kvraft.internal.v1 import cell_pb2
from kvraft.machine import features, work
from kvraft.machine.users.accounts import blocks
from kvraft.machine.users.auth import revocations
from kvraft.machine.users.core import channel_rows, effects, group_rows, keys, placement
from kvraft.machine.users.core.effects import Effect
from kvraft.machine.users.core.rows import devices_of
from kvraft.machine.users.core.space import UserSpace
from kvraft.machine.users.groups import backfill, broadcasts, departures, memberships
from kvraft.machine.users.history import history, history_rows, journal
from kvraft.machine.users.history.conversations import Conversation
from kvraft.machine.users.history.history_rows import GAP, SPAN, Place, Span, Thread, decode_thread
from kvraft.machine.users.queues.open_queue import OpenQueue
from kvraft.storage.interfaces import StateReader
from kvraft.v1 import group_pb2
from kvraft.v1.contact_pb2 import BLOCK_SCOPE_DIRECT_AND_GROUPS
from kvraft.v1.message_pb2 import Message

Membership = cell_pb2.Effect.Membership
_SEARCHED_MAX = 100
"""The number of newest entries that are searched for a member's own last message."""


def skip_numbers(space: UserSpace, group_id: str) -> None:
    """Numbers the next entry of a restored history above the current revision. Members may have seen the
    numbers in between, which become a gap, so that their unread counts omit the lost entries."""
    place = history_rows.group_log(group_id)
    previous = space.get(place.thread())
    log = decode_thread(previous or b"")
    if previous is None or log.last_number >= space.revision:
        return
    start = space.get(place.key(GAP, log.last_number))
    if start is not None:
        space.delete(place.key(GAP, log.last_number), start)
    space.put(place.key(GAP, space.revision), start or log.last_number.to_bytes(8), None)
    log.vanished += space.revision - log.last_number
    log.last_number = log.last_revision = space.revision  # as if that entry had disappeared
    log.messages_from = space.revision + 1
    space.put(place.thread(), log.encode(), previous)


def repair(space: UserSpace, reference: cell_pb2.Reference.Member) -> None:
    """In the group's cell: restores a join that the group has lost, and sends the user the outcome."""
    group_id, user_id = reference.group_id, reference.user_id
    _rejoin(space, reference)
    member = group_rows.member(space.state, group_id, user_id)
    if member is None:
        effects.send(space, group_id, [user_id], Effect(space, "left", group_id))
        return
    is_channel = channel_rows.is_channel(space.state, group_id)
    # The description ends with the last entry of the log, which no post may follow.
    for _ in broadcasts.catch_up(space, group_id, user_id) if is_channel else ():
        pass
    read_revision = reference.read_revision if space.level >= features.PENDING_READS else 0
    described = _describe(space, group_id, member, read_revision)
    effects.send(space, group_id, [user_id], Effect(space, "membership", described))
    for _ in backfill.send(space, group_id, [user_id], member.join_revision) if is_channel else ():
        pass


def _rejoin(space: UserSpace, reference: cell_pb2.Reference.Member) -> None:
    """Adds a member who joined in the time that the group has lost, unless a later change supersedes that or
    the group is full. Their role is lost, so they return as a plain member."""
    group_id, user_id, revision = reference.group_id, reference.user_id, reference.listed_revision
    group, member = group_rows.find(space.state, group_id), group_rows.member(space.state, group_id, user_id)
    restore = placement.restore_row(space.state, placement.shard_of(group_id))
    if (
        group is None
        or not restore.lost_after < revision < restore.incarnation
        or group.create_time.ToMilliseconds() >= restore.restore_ms  # the ID has been reused
        or departures.last_join_revision(space.state, group_id, user_id) >= revision
        or (
            group.member_count >= group_rows.capacity(group)
            if member is None
            else member.join_revision >= revision
        )
    ):
        return
    group.member_count += member is None
    role = group_rows.MEMBER if member is None else member.role
    memberships.put_member(
        space, group_id, group_pb2.GroupMember(user_id=user_id, role=role, join_revision=revision)
    )
    memberships.put_group(space, group)


def _whole_log(state: StateReader, group_id: str) -> Conversation:
    """Returns a group's log as a conversation that sees all entries."""
    place = history_rows.group_log(group_id)
    log = decode_thread(state.get(place.thread()) or b"")
    return Conversation(state, place, log, place, log)


def _describe(
    space: UserSpace, group_id: str, member: group_pb2.GroupMember, read_revision: int
) -> Membership:
    """Returns the group's record of a member, with the log positions from which their cell rebuilds the
    view. `read_revision` is the view's own marker."""
    whole = _whole_log(space.state, group_id)

    def last_through(revision: int) -> Membership.Position:
        if (entry := whole.last_entry(0, revision)) is None:
            return Membership.Position(number=whole.log.floor_number)
        return Membership.Position(number=entry.number, revision=entry.revision)

    shared_revision = int.from_bytes(space.get(whole.place.marker(member.user_id)) or b"")
    read = last_through(max(shared_revision, read_revision))
    for entry in islice(whole.entries(read.revision, reverse=True, level=0), _SEARCHED_MAX):
        space.looked_at += work.of_row(entry.message)
        if (
            entry.kind == history_rows.MESSAGE
            and Message.FromString(entry.message).sender_id == member.user_id
        ):
            read.number = entry.number  # nothing before a user's own message is unread
            break
    return Membership(
        group_id=group_id,
        join_revision=member.join_revision,
        joined=last_through(member.join_revision - 1),
        last=last_through(whole.log.last_revision),
        read=read,
        floor_revision=whole.floor_revision(),
    )


@effects.handler("membership")
def _receive(space: UserSpace, user_ids: Sequence[str], effect: Effect) -> Iterator[int]:
    """Lists the group for a user, unless the user has left it or been erased since."""
    (user_id,), given = user_ids, effect.body
    group_id, revision = given.group_id, given.join_revision
    listed = space.get(keys.user_group_key(user_id, group_id))
    if listed is None and (
        space.get(keys.user_key(user_id)) is None
        or revocations.find(space.state, user_id).erase_revision > revision
        or departures.left_join_revision(space.state, user_id, group_id) >= revision
    ):
        yield from memberships.end_for_erased(space, user_id, group_id, revision)
        return
    if int.from_bytes(listed or b"") != revision:
        memberships.add_to_list(space, user_id, group_id, revision)
    if revision < placement.restore_row(space.state, placement.shard_of(user_id)).incarnation:
        _restore_view(space, user_id, given)


def lacks_entries(state: StateReader, user_id: str, group_id: str, join_revision: int) -> bool:
    """Returns whether the view of a restored member omits entries that were delivered to it."""
    place, log = history_rows.group_view(user_id, group_id), _whole_log(state, group_id)
    restore = placement.restore_row(state, placement.shard_of(user_id))
    if join_revision >= restore.incarnation or _blocks_in_groups(state, user_id):
        return False
    view = decode_thread(state.get(place.thread()) or b"")
    through = restore.incarnation
    for span in chain([history_rows.current_span(view)], _earlier_spans(state, place), [Span(0, 0, 0, 0)]):
        if log.last_entry(max(span.last_revision, join_revision - 1), min(through, restore.incarnation)):
            return True
        through = span.after_revision
        if through < max(restore.lost_after, join_revision):
            break
    return False


def _blocks_in_groups(state: StateReader, user_id: str) -> bool:
    """Returns whether a user blocks anyone in groups. Their view is then not repaired, because it would show
    the blocked messages."""
    return any(each.scope == BLOCK_SCOPE_DIRECT_AND_GROUPS for each in blocks.scan(state, user_id))


def _earlier_spans(state: StateReader, place: Place) -> Iterator[Span]:
    return (history_rows.decode_span(row) for _, row in state.scan(*place.all(SPAN), reverse=True))


def _restore_view(space: UserSpace, user_id: str, given: Membership) -> None:
    """Makes the entries since the loss visible, and restores the read marker."""
    place, last = history_rows.group_view(user_id, given.group_id), given.last
    before = space.get(place.thread())
    is_extended = last.revision >= given.join_revision and not _blocks_in_groups(space.state, user_id)
    lost_after = placement.restore_row(space.state, placement.shard_of(user_id)).lost_after
    if is_extended and (shown := decode_thread(before or b"").last_revision) < last.revision:
        lost_after = min(lost_after, shown)
        log = Thread(last.number, last.revision, trimmed_revision=given.floor_revision)
        log.active_revision = last.revision
        history.extend_view(space, user_id, given.group_id, log, False)
    if (previous := space.get(place.thread())) is None:
        return
    view = decode_thread(previous)
    if is_extended:
        _close_gaps(space, place, view, given, lost_after)
    if given.read.revision <= view.last_revision:
        view.read_revision = max(view.read_revision, given.read.revision)
        view.seen_number = max(view.seen_number, min(given.read.number, view.last_number))
    if view.encode() != before:
        space.put(place.thread(), view.encode(), previous)
        reset_timeline(space, user_id, given.group_id, view.after_revision)


def reset_timeline(space: UserSpace, user_id: str, group_id: str, after_revision: int = 0) -> None:
    """Makes a user's devices load a group's history again."""
    place = history_rows.group_view(user_id, group_id)
    if space.state.get(place.thread()) is None:
        return
    journal.add(space, place.owner, place.name, journal.RESET)
    for _, device_id in devices_of(space.state, user_id):
        queue = OpenQueue(space, user_id, device_id)
        queue.append_synchronize(("", group_id), after_revision)
        queue.close()


def _close_gaps(space: UserSpace, place: Place, view: Thread, given: Membership, lost_after: int) -> None:
    """Extends the current span of a view back over the gaps since the loss, but not before the membership."""
    start = max(given.join_revision - 1, given.floor_revision)
    while view.after_revision > start and view.after_revision >= lost_after:
        span = next(_earlier_spans(space.state, place), None)
        if span is not None and span.last_revision > start:
            space.delete(place.key(SPAN, span.last_revision), span.encode())
            view.after_number, view.after_revision = span.after_number, span.after_revision
        else:
            if view.seen_number == view.after_number and view.read_revision <= view.after_revision:
                view.seen_number = given.joined.number
            view.after_number, view.after_revision = given.joined.number, start
            view.trimmed_revision = min(view.trimmed_revision, start)

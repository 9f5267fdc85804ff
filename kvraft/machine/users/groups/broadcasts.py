"""Delivers the broadcasts of a channel (`core.channel_rows`) in steps.

A timer passes the oldest broadcast to the next members of the roster, by the route of any group message. Each
member therefore receives the broadcasts in order, and between joining and leaving. A step never waits for
another cell, whose entries stay in the outbox. The last broadcast of a deleted channel ends the memberships.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from itertools import islice

from kvraft.api.limits import BROADCASTS_MAX
from kvraft.api.reasons import Reason
from kvraft.internal.v1 import cell_pb2
from kvraft.internal.v1.row_pb2 import ChannelRow
from kvraft.machine import plain
from kvraft.machine.keys import prefix_end
from kvraft.machine.results import Failed
from kvraft.machine.users.accounts import fanout
from kvraft.machine.users.core import channel_rows, effects, keys, placement, timers
from kvraft.machine.users.core.channel_rows import Reader
from kvraft.machine.users.core.effects import Effect, Route
from kvraft.machine.users.core.row_kinds import Kind, Timer
from kvraft.machine.users.core.space import UserSpace
from kvraft.machine.users.groups import departures
from kvraft.machine.users.history import history_rows, retention
from kvraft.storage.interfaces import StateReader
from kvraft.v1.message_pb2 import Message

STEP_READERS = 100
"""The rows of the roster that are handled between two tests of the budget."""


class _Broadcast:
    """An unfinished broadcast."""

    def __init__(self, group_id: str, number: int, stored: cell_pb2.Effect) -> None:
        self.group_id, self.number, self.stored = group_id, number, stored
        self._posted = plain.posted(stored)
        self._deleted_revision = Message.FromString(stored.message).event.deleted.revision

    def is_for(self, reader: Reader) -> bool:
        """Returns whether a user is to receive it. A deletion also reaches those who left with a copy."""
        if self.number < reader.next_number:
            return False
        is_member = 0 < reader.join_revision < self.stored.revision
        return is_member or 0 < self._deleted_revision < reader.leave_revision

    def send(self, space: UserSpace, user_ids: Sequence[str]) -> Iterable[int]:
        """Sends it to users, with the revision and time of its command. Returns steps."""
        posted = self._posted
        effect = Effect(space, posted.kind, posted.body, posted.message)
        effect.revision, effect.clock_ms, effect.is_delayed = posted.revision, posted.clock_ms, True
        if posted.kind == "enqueue" and self._needs_deduplication(space):
            effect.kind, effect.body = "channel_post", self.stored.enqueue
        return Route(space, self.group_id, user_ids).send(effect)

    def _needs_deduplication(self, space: UserSpace) -> bool:
        """A member's view records a post with history in any case, so that needs it only after a restore."""
        if not placement.is_sharded(space):
            return False  # the members' queues are restored with the channel
        restore = placement.restore_row(space.state, placement.shard_of(self.group_id))
        return not self.stored.enqueue.log_number or self.stored.revision < restore.incarnation


@effects.handler("channel_post", for_users=True)
def _receive_once(space: UserSpace, user_ids: Sequence[str], effect: Effect) -> Iterator[int]:
    """Queues a post, except for the users whom it had reached before the channel's cell lost its progress."""
    if effect.body.log_number:
        group_id = effect.message.group_id
        lacking = [each for each in user_ids if _viewed_revision(space, each, group_id) < effect.revision]
    else:
        lacking = yield from channel_rows.note_received(space, user_ids, effect)
    effect.kind, effect.body = "enqueue", plain.posted(cell_pb2.Effect(enqueue=effect.body)).body
    yield from fanout.receive_in_steps(space, lacking, effect)


def without_repeats(space: UserSpace, posted: cell_pb2.Effect) -> cell_pb2.Effect:
    """Removes the users who have had a repeated post from its effect, before that becomes pending."""
    if posted.HasField("channel_post"):
        group_id = Message.FromString(posted.message).group_id
        posted.owner_ids[:] = [
            each for each in posted.owner_ids if _viewed_revision(space, each, group_id) < posted.revision
        ]
    return posted


def _viewed_revision(space: UserSpace, user_id: str, group_id: str) -> int:
    """Returns the revision of the last post with history that has reached a user."""
    view = space.get(history_rows.group_view(user_id, group_id).thread())
    return history_rows.decode_thread(view or b"").last_revision


def refusal(space: UserSpace, group_id: str) -> Failed | None:
    """Returns why a channel takes no further post, edit or deletion now."""
    if channel_rows.find(space.state, group_id).count >= BROADCASTS_MAX:
        return Failed(Reason.CHANNEL_BUSY)
    is_full = placement.is_sharded(space) and Route(space, group_id, placement.ALL_SHARDS).is_full()
    return Failed(Reason.OUTBOX_FULL) if is_full else None


def _waiting_for(state: StateReader, group_id: str, user_id: str) -> list[_Broadcast]:
    """Returns the broadcasts that have yet to reach a user."""
    channel, reader = channel_rows.find(state, group_id), channel_rows.reader(state, group_id, user_id)
    first = reader.next_number
    if channel_rows.position_of(user_id) <= channel.position:
        oldest, _ = next(channel_rows.broadcasts(state, group_id))
        first = max(first, oldest + 1)
    found = (_Broadcast(group_id, *each) for each in channel_rows.broadcasts(state, group_id, first))
    return [each for each in found if each.is_for(reader) and not each.stored.left]


def is_waiting(state: StateReader, group_id: str, user_id: str, revision: int) -> bool:
    """Returns whether the broadcast of a revision has yet to reach a user."""
    return any(each.stored.revision == revision for each in _waiting_for(state, group_id, user_id))


def catch_up(space: UserSpace, group_id: str, user_id: str) -> Iterator[int]:
    """Sends one user all broadcasts ahead of their turn, in steps. An author thus reads their own write."""
    if waiting := _waiting_for(space.state, group_id, user_id):
        for each in waiting:
            yield from each.send(space, [user_id])
        channel_rows.update_reader(space, group_id, user_id, next_number=waiting[-1].number + 1)


def _continue(space: UserSpace, row_key: bytes) -> Iterator[int]:
    """Handles a channel's timer: takes steps until the budget ends or no broadcast is left."""
    group_id = keys.owner_of_row(row_key)
    channel = channel_rows.find(space.state, group_id)
    channel.due_ms = 0  # the timer that fired is gone
    channel_rows.put(space, group_id, channel)
    # One command follows another, so every write waits for this much work, as behind background timers.
    work_max = min(space.work_max, space.work + timers.BACKGROUND_WORK_MAX)
    while channel.count and space.work < work_max:
        broadcast = _Broadcast(group_id, *next(channel_rows.broadcasts(space.state, group_id)))
        readers = _advance(space, broadcast, channel)
        if broadcast.stored.left:
            yield from _dismiss(space, group_id, readers)
        else:
            yield from broadcast.send(space, [each for each in readers if broadcast.is_for(readers[each])])
        channel = channel_rows.find(space.state, group_id)
        if broadcast.stored.left and not channel.position:
            _delete(space, group_id, channel)
            return
        yield 0


def _advance(space: UserSpace, broadcast: _Broadcast, channel: ChannelRow) -> dict[str, Reader]:
    """Returns the next readers of the oldest broadcast, and stores the progress beyond them."""
    group_id, prefix = broadcast.group_id, channel_rows.roster_prefix(broadcast.group_id)
    rows = list(islice(space.state.scan(prefix + channel.position + b"\0", prefix_end(prefix)), STEP_READERS))
    space.looked_at += len(rows)
    id_at = len(prefix) + channel_rows.SLOT_BYTES
    readers = {row_key[id_at:].decode(): Reader.decode(row) for row_key, row in rows}
    if len(rows) == STEP_READERS:
        channel.position = rows[-1][0][len(prefix) :]
        channel.reached += sum(each.join_revision > 0 for each in readers.values())
    else:
        space.write(channel_rows.broadcast_key(group_id, broadcast.number), None)
        channel.position, channel.reached, channel.count = b"", 0, channel.count - 1
    channel_rows.put(space, group_id, channel)
    return readers


def _dismiss(space: UserSpace, group_id: str, readers: dict[str, Reader]) -> Iterator[int]:
    """Deletes the rows that a deleted channel has of these users, and lets their views drop its history."""
    for user_id in readers:
        departures.forget(space, group_id, user_id)
        space.write(keys.member_key(group_id, user_id), None)
        space.write(channel_rows.admin_key(group_id, user_id), None)
        space.write(channel_rows.reader_key(group_id, user_id), None)
        yield 0
    members = [each for each in readers if readers[each].join_revision]
    yield from Route(space, group_id, members).send(Effect(space, "left", group_id))
    floor = retention.floor_effect(space, group_id)
    for user_id in readers:
        yield from Route(space, group_id, [user_id]).send(floor)


def _delete(space: UserSpace, group_id: str, channel: ChannelRow) -> None:
    """Deletes the last rows of a deleted channel, which frees its ID. Notices may have followed its end."""
    for number, _ in list(channel_rows.broadcasts(space.state, group_id)):
        space.write(channel_rows.broadcast_key(group_id, number), None)
    channel.count = 0
    channel_rows.put(space, group_id, channel)
    space.write(channel_rows.key(group_id), None)


_TIMER = Timer(
    channel_rows.TIMER,
    lambda row: ChannelRow.FromString(row).due_ms or None,
    _continue,
    lambda row_key: row_key == keys.owner_prefix(row_key) + channel_rows.BROADCASTS,
)
_LISTING = _TIMER._replace(
    deadline=lambda row: channel_rows.NEVER_MS if ChannelRow.FromString(row).count else None
)
_RECEIVED_TIMER = Timer(
    channel_rows.RECEIVED_TIMER,
    channel_rows.received_deadline,
    lambda space, row_key: space.write(row_key, None),
)
Kind(keys.RowKind.USER, channel_rows.RECEIVED, "queues", [_RECEIVED_TIMER]).declare()
Kind(keys.RowKind.GROUP, channel_rows.BROADCASTS, "groups", [_TIMER, _LISTING]).declare()
Kind(keys.RowKind.GROUP, channel_rows.ADMINS, "groups").declare()
Kind(keys.RowKind.GROUP, channel_rows.ROSTER, "groups").declare()

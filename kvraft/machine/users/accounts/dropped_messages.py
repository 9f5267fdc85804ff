"""The messages that a block has dropped, to which a later receipt must not apply.

They are recorded in the row of the block, which their sender cannot read. Only the end of the block moves
them to the sender's conversations.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from kvraft.api.receipts import ALL_DEVICES, request_to_synchronize
from kvraft.internal.v1 import cell_pb2
from kvraft.machine import features
from kvraft.machine.users.core import effects, keys
from kvraft.machine.users.core.effects import Effect
from kvraft.machine.users.core.space import UserSpace
from kvraft.machine.users.history import history_rows, journal
from kvraft.v1.history_pb2 import Conversation

RANGES_MAX = 100
"""The groups that one block records, and the ranges that one conversation keeps."""


def record(space: UserSpace, user_id: str, sender_id: str, group_id: str, revision: int) -> None:
    """Records that a user's block has dropped a message in a group or, without one, a direct message."""
    row_key = keys.blocked_key(user_id, sender_id)
    if space.level < features.DROPPED_MESSAGES or (previous := space.get(row_key)) is None:
        return
    block = cell_pb2.BlockRow.FromString(previous)
    found = next((each for each in block.dropped if each.group_id == group_id), None)
    if found is None:
        if group_id and len(block.dropped) >= RANGES_MAX:
            return
        found = block.dropped.add(group_id=group_id, first_revision=revision)
    found.last_revision = max(found.last_revision, revision)
    space.put(row_key, block.SerializeToString(deterministic=True), previous)


def report(space: UserSpace, user_id: str, block: cell_pb2.BlockRow) -> None:
    """Tells the sender what a user's block has dropped, once the block has ended."""
    if block.dropped:
        body = cell_pb2.Effect.Dropped(blocker_id=user_id, ranges=block.dropped)
        effects.send(space, user_id, [block.user_id], Effect(space, "dropped", body))


@effects.handler("dropped", for_users=True)
def _receive(space: UserSpace, user_ids: Sequence[str], effect: Effect) -> Iterator[int]:
    """Adds the ranges to the sender's conversations, and makes the connected devices synchronize."""
    for user_id in user_ids:
        for each in effect.body.ranges:
            place = history_rows.view_of(user_id, effect.body.blocker_id, each.group_id)
            if space.get(place.thread()) is not None:
                _add(space, place, effect.body.blocker_id, each)
            yield 0
        event = request_to_synchronize(user_id).message.SerializeToString()
        space.touched.receipts.append(((user_id, ALL_DEVICES), event))


def _add(space: UserSpace, place: history_rows.Place, blocker_id: str, added: cell_pb2.DroppedRange) -> None:
    row_key = place.prefix(history_rows.DROPPED)
    previous = space.get(row_key)
    row = Conversation.FromString(previous or b"")
    row.dropped_messages.add(
        user_id=blocker_id, first_revision=added.first_revision, last_revision=added.last_revision
    )
    del row.dropped_messages[:-RANGES_MAX]
    space.put(row_key, row.SerializeToString(deterministic=True), previous)
    journal.add(space, place.owner, place.name, journal.SUMMARY)

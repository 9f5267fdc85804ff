"""Removes the matching messages from a user's queues. A timer continues what exceeds a command's budget.

    04 <S> 01 <user> 00 a1 <number>       a `QueueRemovalRow`
    04 <S> 01 <user> 00 a1 ff <device>    the same without ranges, for an abandoned queue

Until then, a device can still receive the remaining messages, but no scheduled one among them comes due.

An *abandoned* queue is the large backlog of a removed device. It has lost its own row, and the timer deletes
the others. The device cannot register again before that is done.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from itertools import count
from typing import Any

from kvraft.internal.v1.cell_pb2 import QueueRemovalRow
from kvraft.machine import features, work
from kvraft.machine.keys import prefix_end
from kvraft.machine.users.core import keys, timers
from kvraft.machine.users.core.row_kinds import USER, Kind, Timer
from kvraft.machine.users.core.space import UserSpace
from kvraft.machine.users.queues import queues
from kvraft.machine.users.queues.open_queue import OpenQueue
from kvraft.machine.users.queues.queue_rows import EntryRow
from kvraft.machine.users.queues.queued_copies import Copy
from kvraft.storage.interfaces import StateReader
from kvraft.v1.admin_pb2 import MessageOutcome
from kvraft.v1.message_pb2 import Message

TAG = TIMER = b"\xa1"

Match = Callable[[UserSpace, Any, EntryRow, Message], int]
"""Receives the cause of a removal and a message. Returns 0 if it stays, and otherwise its revision."""

_CAUSES: dict[str, tuple[Match, MessageOutcome]] = {}


def declare(cause: str, match: Match, outcome: MessageOutcome) -> None:
    """Declares a field of the oneof in `QueueRemovalRow`."""
    _CAUSES[cause] = match, outcome


class Removal:
    """One command's part of a removal. Call `close` after the last `visit`."""

    def __init__(self, space: UserSpace, user_id: str, row: QueueRemovalRow) -> None:
        self._space, self._user_id, self._row = space, user_id, row
        self.last_revision = 0
        """That of the newest message that was removed."""

    def visit(
        self,
        device_id: str,
        ranges: list[tuple[bytes, bytes]],
        rows: Iterator[tuple[bytes, bytes]] | None = None,
    ) -> Iterator[int]:
        """Removes the matching messages in these ranges of a queue, in steps. `rows`: the only candidates in
        a single range, in any order."""
        space, queue, is_changed = self._space, OpenQueue(self._space, self._user_id, device_id), False
        for start, end in ranges:
            # A scan reads ahead, so none begins without a budget. Even an empty range is kept, because a
            # remaining message can move there.
            if space.is_spent:
                self._row.ranges.add(device_id=device_id, start=start, end=end)
                continue
            for row_key, row in queues.rows_in_steps(space.state, start, end) if rows is None else rows:
                if space.is_spent:
                    self._row.ranges.add(device_id=device_id, start=start if rows else row_key, end=end)
                    break
                entry = EntryRow.decode(row)
                space.looked_at += 2 + entry.size_bytes // work.PAGE_BYTES
                revision, outcome = _match(space, self._row, entry)
                if revision:
                    Copy(queue, row_key, row, entry).remove(space, outcome)
                    self.last_revision, is_changed = max(self.last_revision, revision), True
                yield 0
        if is_changed:
            queue.close()

    def close(self, through_revision: int) -> bool:
        """Leaves the rest, up to a revision, to the timer. Returns whether there is any."""
        space, row = self._space, self._row
        if not row.ranges:
            return False
        row_keys = (keys.user_key(self._user_id) + TAG + each.to_bytes(8) for each in count(space.revision))
        row_key = next(each for each in row_keys if space.get(each) is None)
        row.through_revision = through_revision
        _set_timer(space, row_key, row)
        return True


def _match(space: UserSpace, row: QueueRemovalRow, entry: EntryRow) -> tuple[int, MessageOutcome]:
    cause = row.WhichOneof("cause") or ""
    match, outcome = _CAUSES[cause]
    if 0 < row.through_revision < entry.revision:
        return 0, outcome
    return match(space, getattr(row, cause), entry, queues.shared_message(space, entry)), outcome


def is_cancelled(space: UserSpace, device: tuple[str, str], entry: EntryRow) -> bool:
    """Returns whether a removal in progress cancels a device's scheduled message."""
    user_id, device_id = device
    found = space.state.scan(*keys.of_user_range(user_id, TAG)) if space.level >= features.BUDGETS else ()
    rows = (QueueRemovalRow.FromString(row) for _, row in found)
    return any(_covers_scheduled(row, device_id) and _match(space, row, entry)[0] for row in rows)


def _covers_scheduled(row: QueueRemovalRow, device_id: str) -> bool:
    return row.purging.device_id == device_id if row.HasField("purging") else not row.HasField("clearing")


def _abandoned_key(user_id: str, device_id: str) -> bytes:
    return keys.user_key(user_id) + TAG + b"\xff" + device_id.encode()


def is_abandoned(state: StateReader, user_id: str, device_id: str) -> bool:
    """Returns whether the queue of a removed device still has rows."""
    return state.get(_abandoned_key(user_id, device_id)) is not None


def abandon(space: UserSpace, user_id: str, device_id: str) -> int:
    """Like `queues.remove`, but leaves the messages to the timer."""
    queued = queues.detach(space, user_id, device_id)
    space.write(keys.queue_key(user_id, device_id), None)
    _set_timer(space, _abandoned_key(user_id, device_id), QueueRemovalRow(purging={"device_id": device_id}))
    return queued


def _set_timer(space: UserSpace, row_key: bytes, row: QueueRemovalRow) -> None:
    """Stores a removal, which the next `expire` command continues."""
    row.due_ms = space.clock_ms
    space.put(row_key, row.SerializeToString(deterministic=True), None)
    timers.put(space, row.due_ms, TIMER, row_key)


def _delete_abandoned(space: UserSpace, queue: bytes) -> bool:
    """Deletes rows of an abandoned queue within the command's budget. Returns whether all are gone."""
    for row_key, row in queues.rows_in_steps(space.state, queue, prefix_end(queue)):
        if space.is_spent:
            return False
        space.charge(work.of_row(row))
        queues.remove_row(space, row_key, row)
    return True


def _continue(space: UserSpace, row_key: bytes) -> None:
    stored = space.get(row_key) or b""
    space.delete(row_key, stored)
    row = QueueRemovalRow.FromString(stored)
    user_id = keys.owner_of_row(row_key)
    if row_key == _abandoned_key(user_id, row.purging.device_id):
        if not _delete_abandoned(space, keys.queue_key(user_id, row.purging.device_id)):
            _set_timer(space, row_key, row)
        return
    ranges = [
        (each.device_id, each.start, each.end)
        for each in row.ranges
        if not is_abandoned(space.state, user_id, each.device_id)
    ]
    del row.ranges[:]
    removal = Removal(space, user_id, row)
    for device_id, start, end in ranges:
        for _ in removal.visit(device_id, [(start, end)]):
            pass
    removal.close(row.through_revision)


Kind(
    USER, TAG, "queues", [Timer(TIMER, lambda row: QueueRemovalRow.FromString(row).due_ms, _continue)]
).declare()

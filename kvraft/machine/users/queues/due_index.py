"""The deadline index: the queues of each slot by deadline, and the slots by their earliest deadline.

The first level belongs to the slot. The second is derived from it, with one row for each slot that has a
deadline.
"""

from __future__ import annotations

from collections.abc import Iterator

from kvraft.machine.users.core import keys, placement
from kvraft.machine.users.core.space import UserSpace
from kvraft.storage.interfaces import StateReader


def until(state: StateReader, clock_ms: int) -> Iterator[tuple[str, str]]:
    """Yields the user and device ID of each queue that is due at `clock_ms`, the most overdue slot first."""
    for slot_row, _ in placement.served(state).scan(*keys.due_slot_range(clock_ms)):
        _, slot = keys.slot_of_due_row(slot_row)
        for row_key, _ in state.scan(*keys.due_range(slot, clock_ms)):
            _, user_id, device_id = keys.queue_of_due_row(row_key)
            yield user_id, device_id


def put(space: UserSpace, due_ms: int, user_id: str, device_id: str) -> None:
    """Adds a queue that is not in the index."""
    row_key = keys.due_key(due_ms, user_id, device_id)
    slot = keys.slot_of_row(row_key)
    first_ms = due_ms if _is_first(space, slot, due_ms) else _first_ms(space, slot)
    space.put(row_key, keys.NO_ROW, None)
    if first_ms is not None and first_ms <= due_ms:
        return
    if first_ms is not None:
        space.delete(keys.due_slot_key(first_ms, slot), keys.NO_ROW)
    space.put(keys.due_slot_key(due_ms, slot), keys.NO_ROW, None)


def delete(space: UserSpace, due_ms: int, user_id: str, device_id: str) -> None:
    """Removes a queue that is indexed at `due_ms`."""
    row_key = keys.due_key(due_ms, user_id, device_id)
    slot = keys.slot_of_row(row_key)
    space.delete(row_key, keys.NO_ROW)
    if not _is_first(space, slot, due_ms):
        return
    first_ms = _first_ms(space, slot)
    if first_ms is not None and first_ms <= due_ms:
        return
    space.delete(keys.due_slot_key(due_ms, slot), keys.NO_ROW)
    if first_ms is not None:
        space.put(keys.due_slot_key(first_ms, slot), keys.NO_ROW, None)


def _is_first(space: UserSpace, slot: int, due_ms: int) -> bool:
    """Returns whether the slot is indexed at this time. This lookup saves a range scan for all but one of a
    user's devices."""
    return space.get(keys.due_slot_key(due_ms, slot)) is not None


def _first_ms(space: UserSpace, slot: int) -> int | None:
    """Returns the earliest deadline in a slot, if any."""
    for row_key, _ in space.state.scan(*keys.due_range(slot)):
        return keys.queue_of_due_row(row_key)[0]
    return None

"""The deadline index: the queues of each slot by deadline, and the slots by deadline.

The first level belongs to the slot. The second is derived from it: it has a row for each slot's earliest
deadline, and may have rows for its later ones. From feature level 4 on, adding a queue needs no scan.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator

from kvraft.machine import features
from kvraft.machine.users.core import keys, placement
from kvraft.machine.users.core.space import UserSpace
from kvraft.storage.interfaces import StateReader

_Scan = Callable[[StateReader, bytes, bytes], Iterator[tuple[bytes, bytes]]]


def until(
    state: StateReader, clock_ms: int, scan: _Scan = lambda state, *bounds: state.scan(*bounds)
) -> Iterator[tuple[str, str]]:
    """Yields the user and device ID of each queue that is due at `clock_ms`, the most overdue slot first. A
    caller that pauses passes `queues.rows_in_steps`, because a flush ends open scans."""
    seen = set()
    for slot_row, _ in scan(placement.served(state), *keys.due_slot_range(clock_ms)):
        _, slot = keys.slot_of_due_row(slot_row)
        if slot not in seen:
            seen.add(slot)
            for row_key, _ in scan(state, *keys.due_range(slot, clock_ms)):
                _, user_id, device_id = keys.queue_of_due_row(row_key)
                yield user_id, device_id


def put(space: UserSpace, due_ms: int, user_id: str, device_id: str) -> None:
    """Adds a queue that is not in the index."""
    row_key = keys.due_key(due_ms, user_id, device_id)
    slot = keys.slot_of_row(row_key)
    if space.get(keys.due_slot_key(due_ms, slot)) is None:
        # Below that level, a slot has a row only for its earliest deadline, which takes a scan to find.
        first_ms = None if space.level >= features.SCANLESS_DEADLINES else _first_ms(space.state, slot, 0)
        if first_ms is None or due_ms < first_ms:
            if first_ms is not None:
                space.delete(keys.due_slot_key(first_ms, slot), keys.NO_ROW)
            space.put(keys.due_slot_key(due_ms, slot), keys.NO_ROW, None)
    space.put(row_key, keys.NO_ROW, None)


def delete(space: UserSpace, due_ms: int, user_id: str, device_id: str) -> None:
    """Removes a queue that is indexed at `due_ms`."""
    row_key = keys.due_key(due_ms, user_id, device_id)
    slot = keys.slot_of_row(row_key)
    space.delete(row_key, keys.NO_ROW)
    if space.get(keys.due_slot_key(due_ms, slot)) is None:
        return
    # The slot's row may have been that of its earliest deadline, so the next one must have a row.
    next_ms = _first_ms(space.state, slot, due_ms)
    if next_ms != due_ms:
        space.delete(keys.due_slot_key(due_ms, slot), keys.NO_ROW)
        if next_ms is not None and space.get(keys.due_slot_key(next_ms, slot)) is None:
            space.put(keys.due_slot_key(next_ms, slot), keys.NO_ROW, None)


def has_deadline(state: StateReader, slot: int, due_ms: int) -> bool:
    """Returns whether a queue of a slot has this deadline."""
    return _first_ms(state, slot, due_ms) == due_ms


def _first_ms(state: StateReader, slot: int, from_ms: int) -> int | None:
    """Returns a slot's earliest deadline from a time on, if any."""
    start, end = keys.due_range(slot)
    for row_key, _ in state.scan(start + from_ms.to_bytes(8), end):
        return keys.queue_of_due_row(row_key)[0]
    return None

"""The row of a user, which everything else about the user begins with."""

from __future__ import annotations

from collections.abc import Iterator

from kvraft.internal.v1 import row_pb2
from kvraft.machine.users import keys
from kvraft.storage.interfaces import StateReader
from kvraft.v1 import session_pb2


def find_user(state: StateReader, user_id: str) -> tuple[row_pb2.UserRow, bytes] | None:
    """Returns a user, decoded and as it is written; None: there is no such user."""
    row = state.get(keys.user_key(user_id))
    return None if row is None else (row_pb2.UserRow.FromString(row), row)


def find_device(user: row_pb2.UserRow, device_id: str) -> session_pb2.Device | None:
    """Returns a device of the user."""
    for device in user.devices:
        if device.device_id == device_id:
            return device
    return None


def has_device(state: StateReader, user_id: str, device_id: str) -> bool:
    """Returns whether there is such a user with such a device."""
    found = find_user(state, user_id)
    return found is not None and find_device(found[0], device_id) is not None


def users_after(state: StateReader, user_id: str, first_slot: bytes = b"") -> Iterator[str]:
    """Yields the users after this one (empty: all), slot by slot; within one, by id. Good across changes of
    the state."""
    start, end = keys.OWNED
    start = keys.next_user(user_id) if user_id else start + first_slot
    while (row := next(state.scan(start, end), None)) is not None:
        row_key = row[0]
        if keys.kind_of_row(row_key) is keys.RowKind.USER:
            user_id = keys.owner_of_row(row_key)
            yield user_id
            start = keys.next_user(user_id)
        else:
            start = keys.next_slot(row_key)  # users come first, so in this one there is none left

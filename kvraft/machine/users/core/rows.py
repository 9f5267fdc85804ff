"""The row of a user, which everything else about the user begins with."""

from __future__ import annotations

from collections.abc import Iterator
from functools import lru_cache

from kvraft.internal.v1 import row_pb2
from kvraft.machine.users.core import keys
from kvraft.machine.users.core.space import UserSpace
from kvraft.storage.interfaces import StateReader
from kvraft.v1 import session_pb2

Device = tuple[str, str]
"""User ID and device ID."""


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


def put_user(space: UserSpace, user_id: str, user: row_pb2.UserRow, previous: bytes | None) -> None:
    """Writes a user's row."""
    space.put(keys.user_key(user_id), user.SerializeToString(deterministic=True), previous)


@lru_cache(maxsize=8192)  # every message reads these from a row that rarely changes
def devices_and_blocks(user_row: bytes) -> tuple[tuple[str, ...], int]:
    """Returns a user's device IDs, and the number of users whom they block."""
    user = row_pb2.UserRow.FromString(user_row)
    assert user.devices, "the last device of a user stays until the user is erased"
    return tuple(device.device_id for device in user.devices), user.blocked


def devices_of(state: StateReader, user_id: str, except_device_id: str = "") -> list[Device]:
    """Returns the devices of a user, who need not exist."""
    row = state.get(keys.user_key(user_id))
    device_ids = () if row is None else devices_and_blocks(row)[0]
    return [(user_id, each) for each in device_ids if each != except_device_id]

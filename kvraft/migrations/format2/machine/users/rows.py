"""The row of a user, which everything else about the user begins with."""

from __future__ import annotations

from functools import lru_cache
from typing import NamedTuple

from kvraft.internal.v1 import row_pb2
from kvraft.migrations.format2.machine.users import keys
from kvraft.storage.interfaces import StateReader
from kvraft.v1 import session_pb2


def find_user(state: StateReader, user_id: str) -> tuple[row_pb2.UserRow, bytes] | None:
    """A user, decoded and as it is written; None: there is no such user."""
    row = state.get(keys.user_key(user_id))
    return None if row is None else (row_pb2.UserRow.FromString(row), row)


class Recipient(NamedTuple):
    """What is to be known of a user to write to them."""

    device_ids: tuple[str, ...]
    blocked: int
    """How many users they have blocked."""


def find_recipient(state: StateReader, user_id: str) -> Recipient | None:
    """A user who is written to; None: there is no such user."""
    row = state.get(keys.user_key(user_id))
    return None if row is None else _recipient(row)


@lru_cache(maxsize=8192)  # rows change seldom, and each message on its way asks for one
def _recipient(row: bytes) -> Recipient:
    user = row_pb2.UserRow.FromString(row)
    return Recipient(tuple(device.device_id for device in user.devices), user.blocked)


def find_device(user: row_pb2.UserRow, device_id: str) -> session_pb2.Device | None:
    """A device of the user."""
    for device in user.devices:
        if device.device_id == device_id:
            return device
    return None


def has_device(state: StateReader, user_id: str, device_id: str) -> bool:
    """Whether there is such a user with such a device."""
    found = find_user(state, user_id)
    return found is not None and find_device(found[0], device_id) is not None

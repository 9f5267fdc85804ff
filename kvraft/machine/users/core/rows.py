"""A user's row, which lists the user's devices and precedes all the user's other rows."""

from __future__ import annotations

from collections.abc import Iterator

from kvraft.api import binary
from kvraft.internal.v1 import row_pb2
from kvraft.machine.keys import prefix_end
from kvraft.machine.users.core import keys
from kvraft.machine.users.core.space import UserSpace
from kvraft.storage.interfaces import StateReader
from kvraft.v1 import session_pb2
from kvraft.v1.user_data_pb2 import ConnectDeviceCommand

Device = tuple[str, str]
"""User ID and device ID."""
_DECODED: dict[bytes, tuple[tuple[str, ...], int]] = {}
_UNQUEUED: dict[bytes, tuple[str, ...]] = {}
_OPTIONS: dict[bytes, tuple[tuple[str, ...], bool, bool]] = {}
"""Caches. Every message reads these values from a row that rarely changes."""


def find_user(state: StateReader, user_id: str) -> tuple[row_pb2.UserRow, bytes] | None:
    """Returns a user's row, decoded and encoded, or None if the user does not exist."""
    row = state.get(keys.user_key(user_id))
    return None if row is None else (row_pb2.UserRow.FromString(row), row)


def find_device(user: row_pb2.UserRow, device_id: str) -> session_pb2.Device | None:
    """Returns a device of the user."""
    for device in user.devices:
        if device.device_id == device_id:
            return device
    return None


def first_revision(user: row_pb2.UserRow) -> int:
    """Returns when a user's oldest device was registered or, for an imported user without one, the user."""
    revisions = [device.create_revision for device in user.devices]
    return min(revisions) if revisions else user.device_set_revision


def has_device(state: StateReader, user_id: str, device_id: str) -> bool:
    """Returns whether the user exists and has this device."""
    found = find_user(state, user_id)
    return found is not None and find_device(found[0], device_id) is not None


def users_after(state: StateReader, user_id: str, first_slot: bytes = b"") -> Iterator[str]:
    """Yields the users after this one (empty: all), by slot and then by ID, apart from those who are being
    erased. The state may change meanwhile."""
    start, end = keys.OWNED
    start = keys.next_user(user_id) if user_id else start + first_slot
    while (row := next(state.scan(start, end), None)) is not None:
        row_key = row[0]
        if keys.kind_of_row(row_key) is keys.RowKind.USER:
            user_id = keys.owner_of_row(row_key)
            if state.get(keys.erasing_key(keys.user_key(user_id))) is None:
                yield user_id
            start = keys.next_user(user_id)
        else:
            start = keys.next_slot(row_key)  # users sort first, so this slot has no more


def users_of_slot(state: StateReader, slot: bytes) -> Iterator[str]:
    """Yields the users of an encoded slot. The state may change meanwhile."""
    start = keys.OWNED[0] + slot + bytes((keys.RowKind.USER,))
    end = prefix_end(start)
    while (row := next(state.scan(start, end), None)) is not None:
        yield (user_id := keys.owner_of_row(row[0]))
        start = keys.next_user(user_id)


def put_user(space: UserSpace, user_id: str, user: row_pb2.UserRow, previous: bytes | None) -> None:
    """Writes a user's row. The encoding is deterministic, because rows are part of the state digest."""
    space.put(keys.user_key(user_id), user.SerializeToString(deterministic=True), previous)


def devices_and_blocks(user_row: bytes) -> tuple[tuple[str, ...], int]:
    """Returns a user's device IDs, and the number of users whom they block."""
    if (known := _DECODED.get(user_row)) is not None:
        return known
    user = row_pb2.UserRow.FromString(user_row)
    return binary.cached(_DECODED, user_row, (tuple([each.device_id for each in user.devices]), user.blocked))


def unqueued_receipt_devices(user_row: bytes) -> tuple[str, ...]:
    """Returns the IDs of a user's devices whose read receipts are not queued."""
    if (known := _UNQUEUED.get(user_row)) is not None:
        return known
    device_ids = row_pb2.UserRow.FromString(user_row).unqueued_receipt_device_ids
    return binary.cached(_UNQUEUED, user_row, tuple(device_ids))


def receipt_options(user_row: bytes) -> tuple[tuple[str, ...], bool, bool]:
    """Returns the IDs of a user's devices with `receipt_markers`, whether a device needs `receipt_times`, and
    whether any one receipt of a message is enough."""
    if (known := _OPTIONS.get(user_row)) is not None:
        return known
    user = row_pb2.UserRow.FromString(user_row)
    device_ids, needs_times = tuple(user.receipt_marker_device_ids), bool(user.receipt_time_device_ids)
    is_one_enough = 0 < len(device_ids) == len(user.devices) and not (needs_times or user.blocked)
    return binary.cached(_OPTIONS, user_row, (device_ids, needs_times, is_one_enough))


def choose_receipts(
    user: row_pb2.UserRow, device_id: str, hello: ConnectDeviceCommand, *, is_removed: bool = False
) -> bool:
    """Records how a device gets its receipts. Returns whether the row has changed."""
    choices = [
        (user.unqueued_receipt_device_ids, hello.ephemeral_read_receipts),
        (user.receipt_marker_device_ids, hello.receipt_markers),
    ]
    if hello.receipt_markers or is_removed:  # the times outlast a gateway that drops these options
        choices.append((user.receipt_time_device_ids, hello.receipt_times))
    changes = [
        (device_ids, is_chosen) for device_ids, is_chosen in choices if is_chosen != (device_id in device_ids)
    ]
    for device_ids, is_chosen in changes:
        (device_ids.append if is_chosen else device_ids.remove)(device_id)
    return bool(changes)


def devices_of(state: StateReader, user_id: str, except_device_id: str = "") -> list[Device]:
    """Returns the devices of a user, who need not exist."""
    row = state.get(keys.user_key(user_id))
    device_ids = () if row is None else devices_and_blocks(row)[0]
    return [(user_id, each) for each in device_ids if each != except_device_id]

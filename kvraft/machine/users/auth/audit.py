"""The audit log: actions on users (recorded by digest), auth changes, deletions and cluster operations.

A row is the entry's number, 8 bytes big-endian, followed by the entry. Numbers are contiguous, so the first
and last give the count. Each entry contains the hash of the previous one, so changing or removing an entry
invalidates all later ones.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator
from hashlib import sha256

from kvraft.machine.users.core import keys
from kvraft.machine.users.core.registry import command
from kvraft.machine.users.core.space import UserSpace
from kvraft.storage.interfaces import StateReader
from kvraft.v1 import admin_pb2, user_data_pb2

ENTRIES_MAX = 100_000
"""Beyond this, the oldest entry is deleted."""

_NUMBER = struct.Struct(">Q")


def record(
    space: UserSpace,
    action: admin_pb2.AuditEntry.Action,
    *,
    user_id: str = "",
    subject: str = "",
    note: str = "",
    time_ms: int = 0,
) -> None:
    """Appends the entry of this revision, about a user or another subject. `time_ms` replaces the present."""
    entry = admin_pb2.AuditEntry(
        revision=space.revision,
        action=action,
        user_id_sha256=sha256(user_id.encode()).digest() if user_id else b"",
        subject=subject,
        note=note,
        principal=space.space.caller.name,
    )
    entry.time.FromMilliseconds(time_ms or space.clock_ms)
    number = 1
    for _, last in space.state.scan(*keys.AUDIT, reverse=True):
        number = _number(last) + 1
        entry.previous_sha256 = sha256(last[_NUMBER.size :]).digest()
        break
    space.put(
        keys.audit_key(space.revision),
        _NUMBER.pack(number) + entry.SerializeToString(deterministic=True),
        None,
    )
    row_key, first = next(iter(space.state.scan(*keys.AUDIT)))
    if number - _number(first) >= ENTRIES_MAX:
        space.delete(row_key, first)


@command("record_operation")
def record_operation(
    space: UserSpace, command: user_data_pb2.RecordOperationCommand
) -> user_data_pb2.RecordOperationResponse:
    """Records a cluster operation, or a read of all data."""
    record(space, admin_pb2.AuditEntry.ACTION_OPERATE, subject=command.subject)
    return user_data_pb2.RecordOperationResponse()


def decode(row: bytes) -> admin_pb2.AuditEntry:
    """Returns the entry of a row. Raises google.protobuf.message.DecodeError."""
    return admin_pb2.AuditEntry.FromString(row[_NUMBER.size :])


def erasures_after(state: StateReader, revision: int) -> Iterator[admin_pb2.AuditEntry]:
    """Yields the erasures after a revision."""
    for _, row in state.scan(keys.audit_key(revision + 1), keys.AUDIT[1]):
        entry = decode(row)
        if entry.action == admin_pb2.AuditEntry.ACTION_ERASE_USER:
            yield entry


def is_complete(state: StateReader) -> bool:
    """Returns whether the log still has its first entry."""
    oldest = next(state.scan(*keys.AUDIT), None)
    return oldest is None or _number(oldest[1]) == 1


def is_half_full(state: StateReader) -> bool:
    """Returns whether the log has reached half of its capacity."""
    newest = next(state.scan(*keys.AUDIT, reverse=True), None)
    return newest is not None and 2 * _number(newest[1]) >= ENTRIES_MAX


def erasure_at(state: StateReader, revision: int) -> admin_pb2.AuditEntry | None:
    """Returns the entry of a revision, if it is an erasure."""
    entry = decode(row) if (row := state.get(keys.audit_key(revision))) is not None else None
    return entry if entry is not None and entry.action == admin_pb2.AuditEntry.ACTION_ERASE_USER else None


def rules_out_erasure(state: StateReader, revision: int) -> bool:
    """Returns whether the log reaches back to an applied revision and shows no erasure at it."""
    if (row := state.get(keys.audit_key(revision))) is not None:
        return decode(row).action != admin_pb2.AuditEntry.ACTION_ERASE_USER
    # Without an entry, only a log that has not been trimmed past the revision proves anything.
    oldest = next(state.scan(*keys.AUDIT), None)
    return oldest is None or _number(oldest[1]) == 1 or oldest[0] < keys.audit_key(revision)


def _number(row: bytes) -> int:
    return int(_NUMBER.unpack_from(row)[0])

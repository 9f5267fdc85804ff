"""The audit log: actions on users (recorded by digest), auth changes, deletions and cluster operations.

A row is the entry's number, 8 bytes big-endian, followed by the entry. Numbers are contiguous, so the first
and last give the count. Each entry contains the hash of the previous one, so changing or removing an entry
invalidates all later ones.

Applications delete data all day. Deletions therefore stay out of the main chain, from which restores and
rewrites read the erasures. Each principal and method has a chain of its own (`kvraft.api.audit_chains`), so a
deletion can displace only an earlier one of the same kind by the same caller.
"""

from __future__ import annotations

import heapq
import struct
from collections.abc import Iterator
from hashlib import sha256

from kvraft.machine.keys import prefix_end
from kvraft.machine.users.core import keys
from kvraft.machine.users.core.registry import command
from kvraft.machine.users.core.space import UserSpace
from kvraft.storage.interfaces import StateReader
from kvraft.v1 import admin_pb2, user_data_pb2

ENTRIES_MAX = 100_000
"""Beyond this, the oldest entry of the main chain is deleted."""
DELETIONS_MAX = 10_000
"""The same for each chain of deletions."""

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
    entry = admin_pb2.AuditEntry(action=action, subject=subject, note=note)
    entry.time.FromMilliseconds(time_ms or space.clock_ms)
    _, last = next(space.state.scan(*keys.AUDIT, reverse=True), (b"", None))
    row = _row(space, entry, user_id, last)
    space.put(keys.audit_key(space.revision), row, None)
    row_key, first = next(space.state.scan(*keys.AUDIT))
    if _number(row) - _number(first) >= ENTRIES_MAX:
        space.delete(row_key, first)


def record_deletion(space: UserSpace, method: str, details: str, user_id: str = "") -> None:
    """Appends the entry of this revision to the caller's chain for a method."""
    entry = admin_pb2.AuditEntry(action=admin_pb2.AuditEntry.ACTION_DELETE, subject=f"{method} {details}")
    entry.time.FromMilliseconds(space.clock_ms)
    prefix = keys.DELETION_CHAINS + sha256(f"{method} {space.space.caller.name}".encode()).digest()[:16]
    # Each row of a chain holds the key of an entry.
    _, last_key = next(space.state.scan(prefix, prefix_end(prefix), reverse=True), (b"", None))
    row_key = keys.deletion_key(space.revision)
    row = _row(space, entry, user_id, last_key and space.get(last_key))
    space.put(row_key, row, None)
    space.put(prefix + space.revision.to_bytes(8), row_key, None)
    if _number(row) > DELETIONS_MAX:
        link_key, first_key = next(space.state.scan(prefix, prefix_end(prefix)))
        space.delete(link_key, first_key)
        if (first := space.get(first_key)) is not None:
            space.delete(first_key, first)


def _row(space: UserSpace, entry: admin_pb2.AuditEntry, user_id: str, last: bytes | None) -> bytes:
    """Completes an entry, and returns the row that follows `last` in its chain."""
    entry.revision, entry.principal = space.revision, space.space.caller.name
    if user_id:
        entry.user_id_sha256 = sha256(user_id.encode()).digest()
    if last:
        entry.previous_sha256 = sha256(last[_NUMBER.size :]).digest()
    return _NUMBER.pack(_number(last) + 1 if last else 1) + entry.SerializeToString(deterministic=True)


def rows_before(state: StateReader, end: bytes, *, with_deletions: bool) -> Iterator[tuple[bytes, bytes]]:
    """Yields the entries before a key of the main chain, newest first, each under such a key."""
    main = state.scan(keys.AUDIT[0], end, reverse=True)
    if not with_deletions:
        return main
    start = keys.DELETIONS[0]
    deletions = state.scan(start, start + end.removeprefix(keys.AUDIT[0]), reverse=True)
    renamed = ((keys.AUDIT[0] + row_key.removeprefix(start), row) for row_key, row in deletions)
    return heapq.merge(main, renamed, reverse=True)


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

"""Key-value commands and reads."""

from __future__ import annotations

from collections.abc import Generator, Iterator
from itertools import islice, repeat

from kvraft.api.reasons import Reason
from kvraft.internal.v1 import command_pb2
from kvraft.machine import keys, sweeps
from kvraft.machine.records import KvRecord, mod_revision
from kvraft.machine.results import (
    PLAIN_PUT,
    BatchWriteResult,
    CompareAndSetResult,
    DeleteRangeResult,
    DeleteResult,
    DoneResult,
    Failed,
    PutResult,
)
from kvraft.machine.space import KvSpace
from kvraft.machine.undo import undo
from kvraft.machine.work import COMMAND_WORK_MAX, PAGE_BYTES, UNPAUSED_WORK_MAX, of_row
from kvraft.storage.interfaces import StateReader

_SCAN_STEP_WORK = 1_000


def put(space: KvSpace, command: command_pb2.PutCommand) -> PutResult | Failed:
    """Stores a value, unless its lease does not exist or belongs to another caller."""
    lease_id = command.lease_id
    if lease_id and not space.has_lease(lease_id):
        return Failed(Reason.LEASE_NOT_FOUND, lease_id)
    previous = space.put(command.key, command.value, lease_id)
    if previous is None or not command.return_previous:
        return PLAIN_PUT
    return PutResult(KvRecord.decode(previous))


def delete(space: KvSpace, command: command_pb2.DeleteCommand) -> DeleteResult:
    """Deletes the key, if it exists."""
    previous = space.get(command.key)
    if previous is None:
        return DeleteResult(False, None)
    space.delete(command.key, previous)
    return DeleteResult(True, KvRecord.decode(previous) if command.return_previous else None)


def delete_range(
    space: KvSpace, command: command_pb2.DeleteRangeCommand, removed_max: int
) -> Generator[int, None, DeleteRangeResult]:
    """Deletes the first `limit` keys of the range, or fewer if that would be more work than a command may
    take, or once it has removed `removed_max` bytes. It works in steps (`users.core.registry.Steps`), each
    with its own scan."""
    start, end = keys.kv_range(command.start, command.end)
    deleted = 0
    while True:
        rows, taken = sweeps.take(
            islice(space.state.scan(start, end), command.limit - deleted + 1), UNPAUSED_WORK_MAX
        )
        if taken >= UNPAUSED_WORK_MAX:
            yield taken if deleted else COMMAND_WORK_MAX
        for row_key, row in rows:
            is_spent = space.work + of_row(row) > COMMAND_WORK_MAX or space.removed_bytes >= removed_max
            if deleted == command.limit or is_spent:
                return DeleteRangeResult(deleted, True)
            space.delete(keys.kv_user_key(row_key), row)
            deleted += 1
        if taken < UNPAUSED_WORK_MAX:
            return DeleteRangeResult(deleted, False)
        start = rows[-1][0] + b"\0"


def compare_and_set(
    space: KvSpace, command: command_pb2.CompareAndSetCommand
) -> CompareAndSetResult | Failed:
    """Stores or deletes if the modification revision is the expected one. 0 expects a missing key."""
    previous = space.get(command.key)
    if mod_revision(previous) != command.expected_revision:
        return CompareAndSetResult(False, None if previous is None else KvRecord.decode(previous))
    if not command.delete:
        if command.lease_id and not space.has_lease(command.lease_id):
            return Failed(Reason.LEASE_NOT_FOUND, command.lease_id)
        space.put(command.key, command.value, command.lease_id)
    elif previous is not None:
        space.delete(command.key, previous)
    return CompareAndSetResult(True, None)


def batch_write(
    space: KvSpace, command: command_pb2.BatchWriteCommand, removed_max: int
) -> Generator[int, None, BatchWriteResult | Failed]:
    """Applies puts and deletes in order, in steps. It changes nothing if a lease does not exist, or if it
    would remove more than `removed_max` bytes."""
    for lease_id in command.lease_ids:
        if lease_id and not space.has_lease(lease_id):
            return Failed(Reason.LEASE_NOT_FOUND, lease_id)
    deletes = set(command.deletes)
    existed: list[bool] = []
    space.work += len(command.keys)
    operations = zip(command.keys, command.values, command.lease_ids or repeat(0), strict=False)
    for number, (key, value, lease_id) in enumerate(operations):
        if number not in deletes:
            previous = space.put(key, value, lease_id)
        elif (previous := space.get(key)) is not None:
            space.delete(key, previous)
        existed.append(previous is not None)
        if previous is not None and len(previous) > PAGE_BYTES:
            if space.removed_bytes > removed_max:
                undo(space)
                return Failed(Reason.RANGE_TOO_LARGE, removed_max)
            yield of_row(previous)
    return BatchWriteResult(tuple(existed))


def compact(space: KvSpace, revision: int) -> DoneResult | Failed:
    """Records the oldest revision that etcd clients may read. The watch history keeps the earlier ones."""
    if revision >= space.revision:
        return Failed(Reason.INVALID_ARGUMENT, metadata=(("cause", "`revision` is in the future"),))
    if revision > compact_revision(space.state):
        space.state.put(keys.COMPACT_REVISION, revision.to_bytes(8), space.state.get(keys.COMPACT_REVISION))
    return DoneResult()


def compact_revision(reader: StateReader) -> int:
    """Returns the revision of the last `compact`, or 0."""
    return int.from_bytes(reader.get(keys.COMPACT_REVISION) or b"")


def get(reader: StateReader, key: bytes) -> KvRecord | None:
    """Returns the record of a key, if it exists."""
    row = reader.get(keys.kv_key(key))
    return None if row is None else KvRecord.decode(row)


def scan(
    reader: StateReader, start: bytes, end: bytes, *, reverse: bool = False
) -> Iterator[tuple[bytes, KvRecord]]:
    """Yields the keys of [start, end) with their records. An empty `end` is the end of the key space."""
    for row_key, row in reader.scan(*keys.kv_range(start, end), reverse=reverse):
        yield keys.kv_user_key(row_key), KvRecord.decode(row)


def scan_in_steps(
    reader: StateReader, start: bytes, end: bytes, count_max: int, *, reverse: bool = False
) -> Iterator[list[tuple[bytes, KvRecord]]]:
    """Like `scan`, for up to `count_max` keys. Each list has its own scan, so the caller may pause between
    two."""
    first, after = keys.kv_range(start, end)
    while True:
        found = islice(reader.scan(first, after, reverse=reverse), count_max)
        rows, taken = sweeps.take(found, _SCAN_STEP_WORK)
        yield [(keys.kv_user_key(row_key), KvRecord.decode(row)) for row_key, row in rows]
        count_max -= len(rows)
        if taken < _SCAN_STEP_WORK:
            return
        first, after = (first, rows[-1][0]) if reverse else (rows[-1][0] + b"\0", after)

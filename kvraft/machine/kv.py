"""Key-value commands and reads."""

from __future__ import annotations

import re
from collections.abc import Callable, Generator, Iterator
from itertools import repeat
from typing import Any

from kvraft.api.reasons import Reason
from kvraft.internal.v1 import command_pb2
from kvraft.machine import keys, sweeps
from kvraft.machine.records import KvRecord, attached_lease, deadline, has_expired, mod_revision, value_at
from kvraft.machine.results import (
    PLAIN_PUT,
    BatchWriteResult,
    CompareAndSetResult,
    DeleteRangeResult,
    DeleteResult,
    DoneResult,
    Failed,
    IncrementResult,
    PutResult,
    Result,
    TouchResult,
)
from kvraft.machine.space import KvSpace
from kvraft.machine.undo import undo
from kvraft.machine.work import COMMAND_WORK_MAX, PAGE_BYTES, UNPAUSED_WORK_MAX, of_row
from kvraft.storage.interfaces import StateReader

_SCAN_STEP_WORK = 1_000
_COUNTER = re.compile(rb"0|-?[1-9][0-9]{0,18}")
_COUNTER_MIN, _COUNTER_MAX = -(1 << 63), (1 << 63) - 1


def put(space: KvSpace, command: command_pb2.PutCommand) -> PutResult | Failed:
    """Stores a value."""
    previous = _store(
        space, command.key, command.value, (command.lease_id, command.ttl_ms, command.keep_expiry)
    )
    if isinstance(previous, Failed):
        return previous
    if previous is None or not command.return_previous:
        return PLAIN_PUT
    return PutResult(KvRecord.decode(previous))


def _store(
    space: KvSpace, key: bytes, value: bytes, lifetime: tuple[int, int, bool]
) -> bytes | Failed | None:
    """Writes a key, given a command's `lease_id`, `ttl_ms` and `keep_expiry`, and returns its previous row.
    It refuses a lease that does not exist or is another caller's. It also refuses to keep the expiry of a
    missing key, which would bring an expired key back for good."""
    lease_id, ttl_ms, keeps_expiry = lifetime
    if keeps_expiry:
        if (row := space.get(key)) is None:
            return Failed(Reason.KEY_NOT_FOUND)
        return space.put(key, value, attached_lease(row), deadline(row))
    if lease_id and not space.has_lease(lease_id):
        return Failed(Reason.LEASE_NOT_FOUND, lease_id)
    return space.put(key, value, lease_id, 0 if lease_id else space.deadline_after(ttl_ms))


def touch(space: KvSpace, command: command_pb2.TouchCommand) -> TouchResult | Failed:
    """Gives a key a new deadline, if it exists."""
    if (row := space.get(command.key)) is None:
        return TouchResult(None)
    if lease_id := attached_lease(row):
        return Failed(Reason.KEY_HAS_LEASE, lease_id)
    return TouchResult(KvRecord.decode(space.touch(command.key, row, space.deadline_after(command.ttl_ms))))


def increment(space: KvSpace, command: command_pb2.IncrementCommand) -> IncrementResult | Failed:
    """Adds to a counter. The TTL applies only to a new one."""
    key = command.key
    if (row := space.get(key)) is None:
        count, lease_id, expire_ms = 0, 0, space.deadline_after(command.ttl_ms)
    else:
        digits = _COUNTER.fullmatch(row, value_at(row))
        if digits is None or not _COUNTER_MIN <= (count := int(digits[0])) <= _COUNTER_MAX:
            space.work += of_row(row)
            return Failed(Reason.NOT_A_COUNTER)
        lease_id, expire_ms = attached_lease(row), deadline(row)
    total = count + command.delta
    if not _COUNTER_MIN <= total <= _COUNTER_MAX:
        return Failed(Reason.COUNTER_OVERFLOW)
    space.put(key, str(total).encode(), lease_id, expire_ms)
    return IncrementResult(total, expire_ms)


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
    with its own scan. Expired keys are deleted too, but not counted."""
    start, end = keys.kv_range(command.start, command.end)
    deleted, removed_before = 0, space.removed_bytes
    while True:
        found = _first_keys(space.state.scan(start, end), command.limit - deleted + 1, space.clock_ms)
        rows, taken = sweeps.take(found, UNPAUSED_WORK_MAX)
        if taken >= UNPAUSED_WORK_MAX:
            yield taken if space.removed_bytes > removed_before else COMMAND_WORK_MAX
        for row_key, row in rows:
            is_live = not has_expired(row, space.clock_ms)
            is_spent = space.work + of_row(row) > COMMAND_WORK_MAX or space.removed_bytes >= removed_max
            if (is_live and deleted == command.limit) or is_spent:
                return DeleteRangeResult(deleted, True)
            space.delete(keys.kv_user_key(row_key), row)
            deleted += is_live
        if taken < UNPAUSED_WORK_MAX:
            return DeleteRangeResult(deleted, False)
        start = rows[-1][0] + b"\0"


def _first_keys(
    rows: Iterator[tuple[bytes, bytes]], count: int, clock_ms: int
) -> Iterator[tuple[bytes, bytes]]:
    """Yields rows until `count` of them have not expired."""
    while count and (found := next(rows, None)) is not None:
        count -= not has_expired(found[1], clock_ms)
        yield found


def compare_and_set(
    space: KvSpace, command: command_pb2.CompareAndSetCommand
) -> CompareAndSetResult | Failed:
    """Stores or deletes if the modification revision is the expected one. 0 expects a missing key."""
    previous = space.get(command.key)
    if mod_revision(previous) != command.expected_revision:
        return CompareAndSetResult(False, None if previous is None else KvRecord.decode(previous))
    if not command.delete:
        lifetime = command.lease_id, command.ttl_ms, command.keep_expiry
        if isinstance(refused := _store(space, command.key, command.value, lifetime), Failed):
            return refused
    elif previous is not None:
        space.delete(command.key, previous)
    return CompareAndSetResult(True, None)


def batch_write(
    space: KvSpace, command: command_pb2.BatchWriteCommand, removed_max: int
) -> Generator[int, None, BatchWriteResult | Failed]:
    """Applies puts and deletes in order, in steps. It changes nothing if a put is refused, or if it
    would remove more than `removed_max` bytes."""
    for lease_id in command.lease_ids:
        if lease_id and not space.has_lease(lease_id):
            return Failed(Reason.LEASE_NOT_FOUND, lease_id)
    deletes, kept = set(command.deletes), set(command.keep_expiry)
    existed: list[bool] = []
    space.work += len(command.keys)
    columns = command.keys, command.values, command.lease_ids or repeat(0), command.ttls_ms or repeat(0)
    for number, (key, value, lease_id, ttl_ms) in enumerate(zip(*columns, strict=False)):
        removed_before = space.removed_bytes
        if number not in deletes:
            previous = _store(space, key, value, (lease_id, ttl_ms, number in kept))
        elif (previous := space.get(key)) is not None:
            space.delete(key, previous)
        if isinstance(previous, Failed):
            undo(space)
            return previous
        existed.append(previous is not None)
        if (removed := space.removed_bytes - removed_before) > PAGE_BYTES:
            if space.removed_bytes > removed_max:
                undo(space)
                return Failed(Reason.RANGE_TOO_LARGE, removed_max)
            yield 1 + removed // PAGE_BYTES
    return BatchWriteResult(tuple(existed))


def compact(space: KvSpace, revision: int) -> DoneResult | Failed:
    """Records the oldest revision that etcd clients may read. The watch history keeps the earlier ones."""
    if revision >= space.revision:
        return Failed(Reason.INVALID_ARGUMENT, metadata=(("cause", "`revision` is in the future"),))
    if revision > compact_revision(space.state):
        space.state.put(keys.COMPACT_REVISION, revision.to_bytes(8), space.state.get(keys.COMPACT_REVISION))
    return DoneResult()


WITHOUT_STEPS: dict[str, Callable[[KvSpace, Any], Result]] = {
    "delete": delete,
    "compare_and_set": compare_and_set,
    "increment": increment,
}
"""Handlers that never pause, by their field of `Command`."""


def compact_revision(reader: StateReader) -> int:
    """Returns the revision of the last `compact`, or 0."""
    return int.from_bytes(reader.get(keys.COMPACT_REVISION) or b"")


def get(reader: StateReader, key: bytes, clock_ms: int = 0) -> KvRecord | None:
    """Returns the record of a key, if it exists at `clock_ms`."""
    row = reader.get(keys.kv_key(key))
    return None if row is None or has_expired(row, clock_ms) else KvRecord.decode(row)


def scan(
    reader: StateReader, start: bytes, end: bytes, *, reverse: bool = False
) -> Iterator[tuple[bytes, KvRecord]]:
    """Yields the keys of [start, end) with their records. An empty `end` is the end of the key space."""
    for row_key, row in reader.scan(*keys.kv_range(start, end), reverse=reverse):
        yield keys.kv_user_key(row_key), KvRecord.decode(row)


def scan_in_steps(
    space: KvSpace, start: bytes, end: bytes, count_max: int, *, reverse: bool = False
) -> Iterator[tuple[list[tuple[bytes, KvRecord]], int]]:
    """Like `scan`, for up to `count_max` keys that have not expired. Yields lists of them, each with the work
    of the expired keys among them. Each list has its own scan, so the caller may pause between two."""
    first, after = keys.kv_range(start, end)
    while True:
        found = _first_keys(space.state.scan(first, after, reverse=reverse), count_max, space.clock_ms)
        rows, taken = sweeps.take(found, _SCAN_STEP_WORK)
        live, skipped_work = list[tuple[bytes, KvRecord]](), 0
        for row_key, row in rows:
            if has_expired(row, space.clock_ms):
                skipped_work += of_row(row)
            else:
                live.append((keys.kv_user_key(row_key), KvRecord.decode(row)))
        yield live, skipped_work
        count_max -= len(live)
        if taken < _SCAN_STEP_WORK:
            return
        first, after = (first, rows[-1][0]) if reverse else (rows[-1][0] + b"\0", after)

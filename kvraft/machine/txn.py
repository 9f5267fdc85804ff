"""Transactions: comparisons, then one of two lists of operations, all as one revision.

Operations run in order on the state itself, so each sees the earlier ones, as do the comparisons of a nested
transaction. A transaction can therefore fail after a change, and is then rolled back (`undo`). A branch that
is not taken cannot make it fail.

The work of a transaction is limited (`kvraft.machine.work`), because every node does it while other writes
wait, and again during recovery.
"""

from __future__ import annotations

from collections.abc import Generator

from kvraft.api.copyable import Copyable
from kvraft.api.reasons import Reason
from kvraft.internal.v1 import command_pb2
from kvraft.machine import kv
from kvraft.machine.compares import COMPARED_KEYS_MAX, TooManyKeysError, holds, holds_in_range
from kvraft.machine.errors import UnknownCommandError
from kvraft.machine.records import KvRecord
from kvraft.machine.results import (
    DeleteRangeResult,
    DeleteResult,
    Failed,
    GetResult,
    PutResult,
    RangeResult,
    TxnOperationResult,
    TxnResult,
)
from kvraft.machine.space import KvSpace
from kvraft.machine.undo import undo
from kvraft.machine.work import COMMAND_WORK_MAX, TooMuchWorkError, of_row

DELETED_KEYS_MAX = 10_000
"""Keys that the ranges of one transaction delete, as many as one DeleteRange."""
ANSWER_BYTES_MAX = 3 << 20
"""The limit of the records that one transaction returns, so that they fit a response and a client's stored
responses."""
RECORD_BYTES = 64
"""The overhead counted for each record, an upper bound of its encoding in a response."""
UNPAUSED_RANGES_MAX = 4
"""A transaction with more ranges may pause. Pausing needs a read snapshot, which the others are spared."""


def is_long(command: command_pb2.TxnCommand) -> bool:
    """Returns whether a transaction may have to pause. Even a range of deleted keys costs time."""
    return _count_ranges(command) > UNPAUSED_RANGES_MAX


def _count_ranges(command: command_pb2.TxnCommand) -> int:
    """Counts the ranges of both branches and of nested transactions, because the outcome is not known yet."""
    count = sum([each.is_range for each in command.compares[:]])
    for operation in command.success[:] + command.failure[:]:
        kind = operation.WhichOneof("operation")
        count += _count_ranges(operation.txn) if kind == "txn" else kind in ("range", "delete_range")
    return count


def steps(
    space: KvSpace, command: command_pb2.TxnCommand, removed_max: int
) -> Generator[int, None, TxnResult | Failed]:
    """Runs a transaction in steps, each of which yields its work. It may remove `removed_max` bytes. If it
    fails, nothing has changed."""
    try:
        return (yield from _Transaction(space, removed_max).run(command))
    except _RefusedError as refused:
        failed = refused.failed
    except TooManyKeysError:
        failed = Failed(Reason.RANGE_TOO_LARGE, COMPARED_KEYS_MAX)
    except TooMuchWorkError:
        failed = Failed(Reason.RANGE_TOO_LARGE, COMMAND_WORK_MAX)
    undo(space)
    return failed


class _RefusedError(Copyable):
    """Aborts a transaction from any depth of nesting. It never leaves this module."""

    def __init__(self, failed: Failed) -> None:
        super().__init__(failed)
        self.failed = failed


class _Transaction:
    """A running transaction. Nested ones share its limits on deletions and response size."""

    __slots__ = ("_answer_bytes_left", "_deletions_left", "_removed_max", "_space")

    def __init__(self, space: KvSpace, removed_max: int) -> None:
        self._space, self._removed_max = space, removed_max
        self._deletions_left = DELETED_KEYS_MAX
        self._answer_bytes_left = ANSWER_BYTES_MAX

    def run(self, command: command_pb2.TxnCommand) -> Generator[int, None, TxnResult]:
        """Evaluates the comparisons and runs the chosen branch. Yields the work of each step."""
        space, succeeded = self._space, True
        results: list[TxnOperationResult] = []
        for compare in command.compares[:]:
            if compare.is_range:
                succeeded = yield from holds_in_range(space, compare)
            else:
                before = space.work
                succeeded = holds(space, compare)
                yield space.work - before
            if not succeeded:
                break
        for operation in (command.success if succeeded else command.failure)[:]:
            before = space.work
            kind = operation.WhichOneof("operation")
            if kind == "txn":
                results.append((yield from self.run(operation.txn)))
            elif kind == "delete_range":
                results.append((yield from self._delete_range(operation.delete_range)))
                yield 1
            elif kind == "range":
                results.append((yield from self._range(operation.range)))
            else:
                results.append(self._execute(kind, operation))
                if space.removed_bytes > self._removed_max:
                    raise _too_large(self._removed_max)
                yield space.work - before
        return TxnResult(succeeded, tuple(results))

    def _execute(self, kind: str | None, operation: command_pb2.TxnCommand.Operation) -> TxnOperationResult:
        match kind:
            case "put":
                return self._put(operation.put)
            case "delete":
                return self._delete(operation.delete)
            case "get":
                return self._get(operation.get.key)
            case _:
                raise UnknownCommandError(f"unknown transaction operation kind {kind}")

    def _put(self, command: command_pb2.PutCommand) -> PutResult:
        self._space.spend(1)
        result = kv.put(self._space, command)
        if isinstance(result, Failed):
            raise _RefusedError(result)
        self._charge_response(command.key, result.previous)
        return result

    def _delete(self, command: command_pb2.DeleteCommand) -> DeleteResult:
        self._space.spend(1)
        result = kv.delete(self._space, command)
        self._charge_response(command.key, result.previous)
        return result

    def _delete_range(
        self, command: command_pb2.DeleteRangeCommand
    ) -> Generator[int, None, DeleteRangeResult]:
        result = yield from kv.delete_range(self._space, command, self._removed_max)
        self._deletions_left -= result.deleted
        if self._deletions_left < 0:
            raise _too_large(DELETED_KEYS_MAX)
        # The work limit has cut the deletion short, and a transaction must not succeed in part.
        if result.more and result.deleted < command.limit:
            raise TooMuchWorkError
        return result

    def _get(self, key: bytes) -> GetResult:
        record = kv.get(self._space.state, key, self._space.clock_ms)
        self._space.spend(of_row(None if record is None else record.value))
        self._charge_response(key, record)
        return GetResult(record)

    def _range(self, command: command_pb2.TxnCommand.Range) -> Generator[int, None, RangeResult]:
        found: list[tuple[bytes, KvRecord]] = []
        space, count = self._space, 0
        returned_max, keys_only = 0 if command.count_only else command.limit, command.keys_only
        # One key beyond the limit shows whether more remain.
        bounds = command.start, command.end, command.limit + 1
        for rows, skipped_work in kv.scan_in_steps(space, *bounds, reverse=command.reverse):
            before = space.work
            if skipped_work:
                space.spend(skipped_work)
            for key, record in rows:
                count += 1
                space.spend(of_row(record.value))
                if count <= returned_max:
                    returned = record._replace(value=b"") if keys_only else record
                    self._charge_response(key, returned)
                    found.append((key, returned))
            yield space.work - before
        return RangeResult(tuple(found), count)

    def _charge_response(self, key: bytes, record: KvRecord | None) -> None:
        """Charges a returned record as it is read, so that memory never exceeds the response limit."""
        if record is not None:
            self._answer_bytes_left -= len(key) + len(record.value) + RECORD_BYTES
            if self._answer_bytes_left < 0:
                raise _too_large(ANSWER_BYTES_MAX)


def _too_large(limit: int) -> _RefusedError:
    return _RefusedError(Failed(Reason.RANGE_TOO_LARGE, limit))

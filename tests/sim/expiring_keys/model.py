"""The log applied to a dictionary: a second, much simpler state machine for keys with deadlines.

The clock is the highest timestamp of any entry so far. A key is missing from its deadline on. Its deletion is
one change for watches, by the next expiry entry, or earlier by a put or a deletion of its range.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import Counter
from collections.abc import Iterable, Mapping
from typing import NamedTuple

from kvraft.api.reasons import Reason
from kvraft.internal.v1.command_pb2 import (
    BatchWriteCommand,
    Command,
    CommandBatch,
    CompareAndSetCommand,
    DeleteRangeCommand,
    IncrementCommand,
    PutCommand,
    TouchCommand,
    TxnCommand,
)
from kvraft.machine import kv, results
from kvraft.machine.records import KvRecord
from kvraft.machine.results import Answer, Failed, Result, TxnOperationResult
from kvraft.raft.types import Entry, EntryKind, Index
from kvraft.storage.interfaces import StateReader
from tests.sim.checkers.ledger import operation_number
from tests.sim.expiring_keys.readers import Read
from tests.sim.history import Change, Outcome, Violation
from tests.sim.leases.story import Ask

_ADVANCE_TIME = Command(txn={}).SerializeToString()


class _RefusedError(Exception):
    """Ends a command without any change."""


class _Moment(NamedTuple):
    """What a read may see between two commands."""

    revision: int
    live: dict[bytes, KvRecord]


class Model:
    """The state after a log, and everything that clients should have seen on the way."""

    def __init__(self, journal: Mapping[Index, Entry]) -> None:
        self.clock_ms = self.revision = 0
        self.rows: dict[bytes, KvRecord] = {}
        """Including the expired keys that have not been deleted yet."""
        self.changes: dict[int, list[Change]] = {}
        """By revision."""
        self.events = Counter[str]()
        self._changed: list[Change] = []
        """By the current command."""
        self._moments = [_Moment(0, {})]
        self._answers: dict[int, tuple[Answer, int]] = {}
        """The response to each write by its number, and the position of the first moment after it."""
        for index in range(1, len(journal) + 1):
            if (entry := journal[Index(index)]).kind is EntryKind.COMMAND:
                self._apply_batch(CommandBatch.FromString(entry.data), entry.term)

    def _apply_batch(self, batch: CommandBatch, term: int) -> None:
        self.clock_ms = max(self.clock_ms, batch.time_ms)
        self._moments.append(_Moment(self.revision, self._live()))
        for data in (data for group in batch.groups for data in group.commands if data != _ADVANCE_TIME):
            command = Command.FromString(data)
            if command.HasField("expire"):
                if command.expire.term == term and command.expire.user_data:
                    self._sweep()
            elif (number := operation_number(data)) not in self._answers:
                self._answers[number] = self._execute(command), len(self._moments)
            elif command.client_id or command.idempotency_key:
                self.events[f"{command.WhichOneof('command')} deduplicated"] += 1
            else:
                raise Violation(f"applied twice: #{number}, {command}")
            self._moments.append(_Moment(self.revision, self._live()))

    def _live(self) -> dict[bytes, KvRecord]:
        rows = sorted(self.rows.items())
        return {key: record for key, record in rows if not 0 < record.expire_ms <= self.clock_ms}

    def _sweep(self) -> None:
        for key in sorted(self.rows.keys() - self._live(), key=lambda key: (self.rows[key].expire_ms, key)):
            self._remove(key)
            self.events["key expired"] += 1
        self._commit(is_changed=False)

    def _execute(self, command: Command) -> Answer:
        before = dict(self.rows)
        try:
            result = self._result(command)
        except _RefusedError as refusal:
            self.rows, self._changed, result = before, [], Failed(*refusal.args)
        is_touch = isinstance(result, results.TouchResult) and result.record is not None
        self._commit(is_changed=is_touch or command.HasField("register_client"))
        return Answer(self.revision, result)

    def _commit(self, *, is_changed: bool) -> None:
        """Advances the revision if a key has changed, or something else `is_changed`."""
        self.revision += is_changed or bool(self._changed)
        if self._changed:
            self.changes[self.revision], self._changed = self._changed, []

    def _result(self, command: Command) -> Result:
        match command.WhichOneof("command"):
            case "put":
                previous = self._put(command.put)
                return results.PutResult(previous if command.put.return_previous else None)
            case "touch":
                return self._touch(command.touch)
            case "increment":
                return self._increment(command.increment)
            case "compare_and_set":
                return self._compare_and_set(command.compare_and_set)
            case "batch_write":
                return self._batch_write(command.batch_write)
            case "txn":
                return self._txn(command.txn)
            case "delete":
                previous = self._remove(command.delete.key) if command.delete.key in self._live() else None
                return results.DeleteResult(previous is not None, previous)
            case "delete_range":
                return self._delete_range(command.delete_range)
            case "register_client":
                return results.RegisterClientResult(self.revision + 1)
            case kind:
                raise AssertionError(f"writers do not send {kind}")

    def _deadline(self, ttl_ms: int) -> int:
        return self.clock_ms + ttl_ms if ttl_ms else 0

    def _remove(self, key: bytes) -> KvRecord:
        self._changed.append(Change(key, None, self.rows[key]))
        return self.rows.pop(key)

    def _store(self, key: bytes, value: bytes, expire_ms: int) -> None:
        previous, revision = self._live().get(key), self.revision + 1
        if previous is None and key in self.rows:
            self._remove(key)
            self.events["expired key replaced"] += 1
        created, version = (previous.create_revision, previous.version + 1) if previous else (revision, 1)
        self.rows[key] = KvRecord(value, created, revision, version, 0, expire_ms)
        self._changed.append(Change(key, self.rows[key], previous))

    def _put(self, put: PutCommand | CompareAndSetCommand) -> KvRecord | None:
        """Returns the key's previous record."""
        previous = self._live().get(put.key)
        if put.keep_expiry and previous is None:
            raise _RefusedError(Reason.KEY_NOT_FOUND)
        self._store(put.key, put.value, previous.expire_ms if put.keep_expiry else self._deadline(put.ttl_ms))
        return previous

    def _touch(self, touch: TouchCommand) -> results.TouchResult:
        if (record := self._live().get(touch.key)) is not None:
            record = self.rows[touch.key] = record._replace(expire_ms=self._deadline(touch.ttl_ms))
            self.events["key touched"] += 1
        return results.TouchResult(record)

    def _increment(self, increment: IncrementCommand) -> results.IncrementResult:
        record = self._live().get(increment.key)
        try:
            total = increment.delta + (int(record.value) if record else 0)
        except ValueError:
            raise _RefusedError(Reason.NOT_A_COUNTER) from None
        if total >= 1 << 63:
            raise _RefusedError(Reason.COUNTER_OVERFLOW)
        expire_ms = record.expire_ms if record else self._deadline(increment.ttl_ms)
        self._store(increment.key, b"%d" % total, expire_ms)
        return results.IncrementResult(total, expire_ms)

    def _compare_and_set(self, swap: CompareAndSetCommand) -> results.CompareAndSetResult:
        current = self._live().get(swap.key)
        if (current.mod_revision if current else 0) != swap.expected_revision:
            return results.CompareAndSetResult(False, current)
        self._put(swap)
        return results.CompareAndSetResult(True, None)

    def _batch_write(self, batch: BatchWriteCommand) -> results.BatchWriteResult:
        puts = (
            PutCommand(key=key, value=value, ttl_ms=ttl_ms, keep_expiry=at in batch.keep_expiry)
            for at, (key, value, ttl_ms) in enumerate(
                zip(batch.keys, batch.values, batch.ttls_ms, strict=True)
            )
        )
        return results.BatchWriteResult(tuple(self._put(put) is not None for put in puts))

    def _txn(self, txn: TxnCommand) -> results.TxnResult:
        exists = txn.compares[0].start in self._live()
        return results.TxnResult(exists, tuple(map(self._operation, txn.success if exists else txn.failure)))

    def _operation(self, operation: TxnCommand.Operation) -> TxnOperationResult:
        if operation.HasField("put"):
            self._put(operation.put)
            return results.PutResult(None)
        if operation.HasField("get"):
            return results.GetResult(self._live().get(operation.get.key))
        wanted = operation.range
        found = [row for row in self._live().items() if wanted.start <= row[0] < wanted.end]
        return results.RangeResult(tuple(found[: wanted.limit]), min(len(found), wanted.limit + 1))

    def _delete_range(self, wanted: DeleteRangeCommand) -> results.DeleteRangeResult:
        live, deleted = self._live(), 0
        for key in sorted(key for key in self.rows if wanted.start <= key < wanted.end):
            if key in live and deleted == wanted.limit:
                return results.DeleteRangeResult(deleted, True)
            self._remove(key)
            deleted += key in live
        return results.DeleteRangeResult(deleted, False)

    # --- checks -------------------------------------------------------------------------------

    def check_answers(self, asks: Iterable[Ask]) -> None:
        """Raises Violation for the first response that the log contradicts."""
        for ask in asks:
            expected, _ = self._answers.get(ask.number, (None, 0))
            if ask.outcome is Outcome.NOT_APPLIED and expected is not None:
                raise Violation(f"reported as not applied, but in the log: {ask}")
            if ask.outcome is Outcome.DONE and ask.answer != expected:
                raise Violation(f"expected {expected}: {ask}")

    def check_reads(self, reads: Iterable[Read], asks: Iterable[Ask]) -> None:
        """Raises Violation unless each read has seen the live keys of one moment, which is not before that of
        any read or write that had ended when it began."""
        writes = [each for each in asks if each.outcome is Outcome.DONE]
        ends_us, reached = [0], [0]
        for call in sorted((*reads, *writes), key=lambda each: each.ended_us):
            if isinstance(call, Read):
                position = self._first_match(call, reached[bisect_left(ends_us, call.begun_us) - 1])
            else:
                _, position = self._answers[call.number]
            ends_us.append(call.ended_us)
            reached.append(max(reached[-1], position))

    def _first_match(self, read: Read, earliest: int) -> int:
        for position in range(earliest, len(self._moments)):
            revision, live = self._moments[position]
            if revision == read.revision and read.rows == {
                key: record for key, record in live.items() if read.start <= key < read.end
            }:
                return position
        raise Violation(f"{read} matches no moment from {self._moments[earliest]} on")

    def check_state(self, node: str, state: StateReader) -> None:
        if (rows := dict(kv.scan(state, b"", b""))) != self.rows:
            raise Violation(f"{node} holds {rows}, the log says {self.rows}")


def check_timers(node: str, state: StateReader) -> None:
    """Raises Violation unless each key with a deadline has exactly one timer, and no other timer exists."""
    expected = {
        b"\x0e" + ((1 << 63) + record.expire_ms).to_bytes(8) + b"K\x01" + key
        for key, record in kv.scan(state, b"", b"")
        if record.expire_ms
    }
    if (found := {timer for timer, _ in state.scan(b"\x0e", b"\x0f")}) != expected:
        raise Violation(f"{node} has the stale timers {found - expected}, and lacks {expected - found}")

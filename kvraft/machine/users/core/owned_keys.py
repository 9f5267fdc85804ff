"""Keys with an owner: a key-value space for each user ID, in that ID's shard.

    04 <S> 0b <owner> 00 <key>      a row in the format of `kvraft.machine.records`

The user need not exist. These keys have timers, but no leases, and their changes are in no watch history.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, TypeVar

from kvraft.internal.v1.command_pb2 import Command
from kvraft.machine import records
from kvraft.machine.keys import HAD_OWNED_KEYS, KEY_TIMER, KV, TIMERS, prefix_end, timer_key
from kvraft.machine.plain import Scanned
from kvraft.machine.records import KvRecord
from kvraft.machine.users.core import erasing, exports, keys, placement, row_kinds, timers
from kvraft.machine.users.core.invariants import Report
from kvraft.machine.users.core.rows import find_user, users_after
from kvraft.machine.users.core.space import UserSpace
from kvraft.storage.interfaces import StateReader, StateTransaction
from kvraft.v1 import kv_pb2

COMMANDS = frozenset(
    {"put", "delete", "delete_range", "compare_and_set", "batch_write", "txn", "touch", "increment"}
)
"""The kinds of commands that can have an owner."""
_KIND = bytes((keys.RowKind.KEYS,))

RowT = TypeVar("RowT")


class OwnerRows:
    """A state or a read snapshot in which one owner's keys take the place of the key-value space, so that the
    code for keys needs to know of no owner. It has only those keys and their timers."""

    __slots__ = ("_prefix", "_state", "owner_id")

    def __init__(self, state: Any, owner_id: str) -> None:
        self.owner_id = owner_id
        self._state = state
        self._prefix = keys.keys_prefix(owner_id)

    def stored_key(self, row_key: bytes) -> bytes:
        """Returns the actual key of a row of the key-value space, or of its timer."""
        if row_key.startswith(KV):
            return self._prefix + row_key[len(KV) :]
        due_ms, kind, of_row = timers.parts(row_key)
        assert (row_key[:1], kind, of_row[:1]) == (TIMERS, KEY_TIMER, KV), "an owner has no other rows"
        return timer_key(due_ms, kind, self.stored_key(of_row))

    def stored_range(self, start: bytes, end: bytes | None) -> tuple[bytes, bytes]:
        """Returns the actual bounds of a `kv_range`."""
        is_bounded = end is not None and end.startswith(KV)
        return self.stored_key(start), self.stored_key(end) if end and is_bounded else prefix_end(
            self._prefix
        )

    def get(self, key: bytes) -> bytes | None:
        """Returns a key's row or timer. Any other row, such as a lease, is missing."""
        return self._state.get(self.stored_key(key)) if key.startswith((KV, TIMERS)) else None

    def put(self, key: bytes, value: bytes, previous: bytes | None) -> None:
        self._state.put(self.stored_key(key), value, previous)

    def delete(self, key: bytes, previous: bytes) -> None:
        self._state.delete(self.stored_key(key), previous)

    def scan(
        self, start: bytes, end: bytes | None, *, reverse: bool = False
    ) -> Iterator[tuple[bytes, bytes]]:
        return self._renamed(self._state.scan(*self.stored_range(start, end), reverse=reverse))

    def scan_with_tombstones(
        self, start: bytes, end: bytes | None, *, reverse: bool = False
    ) -> Iterator[tuple[bytes, bytes | None]]:
        return self._renamed(
            self._state.scan_with_tombstones(*self.stored_range(start, end), reverse=reverse)
        )

    def _renamed(self, rows: Iterator[tuple[bytes, RowT]]) -> Iterator[tuple[bytes, RowT]]:
        key_at = len(self._prefix)
        return ((KV + row_key[key_at:], row) for row_key, row in rows)


def rows_of(owner_id: str) -> tuple[bytes, bytes]:
    """Returns the range of an owner's keys."""
    prefix = keys.keys_prefix(owner_id)
    return prefix, prefix_end(prefix)


def exist(state: StateReader, owner_id: str) -> bool:
    """Returns whether an owner has keys, even expired ones."""
    return next(state.scan(*rows_of(owner_id)), None) is not None


def open_rows(state: StateTransaction, owner_id: str) -> OwnerRows:
    """Returns an owner's keys for a command."""
    _note_use(state)
    return OwnerRows(state, owner_id)


def were_used(state: StateReader) -> bool:
    """Returns whether any ID may have had keys in this cell. Expired keys leave no row, but their values stay
    in the files and in stored responses."""
    return state.get(HAD_OWNED_KEYS) is not None


def _note_use(state: StateTransaction) -> None:
    if not were_used(state):
        state.put(HAD_OWNED_KEYS, b"", None)


def _note_move(space: UserSpace, *_: object) -> None:
    _note_use(space.state)


def are_hidden(state: StateReader, owner_id: str) -> bool:
    """Returns whether an owner is being erased."""
    return erasing.hides(state, keys.keys_prefix(owner_id))


def are_named(command: Command, scanned: Scanned) -> bool:
    """Returns whether a command, or one in its list, is for the keys of an owner. A plain one is not."""
    if not scanned.is_list:
        return command.HasField("of_owner")
    if None not in scanned.commands:
        return False
    return any(each.HasField("of_owner") for each in command.list.commands[:])


def predate(state: StateReader, owner_id: str, erase_revision: int) -> bool:
    """Returns whether an owner has keys from before an erasure, which a restore has therefore undone. An
    erasure deletes all keys, so the first one stands for the others."""
    first = next(state.scan(*rows_of(owner_id)), None)
    return first is not None and KvRecord.decode(first[1]).create_revision < erase_revision


def owners(state: StateReader, shards: range = placement.ALL_SHARDS) -> Iterator[str]:
    """Yields the owners of keys. The state may change meanwhile."""
    for shard in shards:
        for prefix in placement.owners(state, shard):
            if keys.kind_of_row(prefix) is keys.RowKind.KEYS:
                yield keys.owner_of_row(prefix)


def users_and_owners(state: StateReader) -> Iterator[str]:
    """Yields the IDs that an erasure can concern: the users, and then the other owners of keys."""
    yield from users_after(state, "")
    yield from (each for each in owners(state) if find_user(state, each) is None)


def scan_all(
    state: StateReader, rows: tuple[bytes, bytes], start: bytes, end: bytes
) -> Iterator[tuple[bytes, bytes | None]]:
    """Yields the rows of the keys in [start, end) of every owner, within a range of `keys.OWNED`. After each
    seek it yields the position that it has reached, with None, so that the caller can bound its work."""
    position, rows_end = rows
    while position < rows_end and (found := next(state.scan(position, rows_end), None)) is not None:
        row_key = found[0]
        if keys.kind_of_row(row_key) is keys.RowKind.KEYS:
            prefix = keys.owner_prefix(row_key)
            position = prefix_end(prefix)
            first, after = max(row_key, prefix + start), prefix + end if end else position
            if first < after:
                yield from state.scan(first, after)
        else:
            of_slot = row_key[:3] + _KIND
            position = of_slot if row_key < of_slot else keys.next_slot(row_key)
        yield position, None


def key_of_row(row_key: bytes) -> bytes:
    """Returns the client's key in a row key."""
    return row_key[len(keys.owner_prefix(row_key)) :]


def _export(subject: exports.Subject) -> exports.Items:
    start, end = rows_of(subject.user_id)
    # Each key has its own scan, because the export pauses between lines.
    while (found := next(subject.state.scan(start, end), None)) is not None:
        row_key, row = found
        start = row_key + b"\0"
        if not records.has_expired(row, subject.clock_ms):
            record = KvRecord.decode(row)
            kv = kv_pb2.KeyValue(key=key_of_row(row_key), value=record.value)
            if record.expire_ms:
                kv.expire_time.FromMilliseconds(record.expire_ms)
            yield "key", kv


def _check(_report: Report, _row_key: bytes, row: bytes) -> None:
    """Raises one of `UNREADABLE` if a row has no header."""
    KvRecord.decode(row)


row_kinds.Kind(
    keys.RowKind.KEYS, b"", "keys", [row_kinds.KEY_EXPIRY], on_move=_note_move, check=_check, export=_export
).declare()

"""Hides the users whose erasure is in progress, so that commands and reads find none of their remaining rows.

    04 <S> 01 <user> 00 80      the `Progress` of the erasure
    1c 0b <key of the user>     its index entry, which hides the user's rows and keys
    1c 0c <erasure ID>          when an erasure of several commands ended; zeros until then

Only the erasure itself, moves, backups and the digest see these rows.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator
from typing import Any, NamedTuple

from kvraft.machine.keys import prefix_end
from kvraft.machine.users.core import keys, placement
from kvraft.machine.users.core.rewrites import Stamp
from kvraft.machine.users.core.row_kinds import USER, Kind
from kvraft.machine.users.core.space import UserSpace
from kvraft.storage import row_access
from kvraft.storage.interfaces import StateReader

TAG = b"\x80"
_ENDED = b"\x1c\x0c"
_PROGRESS, _STAMP = struct.Struct(">QQB"), struct.Struct(">QQ")
_USER_KIND, _HIDDEN_KINDS = bytes((USER,)), (USER, keys.RowKind.KEYS)
_NO_USER = b"\xff"
"""No key begins with it."""


class Progress(NamedTuple):
    """How far an erasure has come."""

    erasure_id: int
    create_ms: int
    """`UserRow.create_ms`, which the report to the other cells needs."""
    rank: int = 0
    start: bytes = b""
    """The pass (`row_kinds.Pass`), and the key at which it continues."""


def hide(space: UserSpace, user_id: str, progress: Progress) -> None:
    """Hides a user at the end of a command that has not completed their erasure."""
    user = keys.user_key(user_id)
    space.put(user + TAG, _PROGRESS.pack(*progress[:3]) + progress.start, None)
    space.put(keys.erasing_key(user), keys.NO_ROW, None)
    if progress.erasure_id == space.revision:
        space.write(_ENDED + progress.erasure_id.to_bytes(8), bytes(_STAMP.size))
    space.touched.erasing = True


def reveal(space: UserSpace, user_id: str) -> Progress:
    """Reverses `hide`, for a command that continues the erasure."""
    user = keys.user_key(user_id)
    space.delete(keys.erasing_key(user), keys.NO_ROW)
    row = space.get(user + TAG)
    assert row is not None, f"the erasure of {user.hex()} has no progress"
    space.delete(user + TAG, row)
    space.touched.erasing = True
    erasure_id, create_ms, rank = _PROGRESS.unpack_from(row)
    return Progress(erasure_id, create_ms, rank, row[_PROGRESS.size :])


def record_end(space: UserSpace, erasure_id: int) -> None:
    """Records that the current command has completed an erasure. One that a restore has brought from another
    cell has no record here."""
    row_key = _ENDED + erasure_id.to_bytes(8)
    if space.get(row_key) == bytes(_STAMP.size):
        space.write(row_key, _STAMP.pack(space.revision, space.clock_ms))


def end_of(state: StateReader, erasure_id: int) -> Stamp | None:
    """Returns the last command of an erasure: zeros while it is in progress, and None if it took only one, or
    if a restore has left its user in another cell."""
    row = state.get(_ENDED + erasure_id.to_bytes(8))
    return Stamp(*_STAMP.unpack(row)) if row and (any(row) or any(users(state))) else None


def users(state: StateReader) -> Iterator[str]:
    """Yields the users who are being erased, also in shards that the cell does not serve."""
    for index_key, _ in state.scan(keys.ERASING, prefix_end(keys.ERASING)):
        yield keys.owner_of_row(index_key.removeprefix(keys.ERASING))


def next_user(state: StateReader) -> str | None:
    """Returns a user whose erasure this cell must continue, if there is one."""
    return next((each for each in users(state) if placement.is_served(state, each)), None)


def is_in_shards(state: StateReader, shards: range) -> bool:
    """Returns whether a user of these shards is being erased."""
    return any(placement.shard_of(each) in shards for each in users(state))


def _note_move(space: UserSpace, *_: object) -> None:
    """Has the machine notice a hidden user who arrives or leaves after a restore."""
    space.touched.erasing = True


def hides(state: StateReader, row_key: bytes) -> bool:
    """Returns whether a row belongs to a user who is being erased."""
    prefix = _user_of(row_key)
    if prefix is _NO_USER:
        return False
    return state.get(keys.erasing_key(prefix[:3] + _USER_KIND + prefix[4:])) is not None


def _user_of(row_key: bytes) -> bytes:
    """Returns the prefix of the user's rows, or of the user's keys, that a row is among."""
    is_of_user = row_key.startswith(keys.OWNED[0]) and len(row_key) > 4 and row_key[3] in _HIDDEN_KINDS
    return keys.owner_prefix(row_key) if is_of_user else _NO_USER


class Hiding:
    """A state or a read snapshot without the rows of the users who are being erased. It remembers nothing, so
    it stays valid when erasures begin and end."""

    __slots__ = ("whole",)

    def __init__(self, whole: Any) -> None:
        self.whole = whole

    def get(self, key: bytes) -> bytes | None:
        row: bytes | None = self.whole.get(key)
        return None if row is None or hides(self.whole, key) else row

    def get_verified(self, key: bytes) -> bytes | None:
        return None if hides(self.whole, key) else row_access.verified_row(self.whole, key)

    def scan(
        self, start: bytes, end: bytes | None, *, reverse: bool = False
    ) -> Iterator[tuple[bytes, bytes]]:
        """Seeks past each hidden user, so that their size does not matter."""
        rows, user = self.whole.scan(start, end, reverse=reverse), _NO_USER
        while (found := next(rows, None)) is not None:
            if not found[0].startswith(user):
                user = _user_of(found[0])
                if hides(self.whole, user):
                    start, end = (start, user) if reverse else (prefix_end(user), end)
                    is_empty = end is not None and start >= end
                    rows = iter(()) if is_empty else self.whole.scan(start, end, reverse=reverse)
                    continue
            yield found

    @property
    def verifies_pages(self) -> bool:
        return bool(self.whole.verifies_pages)

    @verifies_pages.setter
    def verifies_pages(self, verifies: bool) -> None:
        self.whole.verifies_pages = verifies

    def __getattr__(self, name: str) -> Any:
        """Passes on the writes, and the other methods of a read snapshot."""
        return getattr(self.whole, name)


def whole(state: StateReader) -> StateReader:
    """Returns a state with its hidden rows."""
    found: StateReader = state.whole if isinstance(state, Hiding) else state
    return found


def _index_key(row_key: bytes, _: bytes) -> bytes:
    return keys.erasing_key(keys.owner_prefix(row_key))


Kind(USER, TAG, "accounts", index_key=_index_key, on_move=_note_move).declare()

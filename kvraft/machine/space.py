"""One command's view of the key-value space.

Every write of a key passes through it, which keeps the lease index, the timers and the changes for watches
in step. Watchable rows of other spaces are recorded here too, so one list has a revision's changes in order.
"""

from __future__ import annotations

from kvraft.api.limits import KEY_TTL_MS_MAX
from kvraft.machine import keys, leases
from kvraft.machine.caller import NOBODY, Caller
from kvraft.machine.records import (
    attached_lease,
    deadline,
    encode_next,
    has_deadline,
    has_expired,
    with_deadline,
)
from kvraft.machine.work import COMMAND_WORK_MAX, KEPT_BYTES_MAX, PAGE_BYTES, TooMuchWorkError, of_row
from kvraft.storage.interfaces import NOT_KEPT, Change, StateTransaction


class KvSpace:
    """The key-value space while one command is applied, which gets `revision` if it changes something."""

    __slots__ = ("caller", "changes", "clock_ms", "removed_bytes", "revision", "state", "work")

    def __init__(
        self, state: StateTransaction, revision: int, caller: Caller = NOBODY, clock_ms: int = 0
    ) -> None:
        self.state = state
        self.revision = revision
        self.caller = caller
        self.clock_ms = clock_ms
        """Replicated time. A key is missing from its deadline on, although its timer deletes it later."""
        self.work = 1
        """What the command has cost so far (`kvraft.machine.work`)."""
        self.changes: list[Change] = []
        """The changes for watches, in order and by row key, from all spaces. Rows of the key-value space are
        what `records.KvRecord` decodes."""
        self.removed_bytes = 0
        """The size of the rows that the command has deleted or replaced."""

    def spend(self, work: int) -> None:
        """Counts work of the command. Raises TooMuchWorkError; the command then must be undone."""
        self.work += work
        if self.work > COMMAND_WORK_MAX:
            raise TooMuchWorkError

    def has_lease(self, lease_id: int) -> bool:
        """Returns whether the lease exists and the caller may use it."""
        return leases.get_own(self.state, lease_id, self.caller) is not None

    def deadline_after(self, ttl_ms: int) -> int:
        """Returns the deadline for a TTL. 0 stands for none in both."""
        return self.clock_ms + min(ttl_ms, KEY_TTL_MS_MAX) if ttl_ms else 0

    def get(self, key: bytes) -> bytes | None:
        """Returns the row of a key, unless it has expired."""
        row = self.state.get(keys.KV + key)
        return None if row is None or has_expired(row, self.clock_ms) else row

    def put(self, key: bytes, value: bytes, attach_to: int = 0, expire_ms: int = 0) -> bytes | None:
        """Writes a key and returns its previous row. The lease `attach_to` must exist. An expired row is
        deleted first, so that watches see the expiry."""
        state, row_key = self.state, keys.KV + key
        previous = state.get(row_key)
        if previous is not None and has_expired(previous, self.clock_ms):
            self.delete(key, previous)
            previous = None
        # A small command can replace a large row, which must be read and hashed.
        if previous is not None and len(previous) > PAGE_BYTES:
            self.work += of_row(previous)
        row, attached_to = encode_next(previous, value, self.revision, attach_to, expire_ms)
        state.put(row_key, row, previous)
        if attach_to != attached_to:
            self.reattach(key, attached_to, attach_to)
        if expire_ms or (previous is not None and has_deadline(previous)):
            self.move_timer(row_key, previous, row)
        self.changes.append((row_key, row, None if previous is None else self._kept(previous)))
        return previous

    def delete(self, key: bytes, row: bytes) -> None:
        """Deletes a key, which holds `row`."""
        row_key = keys.KV + key
        self.work += of_row(row)
        self.state.delete(row_key, row)
        self.reattach(key, attached_lease(row), 0)
        self.move_timer(row_key, row, None)
        self.changes.append((row_key, None, self._kept(row)))

    def touch(self, key: bytes, row: bytes, expire_ms: int) -> bytes:
        """Gives a key that holds `row` a new deadline, and returns its new row. Watches see no change, so
        `undo` cannot revert it."""
        row_key, touched = keys.KV + key, with_deadline(row, expire_ms)
        self.work += of_row(row)
        self.state.put(row_key, touched, row)
        self.move_timer(row_key, row, touched)
        return touched

    def _kept(self, previous: bytes) -> bytes:
        """Returns what the watches get of a removed row. A command that `undo` can revert stays below the
        limit."""
        self.removed_bytes += len(previous)
        return previous if self.removed_bytes <= KEPT_BYTES_MAX else NOT_KEPT

    def drop_removed(self) -> None:
        """Frees the removed rows of a complete command."""
        self.changes = [
            (key, row, NOT_KEPT if previous and key.startswith(keys.KV) else previous)
            for key, row, previous in self.changes
        ]

    def record(self, row_key: bytes, row: bytes | None, previous: bytes | None) -> None:
        """Records for watches a change that the caller has made in another space. A command that may be
        rolled back must not use it, because `undo` handles only key-value rows."""
        self.changes.append((row_key, row, previous))

    def reattach(self, key: bytes, before: int, attach_to: int) -> None:
        """Moves a key from one lease (0: none) to another."""
        if before:
            leases.detach(self.state, before, key)
        if attach_to:
            leases.attach(self.state, attach_to, key)

    def move_timer(self, row_key: bytes, before: bytes | None, after: bytes | None) -> None:
        """Replaces the timer of one row of a key with that of the next. The first may have just fired."""
        before_ms = 0 if before is None else deadline(before)
        after_ms = 0 if after is None else deadline(after)
        if before_ms == after_ms:
            return
        self.work += 1
        if before_ms and self.state.get(timer := _timer_key(before_ms, row_key)) is not None:
            self.state.delete(timer, b"")
        if after_ms:
            self.state.put(_timer_key(after_ms, row_key), b"", None)


def _timer_key(expire_ms: int, row_key: bytes) -> bytes:
    return keys.timer_key(keys.BACKGROUND + expire_ms, keys.KEY_TIMER, row_key)

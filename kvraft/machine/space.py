"""One command's view of the key-value space.

Every write of a key passes through it, which keeps the lease index and the changes for watches in step.
Watchable rows of other spaces are recorded here too, so one list has a revision's changes in order.
"""

from __future__ import annotations

from kvraft.machine import keys, leases
from kvraft.machine.caller import NOBODY, Caller
from kvraft.machine.records import attached_lease, encode_next
from kvraft.machine.work import COMMAND_WORK_MAX, KEPT_BYTES_MAX, PAGE_BYTES, TooMuchWorkError, of_row
from kvraft.storage.interfaces import NOT_KEPT, Change, StateTransaction


class KvSpace:
    """The key-value space while one command is applied, which gets `revision` if it changes something."""

    __slots__ = ("caller", "changes", "removed_bytes", "revision", "state", "work")

    def __init__(self, state: StateTransaction, revision: int, caller: Caller = NOBODY) -> None:
        self.state = state
        self.revision = revision
        self.caller = caller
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

    def get(self, key: bytes) -> bytes | None:
        """Returns the row of a key."""
        return self.state.get(keys.KV + key)

    def put(self, key: bytes, value: bytes, attach_to: int = 0) -> bytes | None:
        """Writes a key and returns its previous row. The lease `attach_to` must exist."""
        state, row_key = self.state, keys.KV + key
        previous = state.get(row_key)
        # A small command can replace a large row, which must be read and hashed.
        if previous is not None and len(previous) > PAGE_BYTES:
            self.work += of_row(previous)
        row, attached_to = encode_next(previous, value, self.revision, attach_to)
        state.put(row_key, row, previous)
        if attach_to != attached_to:
            self._reattach(key, attached_to, attach_to)
        self.changes.append((row_key, row, None if previous is None else self._kept(previous)))
        return previous

    def delete(self, key: bytes, row: bytes) -> None:
        """Deletes a key, which holds `row`."""
        row_key = keys.KV + key
        self.work += of_row(row)
        self.state.delete(row_key, row)
        lease_id = attached_lease(row)
        if lease_id:
            leases.detach(self.state, lease_id, key)
        self.changes.append((row_key, None, self._kept(row)))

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

    def _reattach(self, key: bytes, before: int, attach_to: int) -> None:
        """Moves a key from one lease (0: none) to another."""
        if before:
            leases.detach(self.state, before, key)
        if attach_to:
            leases.attach(self.state, attach_to, key)

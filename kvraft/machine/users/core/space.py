"""What one command reads and writes in user data, and what it costs."""

from __future__ import annotations

from enum import IntEnum
from typing import Any

from kvraft.machine import features
from kvraft.machine.space import KvSpace
from kvraft.machine.work import COMMAND_WORK_MAX, PAGE_BYTES
from kvraft.storage import row_access
from kvraft.storage.interfaces import StateReader, StateTransaction

ROW_WORK = 3
"""The cost of writing a row of user data."""


class SessionEnd(IntEnum):
    """Why a session ended. The values are stored in the watch history."""

    CLOSED = 1
    REVOKED = 2
    EXPIRED = 3
    REMOVED = 4
    """Its device was removed."""


NewEntry = tuple[int, int, bytes | None, bool]
"""An outbox entry's source shard and sequence number, its effect unless that shares its message with others,
and whether its channel was empty."""


class Touched:
    """The changes of a log entry about which the node notifies its waiters."""

    __slots__ = (
        "cells",
        "displaced",
        "dropped",
        "erased",
        "erasing",
        "evicted",
        "lost_shards",
        "nearly_full",
        "own_writes",
        "posted",
        "queues",
        "receipts",
        "received",
        "revocations",
        "sessions",
        "visibility",
    )

    def __init__(self) -> None:
        self.queues: dict[tuple[str, str], None] = {}
        """(user, device) of each queue that changed, in order."""
        self.receipts: list[tuple[tuple[str, str], bytes]] = []
        """(user, device) and encoded message of each event that is not queued. One about reactions names a
        user or group, and no device. An empty message is from `journal.notify`."""
        self.own_writes: list[tuple[tuple[str, str], object]] = []
        """(user, device) and key of each write that names a device (`rpc.devices.own_writes`)."""
        self.displaced: list[str] = []
        """Users whose new group message may have displaced older ones."""
        self.sessions: dict[tuple[str, str], SessionEnd | None] = {}
        """(user, device) of each session that began (None) or ended."""
        self.visibility: dict[str, None] = {}
        """Users whose presence may have become visible or hidden to someone."""
        self.erased = 0
        """The revision of the last erasure of a user, or 0."""
        self.erasing = False
        """Whether an erasure of several commands has begun, continued or ended."""
        self.cells = False
        """Whether the tasks of a cell may have new work (`kvraft.node.cells`)."""
        self.revocations = False
        """Whether tokens of end users may have been revoked."""
        self.posted: dict[int, list[NewEntry]] = {}
        """The new entries of the outbox, by destination shard."""
        self.received: dict[tuple[int, int], int] = {}
        """By source and destination shard, the last outbox entry that arrived."""
        self.dropped = self.evicted = 0
        """For metrics: messages that skipped a queue, and history entries that a quota removed."""
        self.nearly_full: list[Any] = []
        """For the alarm: the `Place` of each log whose owner was found close to a history quota."""
        self.lost_shards = False
        """Whether this cell stopped serving some shards."""


class UserSpace:
    """The user data while one command is applied. The command gets `revision` if it changes something. There
    is no rollback: commands check their preconditions before they write."""

    __slots__ = (
        "_bodies",
        "_bytes",
        "_rows",
        "_written",
        "body",
        "clock_ms",
        "foreign",
        "foreign_revision",
        "is_pending",
        "lacks_foreign_rows",
        "level",
        "looked_at",
        "migrated",
        "needs_result",
        "revision",
        "shards",
        "space",
        "state",
        "touched",
        "work_max",
    )

    def __init__(
        self, space: KvSpace, clock_ms: int, touched: Touched, level: int, migrated: bytes | None = None
    ) -> None:
        self.space = space
        """Records the changes that can be watched."""
        self.state: StateTransaction = self.space.state
        # Compiled code calls this without a method lookup.
        self._rows = row_access.of(self.state)
        self.revision = self.space.revision
        self.clock_ms = clock_ms
        self.touched = touched
        self.level = level
        """The feature level at which the command is applied (`kvraft.machine.features`)."""
        self.migrated = migrated
        """The row `keys.MIGRATED`, which sends need."""
        self.shards: bytes | None = None
        """The status of each shard (`machine.shards`); None if the cluster is not sharded."""
        self.foreign: StateReader = self.state
        """Where the rows of other owners are read (`cells.foreign`)."""
        self.foreign_revision = 0
        """The highest revision of the cells that were read for the command, or 0 if none was."""
        self.lacks_foreign_rows = False
        """Whether one of them was unavailable."""
        self.is_pending = False
        """Whether the writes go to a copy in memory (`pending_effects`)."""
        self.needs_result = True
        """False if this node discards the result. A handler may then omit it, but must write the same rows
        and count the same work."""
        self.looked_at = 0
        """Rows that the command read but did not write. Counted only where they may be many."""
        self.work_max = COMMAND_WORK_MAX
        """The `work` at which the command leaves to later ones whatever can continue there."""
        self._written = self._bytes = 0
        self._bodies = 0
        self.body: Any = None
        """The last shared body that `queues.shared_message` has decoded, after its owner and ID."""

    @property
    def changed(self) -> bool:
        """Whether anything was written."""
        return self._written > 0

    @property
    def written(self) -> int:
        """The number of rows written or deleted so far."""
        return self._written

    @property
    def work(self) -> int:
        """The cost so far. A written row counts more, because it is usually decoded first, and so does each
        page of its old and its new value."""
        pages = self._bytes // PAGE_BYTES if self._bytes and self.level >= features.BUDGETS else 0
        return self.looked_at + ROW_WORK * self._written + pages

    @property
    def is_spent(self) -> bool:
        """Whether the command has used its budget. Old entries had none."""
        return self.level >= features.BUDGETS and self.work >= self.work_max

    def charge(self, work: int) -> None:
        """Counts reading that old entries did not count."""
        self._bytes += work * PAGE_BYTES

    def advance_to(self, revision: int) -> None:
        """Gives the command at least this revision. Call it before the revision is used."""
        self.revision = self.space.revision = max(self.revision, revision)

    def note_own_write(self, user_id: str, device_id: str, key: object) -> None:
        """Has the leader check that a device knows of a write in its name (`Touched.own_writes`)."""
        if device_id:
            self.touched.own_writes.append(((user_id, device_id), key))

    def new_body_id(self) -> int:
        """Returns an ID for a new body: the revision, and the body's ordinal within the command."""
        self._bodies += 1
        revision = self.revision  # a Python integer, because the result may exceed 64 bits
        return revision << 16 | self._bodies

    def get(self, row_key: bytes) -> bytes | None:
        return self._rows.get(row_key)

    def put(self, row_key: bytes, row: bytes, previous: bytes | None) -> None:
        """Writes a row whose current value is `previous` (None if it is new)."""
        self._rows.put(row_key, row, previous)
        self._written += 1
        self._bytes += len(row) if previous is None else len(row) + len(previous)

    def delete(self, row_key: bytes, previous: bytes) -> None:
        """Deletes a row whose current value is `previous`."""
        self._rows.delete(row_key, previous)
        self._written += 1
        self._bytes += len(previous)

    def write(self, row_key: bytes, row: bytes | None) -> None:
        """Writes a row whose current value the caller has not read. None deletes it, if it exists."""
        previous = self.get(row_key)
        if row is not None:
            self.put(row_key, row, previous)
        elif previous is not None:
            self.delete(row_key, previous)

"""Runs the invariant checks of all features over a read snapshot, in one pass in key order and in steps.

An owner's rows are contiguous, so its counters are compared where they end. Each shared body needs about 200
bytes of memory until the pass reaches it; those that several users share come last. Storage corruption is not
a finding: it stops the node.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import partial
from itertools import chain, islice, repeat

from kvraft.machine import shards
from kvraft.machine.users import commands  # noqa: F401 - imports the modules that declare rows
from kvraft.machine.users.accounts import account_check
from kvraft.machine.users.auth import audit
from kvraft.machine.users.changes import change_check
from kvraft.machine.users.core import erasing, keys, row_kinds, timers
from kvraft.machine.users.core.invariants import MISPLACED_INDEX, UNREADABLE, UNREADABLE_ROW, Report, read_row
from kvraft.machine.users.groups.group_check import GroupCheck
from kvraft.machine.users.history import history_check, reaction_check
from kvraft.machine.users.history.history_check import HistoryCheck
from kvraft.machine.users.media import media_check, media_rows
from kvraft.machine.users.messages import deduplication
from kvraft.machine.users.push import push_check
from kvraft.machine.users.queues import queue_check
from kvraft.storage.interfaces import StateReader

_OwnerCheck = account_check.UserCheck | GroupCheck | HistoryCheck
_Decode = Callable[[bytes], object]


class StateCheck(Report):
    """The check of one state, which must not change meanwhile."""

    def __init__(self, state: StateReader) -> None:
        state = erasing.whole(state)
        self._erased = dict.fromkeys(erasing.users(state))
        """The users who are being erased, whose rows are not checked."""
        visible = erasing.Hiding(state) if self._erased else state
        has_delays = shards.cell(state) is not None or bool(self._erased)
        super().__init__(shards.served(visible, shards.COMPLETE), has_delays=has_delays)
        self._media = media_check.MediaCheck(self)
        self._changes = change_check.ChangeCheck(self)
        self._rows = self._check(state)
        self.checked_rows = 0
        self.progress = 0.0
        """The approximate fraction done."""

    def step(self, rows_max: int) -> bool:
        """Checks up to `rows_max` more rows. Returns False if none were left."""
        count = sum(1 for _ in islice(self._rows, rows_max))
        self.checked_rows += count
        return count > 0

    def _check(self, unfiltered: StateReader) -> Iterator[None]:
        """Runs all checks, yielding once for each row. Owners come first, because they count the references
        and totals with which the shared rows are compared."""
        yield from self._owned()
        served = shards.served(unfiltered, shards.COMPLETE)
        hidden = (row for user_id in self._erased for row in served.scan(*keys.of_user_range(user_id, b"q")))
        yield from queue_check.check_shared_bodies(self, chain(shards.incomplete_rows(unfiltered), hidden))
        self.progress = 0.95
        for index in keys.SESSION_INDEXES.values():
            yield from account_check.check_lease_slots(self, index)
        yield from self._readable(keys.SENT, deduplication.check_row, "deduplication records")
        yield from queue_check.check_due_index(self)
        yield from self._changes.shared_rows()
        yield from self._timers()
        yield from push_check.check_ready(self)
        yield from self._media.shared_rows()
        yield from self._readable(keys.AUDIT, audit.decode, "audit entries")
        yield from self._readable(keys.DELETIONS, audit.decode, "audit entries")
        self.progress = 1.0

    def _owned(self) -> Iterator[None]:
        """Checks each slot: its users and groups, then the bodies and index rows that refer to them."""
        owner: _OwnerCheck | None = None
        prefix = b"\xff"
        for row_key, row in self.state.scan(*keys.OWNED):
            yield
            kind = keys.kind_of_row(row_key)
            if kind in (keys.RowKind.OUTBOX, keys.RowKind.INBOX, keys.RowKind.PENDING_EFFECT):
                continue
            if kind is keys.RowKind.MEDIA_LINK:
                self._media.link(row_key, row)
            elif kind is keys.RowKind.CHANGES:
                self._changes.row(row_key, row)
            elif kind is keys.RowKind.KEYS:
                self._owned_key(row_key, row)
            elif kind is keys.RowKind.BODY:
                if keys.owner_of_row(row_key) not in self._erased:
                    queue_check.check_body(self, row_key, row)
            elif kind in keys.SESSION_INDEXES:
                account_check.check_lease_session(self, keys.SESSION_INDEXES[kind], row_key)
            else:
                if owner is None or not row_key.startswith(prefix):
                    self._finish(owner)
                    prefix = keys.owner_prefix(row_key)
                    self.progress = 0.9 * keys.slot_of_row(row_key) / keys.SLOTS
                    owner = self._owner_check(kind, prefix)
                rest = row_key[len(prefix) :]
                try:
                    if kind is keys.RowKind.USER and rest.startswith(media_rows.TAG):
                        self._media.row(keys.owner_of_row(prefix), rest[1:], row)
                    else:
                        owner.row(rest, row)
                        # Each entry of a block counts as a row, so that a step stays short.
                        yield from repeat(None, history_check.further_entries(row_key, row))
                    row_kinds.check(self, owner.subject, row_key, row)
                except UNREADABLE as error:
                    self.found(UNREADABLE_ROW, owner.subject, f"row {row_key.hex()}: {error}")
        self._finish(owner)

    def _owned_key(self, row_key: bytes, row: bytes) -> None:
        subject = f"keys of {keys.owner_of_row(row_key)}"
        try:
            row_kinds.check(self, subject, row_key, row)
        except UNREADABLE as error:
            self.found(UNREADABLE_ROW, subject, f"row {row_key.hex()}: {error}")

    def _owner_check(self, kind: keys.RowKind, prefix: bytes) -> _OwnerCheck:
        name = keys.owner_of_row(prefix)
        if kind is keys.RowKind.GROUP_HISTORY:
            return HistoryCheck(self, prefix, f"history of group {name}")
        return account_check.UserCheck(self, name) if kind is keys.RowKind.USER else GroupCheck(self, name)

    def _finish(self, owner: _OwnerCheck | None) -> None:
        if owner is not None:
            self._media.finish_user()
            reaction_check.finish(self)
            owner.finish()

    def _readable(self, rows: tuple[bytes, bytes], decode: _Decode, subject: str) -> Iterator[None]:
        """Reports the rows of a range that cannot be decoded. They have no other invariant."""
        for row_key, row in self.state.scan(*rows):
            yield
            try:
                decode(row)
            except UNREADABLE as error:
                self.found(UNREADABLE_ROW, subject, f"row {row_key.hex()}: {error}")

    def _timers(self) -> Iterator[None]:
        """Checks that each timer's row exists and has that deadline. `row_kinds.check` covers the other
        direction."""
        for timer, _ in self.state.scan(*timers.ALL):
            yield
            due_ms, kind, row_key = timers.parts(timer)
            if erasing.hides(self.state, row_key):
                continue
            row = self.state.get(row_key)
            expected = read_row(partial(row_kinds.index_keys, row_key), row) or ()
            if row is None or (kind in timers.HANDLERS and timer not in expected):
                detail = f"row {row_key.hex()} does not have the deadline {due_ms}"
                self.found(MISPLACED_INDEX, "timers", detail)

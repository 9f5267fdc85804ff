"""Decides whether a connected device needs push notifications.

A device is unreachable while its app is in the background, and once two consecutive checks have found
deliveries in flight and no acknowledgement between them. Only a change is written, and only for a device with
a push token, so a message that is acknowledged promptly costs nothing here.

An acknowledgement that empties the queue deletes the push entry. Those of an app in the background are
therefore held until a worker has handled the entry.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from contextvars import Context

from kvraft.api.errors import RequestError
from kvraft.internal.v1.row_pb2 import PushRow
from kvraft.machine.users.queues import push_feed
from kvraft.node.serving import Serving
from kvraft.rpc.devices import sessions
from kvraft.v1.user_data_pb2 import SetReachabilityCommand

CHECK_S = 4.0
HOLD_CHECKS_MAX = 7
"""After this many checks, held acknowledgements apply even if no worker has handled the push entry."""
_WRITES_PER_CHECK = 4
"""Limits the log entries of a device that changes state rapidly. A further change waits for the next
check."""


class Reachability:
    """The state of one connection that has asked for `push_when_unreachable`."""

    __slots__ = (
        "_device_id",
        "_epoch",
        "_held_checks",
        "_is_background",
        "_is_dirty",
        "_is_stalled",
        "_node",
        "_user_id",
        "_waiting_seq",
        "_writer",
        "_writes",
    )

    def __init__(
        self, node: Serving, user_id: str, device_id: str, epoch: int, *, is_background: bool
    ) -> None:
        self._node, self._user_id, self._device_id, self._epoch = node, user_id, device_id, epoch
        self._is_background = is_background
        row = self._row()
        # An earlier leader may have found it stalled.
        self._is_stalled = not is_background and row is not None and row.is_unreachable
        self._is_dirty = self.is_unreachable
        """Whether the stored state may be wrong."""
        self._waiting_seq: int | None = None
        """The acknowledged sequence number at the last check; None if no deliveries were in flight."""
        self._held_checks = self._writes = 0
        self._writer: asyncio.Task[None] | None = None

    @property
    def is_unreachable(self) -> bool:
        return self._is_background or self._is_stalled

    def set_background(self, is_background: bool) -> None:
        self._is_background, self._is_stalled = is_background, False
        self._store()

    def on_progress(self) -> None:
        """Notes an acknowledgement from an unreachable device."""
        if self._is_stalled:
            self._is_stalled = False
            self._store()

    def holds_acknowledgements(self) -> bool:
        """Returns whether acknowledgements must wait for a push worker, for at most `HOLD_CHECKS_MAX`
        checks."""
        if not self._is_background or self._held_checks >= HOLD_CHECKS_MAX:
            return False
        row = self._row()
        # An entry is pending, or the row does not yet say that the device is unreachable.
        return row is not None and (row.create_ms > 0 or not row.is_unreachable)

    def check(self, delivered_seq: int, acknowledged_seq: int, *, is_holding: bool) -> None:
        """Marks the device as stalled if deliveries were in flight at two checks without an acknowledgement
        in between, and repeats a failed write. Called every `CHECK_S`."""
        self._is_stalled = delivered_seq > acknowledged_seq and (
            self._is_stalled or self._waiting_seq == acknowledged_seq
        )
        self._waiting_seq = acknowledged_seq if delivered_seq > acknowledged_seq else None
        self._held_checks = self._held_checks + 1 if is_holding else 0
        self._writes = 0
        if self._is_dirty or self.is_unreachable:
            self._store()

    def _row(self) -> PushRow | None:
        """Returns the device's push row; None if it has none, or if this cell cannot store its
        reachability."""
        node = self._node
        if not node.cells.serves(self._user_id):
            return None
        return push_feed.find(node.state, self._user_id, self._device_id)

    def _store(self) -> None:
        """Starts a write if the stored state differs. A check repeats one that has failed."""
        row, is_unreachable = self._row(), self.is_unreachable
        differs = row is not None and row.is_unreachable != is_unreachable
        self._is_dirty = differs or is_unreachable or self._writer is not None
        if differs and self._writer is None and self._writes < _WRITES_PER_CHECK:
            self._writes += 1
            self._writer = asyncio.get_running_loop().create_task(self._write(), context=Context())

    async def _write(self) -> None:
        """Writes the reachability, and again if it has changed meanwhile. One write at a time keeps the
        order."""
        command = SetReachabilityCommand(user_id=self._user_id, device_id=self._device_id, epoch=self._epoch)
        command.is_unreachable = self.is_unreachable
        with suppress(RequestError):
            await sessions.set_reachability(self._node, command)
        self._writer = None
        if command.is_unreachable != self.is_unreachable:
            self._store()

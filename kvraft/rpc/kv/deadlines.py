"""Keeps expired keys out of reads, until their timers have deleted them.

A command decides by replicated time whether a key exists, and a linearizable read must agree with it. That
time advances only with log entries, so it may lag behind a deadline that has passed. A read that meets such a
key is *in doubt*: it commits an empty command, which advances the time, and reads again. The node's clocks
only choose when to do so. Other reads promise no order, and use the node's estimate.
"""

from __future__ import annotations

from itertools import islice

from kvraft.api.errors import RequestError, not_applied
from kvraft.api.reasons import Reason
from kvraft.internal.v1.command_pb2 import Command
from kvraft.machine import keys
from kvraft.machine.records import deadline, has_deadline
from kvraft.machine.users.core import timers
from kvraft.node.serving import Serving
from kvraft.rpc.core import token_clock
from kvraft.storage.interfaces import LayeredReader
from kvraft.v1.common_pb2 import CONSISTENCY_AT_LEAST, CONSISTENCY_STALE

_LAG_MS = 100
"""How far a follower's estimate may be behind the leader's time, because it applies each entry later."""
_EXAMINED_TIMERS_MAX = 500
"""Deleted ones count too. The store learns to skip a run of them after `tables.RUN_TOMBSTONES_MIN`."""
_EMPTY_TXN = Command(txn={})


class Deadlines:
    """The time at which one read sees the keys."""

    __slots__ = ("_is_linearizable", "_is_remote", "_node", "clock_ms", "is_in_doubt")

    def __init__(self, node: Serving, consistency: int, clock_ms: int, *, is_remote: bool = False) -> None:
        """`clock_ms` is the replicated time of the state that is read. `is_remote`: it is another cell's."""
        self._node, self._is_remote = node, is_remote
        self._is_linearizable = consistency not in (CONSISTENCY_STALE, CONSISTENCY_AT_LEAST)
        self.clock_ms = clock_ms
        if not self._is_linearizable:
            # A leader soon corrects the estimate. Without one, only the wall clock can.
            self.clock_ms = max(clock_ms, node.time_ms() if node.leader_id else _later_clock_ms(node))
        self.is_in_doubt = False
        """Whether `visible` has returned a row that may have expired."""

    def visible(self, row: bytes | None) -> bytes | None:
        """Returns a key's row, or None if it has expired."""
        if row is None or not has_deadline(row):
            return row
        expire_ms = deadline(row)
        if expire_ms <= self.clock_ms:
            return None
        self.is_in_doubt |= self._is_linearizable and expire_ms <= self._latest_ms()
        return row

    def doubts_range(self, start: bytes, end: bytes) -> bool:
        """Returns whether a read of these rows could be in doubt, without reading them."""
        if not self._is_linearizable:
            return False
        return count_expiring(self._node.stored, start, end, self.clock_ms, self._latest_ms()) != 0

    def _latest_ms(self) -> int:
        """Returns the latest that replicated time can be now."""
        node = self._node
        lag_ms = 0 if node.leads and not self._is_remote else _LAG_MS
        return max(_later_clock_ms(node), self.clock_ms) + lag_ms


def count_expiring(
    state: LayeredReader, start: bytes, end: bytes, after_ms: int, until_ms: int
) -> int | None:
    """Returns how many keys in a range of rows expire in a period, or None if it has too many timers."""
    first, after = (timers.in_background(each + 1) for each in (after_ms, until_ms))
    due = state.scan_with_tombstones(keys.timer_key(first, b"", b""), keys.timer_key(after, b"", b""))
    rows = list(islice(due, _EXAMINED_TIMERS_MAX))
    if len(rows) == _EXAMINED_TIMERS_MAX:
        return None
    found = (timers.parts(timer) for timer, row in rows if row is not None)
    return sum(kind == keys.KEY_TIMER and start <= row_key < end for _, kind, row_key in found)


def _later_clock_ms(node: Serving) -> int:
    """Returns the later of the node's estimate of replicated time and its wall clock. The estimate counts
    from when the node applied the last entry or started, which may be long after that entry's timestamp."""
    return max(node.time_ms(), token_clock.wall_clock_ms())


async def advance_time(node: Serving, owner_id: str) -> int:
    """Brings the replicated time of the cell that stores an owner's keys, or those without one, up to date.
    Returns the least time for the next read: 0, unless full disks stop all writes, and with them replicated
    time. Raises RequestError."""
    command = Command(of_owner={"owner_id": owner_id, "command": _EMPTY_TXN}) if owner_id else _EMPTY_TXN
    try:
        await node.write(command.SerializeToString(), grows_state=False, work=1)
    except RequestError as error:
        if error.reason is Reason.NO_SPACE:
            return _later_clock_ms(node)
        if error.applied == "unknown":  # the caller has asked for no write
            raise not_applied() from None
        raise
    return 0

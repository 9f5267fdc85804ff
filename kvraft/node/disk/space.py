"""Free disk space, and how a node budgets it.

The reserve serves the log, flushes and state copies when the disk is otherwise full, so that deletes,
acknowledgements and anything else that frees space always work. Above it, history and log may each use a
quarter of the space that would be free without them, so they shrink as the data grows and are nearly empty
when growth is rejected. Free pages in the state's file count as space for new rows, but only a rewrite
returns them to the file system.

An operator may also set a quota for the state. LMDB's map acts as another one, which the state only
approaches if the map cannot grow. All three say how full the node is (`Room.fullness`). Growth is accepted
again only when there is clearly more space than when it was rejected, so that the node does not oscillate.
"""

from __future__ import annotations

from dataclasses import dataclass

from kvraft.raft.types import Fullness
from kvraft.storage.interfaces import DiskSpace, StateUsage

QUOTA_LOW, QUOTA_FULL, QUOTA_FREE_AGAIN = 0.80, 0.95, 0.90
"""Fractions of the quota at which to warn, to reject growth, and to accept it again."""

WASTE_BYTES_MAX = 1 << 30
"""A rewrite to reclaim free pages needs at least this many bytes of them."""
WASTE_SHARE = 16
"""On a small disk, it needs only the disk's size divided by this."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Room:
    """One measurement of a node's disk, and the budgets that follow from it."""

    space: DiskSpace
    reserve_bytes: int
    quota_bytes: int = 0
    """The limit on the state's size; 0: none."""
    usage: StateUsage
    log_bytes: int
    borrowed_bytes: int = 0
    """The space that background jobs give back before writes need it (`jobs`)."""
    was_full: bool = False
    """Whether growth is rejected already."""

    def fullness(self, before: Fullness) -> Fullness:
        """Returns the node's fullness. `before` is the previous result, for hysteresis."""
        used = max(self._quota_used, self._map_used)
        if self.space.free_bytes < self.reserve_bytes // 16:
            return Fullness.SPENT
        if self.disk_is_full or used >= QUOTA_FULL:
            return Fullness.FULL
        if before >= Fullness.FULL and (self.disk_stays_full or used >= QUOTA_FREE_AGAIN):
            return Fullness.FULL
        if self._growable_bytes < self.reserve_bytes or used >= QUOTA_LOW:
            return Fullness.LOW
        return Fullness.ROOMY

    @property
    def shortage(self) -> str:
        """The limit that is closest, as the rest of a sentence that begins with the node's name."""
        state = f"has {megabytes(self.usage.rows_bytes)} of state"
        if self._map_used >= max(QUOTA_LOW, self._quota_used):
            return (
                f"{state} in a memory map of {megabytes(self.usage.map_bytes)}, "
                "which could not grow (raise the limit of its address space, `ulimit -v`, and restart it)"
            )
        if self._quota_used >= QUOTA_LOW:
            return f"{state}, with a quota of {megabytes(self.quota_bytes)}"
        return self.disk_shortage

    @property
    def disk_shortage(self) -> str:
        """Like `shortage`, for the disk alone."""
        free, reserved = megabytes(self.space.free_bytes), megabytes(self.reserve_bytes)
        return f"has {free} of free disk, of which {reserved} are reserved"

    @property
    def disk_is_full(self) -> bool:
        """Whether only the reserve is left, or too little space outside the state's file: the log cannot use
        that file's free pages."""
        credit_bytes = 0 if self.was_full else self.borrowed_bytes
        return self._growable_bytes + credit_bytes < 0 or self._free_bytes < self._indispensable_bytes

    @property
    def disk_stays_full(self) -> bool:
        """Whether a full disk still counts as full, because writes would soon fill it again."""
        return self.disk_is_full or self._growable_bytes < self.reserve_bytes // 8

    @property
    def spare_bytes(self) -> int:
        """By how much `usage.rows_bytes` can grow before a space alarm is raised."""
        limits = (self.quota_bytes, self.usage.map_bytes)
        below_limits = (int(each * QUOTA_LOW) - self.usage.rows_bytes for each in limits if each)
        return max(0, min([self._growable_bytes - self.reserve_bytes, *below_limits]))

    def import_bytes(self, usage: StateUsage) -> int:
        """Returns by how much a move may grow the state: up to the level at which a full node resumes.
        `usage` is the current one, because a copy can outgrow the quota between two measurements."""
        used_bytes = usage.rows_bytes + usage.unflushed_bytes
        grown_bytes = max(0, used_bytes - self.usage.rows_bytes - self.usage.unflushed_bytes)
        limits = (self.quota_bytes, usage.map_bytes)
        below_limits = (int(each * QUOTA_FREE_AGAIN) - used_bytes for each in limits if each)
        return max(0, min([self._growable_bytes - grown_bytes - self.reserve_bytes // 8, *below_limits]))

    @property
    def history_bytes_max(self) -> int:
        """The disk budget of the watch history."""
        return self._share(self.usage.history_bytes)

    @property
    def log_retained_bytes(self) -> int:
        """The disk budget of the log that recovery does not need."""
        return self._share(self.log_bytes)

    @property
    def lendable_bytes(self) -> int:
        """The space left for temporary files. It ends before the disk is full, by a margin for the time that
        a job needs to stop. A node that is full already needs no margin, and may need a rewrite to
        recover."""
        margin_bytes = 0 if self.was_full and self.disk_stays_full else self._indispensable_bytes
        return self._free_bytes - self._indispensable_bytes - margin_bytes

    @property
    def storable_bytes(self) -> int:
        """The space left for files that stay, such as backups, with the same margin."""
        return min(self._growable_bytes - self._indispensable_bytes, self.lendable_bytes)

    @property
    def is_wasteful(self) -> bool:
        """Whether a rewrite should reclaim free pages: they are at least half of the state's file, are not
        trivial in size, and exceed the free space above the reserve. With more space, reusing them is
        enough."""
        waste = self.usage.reusable_bytes
        return (
            waste >= self.usage.rows_bytes
            and waste >= min(WASTE_BYTES_MAX, self.space.total_bytes // WASTE_SHARE)
            and waste >= self._headroom_bytes
        )

    @property
    def _quota_used(self) -> float:
        return self.usage.rows_bytes / self.quota_bytes if self.quota_bytes else 0

    @property
    def _map_used(self) -> float:
        return self.usage.rows_bytes / self.usage.map_bytes if self.usage.map_bytes else 0

    @property
    def _indispensable_bytes(self) -> int:
        """The space that log segments and new pages need outside the state's file."""
        return self.reserve_bytes // 4

    @property
    def _growable_bytes(self) -> int:
        """How much the state can grow until only the reserve is left. Unflushed rows count as written."""
        usage = self.usage
        return self.space.free_bytes + usage.reusable_bytes - usage.unflushed_bytes - self.reserve_bytes

    @property
    def _free_bytes(self) -> int:
        """The free space outside the state's file after the next flush, which uses free pages first."""
        usage = self.usage
        return self.space.free_bytes - max(0, usage.unflushed_bytes - usage.reusable_bytes)

    @property
    def _headroom_bytes(self) -> int:
        return max(0, self._free_bytes - self.reserve_bytes)

    def _share(self, taken_bytes: int) -> int:
        """Returns a quarter of the space that would be free without `taken_bytes`. Adding those back keeps a
        budget from shrinking as it is used."""
        return 0 if self.disk_is_full else (self._headroom_bytes + taken_bytes) // 4


def copy_bytes(state_bytes: int) -> int:
    """Returns the space for a copy of a state, with a margin of one eighth."""
    return state_bytes * 9 // 8


def megabytes(size_bytes: int) -> str:
    """Formats a size for a message."""
    return f"{size_bytes / 1_000_000:,.0f} MB"

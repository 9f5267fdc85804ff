"""A place in the wait queue of a lock or an election. The first place is the holder."""

from __future__ import annotations

import asyncio
import math
from collections import deque
from collections.abc import Callable

from kvraft.client.errors import LeaseLost, LeaseNotFound
from kvraft.client.kv.keys import KeyRange
from kvraft.client.kv.keyspace import Kv
from kvraft.client.leases.leases import HeldLease, Leases, loss_of
from kvraft.client.recipes.names import queue_prefix, queue_range
from kvraft.client.recipes.waiting import until_gone
from kvraft.client.results import KeyValue


class Place:
    """Taken once, at the end of the queue, and left once."""

    __slots__ = ("_kv", "_prefix", "_range", "key", "lease", "revision", "value")

    def __init__(self, kv: Kv, leases: Leases, *, kind: str, name: str, value: bytes, ttl_s: float) -> None:
        """Raises ValueError if `name` cannot be one."""
        self._kv = kv
        self._prefix = queue_prefix(kind, name)
        self._range = queue_range(kind, name)
        self.key = b""
        """Exists as long as the place is held."""
        self.lease: HeldLease = leases.hold(ttl_s)
        self.value = value
        self.revision = 0
        """The key's revision, which orders the queue and is the fencing token."""

    async def take(self, wait_s: float | None = None) -> bool:
        """Goes to the end of the queue and waits for its turn. Leaves and returns False if others are still
        ahead after `wait_s`. Raises KvraftError: LeaseLost, or what a call raises when the cluster cannot be
        asked for so long."""
        clock = asyncio.get_running_loop().time
        until_s = math.inf if wait_s is None else clock() + wait_s
        await self.lease.begin()
        try:
            await self._enter()
            while (predecessor := await self._predecessor()) is not None and clock() < until_s:
                await self._until_gone(predecessor, None if wait_s is None else until_s - clock())
        except BaseException:
            await self.leave()
            raise
        if predecessor is not None:
            await self.leave()
        return predecessor is None

    async def leave(self) -> None:
        """Makes way, also if this is cancelled."""
        await self.lease.end()

    async def _enter(self) -> None:
        lease_id = self.lease.lease_id
        self.key = self._prefix + b"%016x" % lease_id
        try:
            taken = await self._kv.compare_and_set(
                self.key, self.value, expected_revision=0, lease_id=lease_id
            )
        except LeaseNotFound as error:
            raise _lost(lease_id) from error
        if not taken.succeeded:
            raise LeaseLost(f"{self.key!r} was written by another client; nothing was acquired")
        self.revision = taken.header.revision

    async def _predecessor(self) -> KeyValue | None:
        """Returns the place right before this one; watching only that, not all of them, wakes one at a
        time."""
        before: KeyValue | None = None
        is_there = False
        async for kv in self._kv.stream_range(self._range, keys_only=True):
            if kv.key == self.key and kv.create_revision == self.revision:
                is_there = True
            elif kv.create_revision < self.revision and (
                before is None or kv.create_revision > before.create_revision
            ):
                before = kv
        if not is_there:
            raise _lost(self.lease.lease_id)
        self.lease.check()
        return before

    async def _until_gone(self, place: KeyValue, timeout_s: float | None) -> None:
        gone = asyncio.create_task(until_gone(self._kv, place.key, place.create_revision))
        lost = asyncio.create_task(self.lease.lost.wait())
        try:
            await asyncio.wait((gone, lost), timeout=timeout_s, return_when=asyncio.FIRST_COMPLETED)
            self.lease.check()
            if gone.done():
                await gone
        finally:
            gone.cancel()
            lost.cancel()
            await asyncio.wait((gone, lost))


class Held:
    """Base class of locks and leaderships. Each use checks the clock for lease expiry."""

    __slots__ = ("_place",)

    def __init__(self, place: Place) -> None:
        self._place = place

    @property
    def fencing_token(self) -> int:
        """A number greater than the token of every earlier holder. Raises LeaseLost if the lease was lost, or
        RuntimeError before acquisition."""
        lease_id = self.lease_id
        if self._place.lease.is_lost:
            raise loss_of(lease_id)
        return self._place.revision

    @property
    def key(self) -> bytes:
        """The key that exists while the lock or leadership is held. Compare it to fence a transaction."""
        return self._place.key

    @property
    def lease_id(self) -> int:
        """ID of the underlying lease. Attached keys are deleted when it is released or lost."""
        return self._place.lease.lease_id

    @property
    def lost(self) -> asyncio.Event:
        """Set when another client may have become the holder. Stop the protected work."""
        return self._place.lease.lost

    @property
    def remaining_s(self) -> float:
        """Seconds until the lease can expire without another renewal; 0 unless it is held. Thread-safe."""
        return self._place.lease.remaining_s

    def when_lost(self, callback: Callable[[], None]) -> None:
        """Registers a callback to run once when `lost` is set, or soon if it is already set. The callback
        runs in the event loop and must not block."""
        self._place.lease.when_lost(callback)

    def check(self) -> None:
        """Raises LeaseLost if the lease was lost or released."""
        self._place.lease.check()

    async def _leave(self, error: BaseException | None) -> None:
        """Gives up the place at the end of the block. Raises LeaseLost if it was lost and no other error is
        propagating."""
        await self._place.leave()
        if error is None and self._place.lease.is_lost:
            raise loss_of(self.lease_id)


async def first_place(kv: Kv, keys: KeyRange, known: deque[KeyValue]) -> KeyValue | None:
    """Returns the place at the head of a queue. `known` keeps the places between calls: no later one can
    overtake them, so the queue is read again only when all are gone."""
    while known:
        place = (await kv.get(known[0].key)).kv
        if place is not None and place.create_revision == known[0].create_revision:
            return place
        known.popleft()
    known.extend(
        sorted([each async for each in kv.stream_range(keys)], key=lambda each: each.create_revision)
    )
    return known[0] if known else None


def _lost(lease_id: int) -> LeaseLost:
    return LeaseLost(f"lease {lease_id} was lost while waiting in the queue; nothing was acquired")

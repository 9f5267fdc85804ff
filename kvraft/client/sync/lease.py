"""`client.lease` for code without an event loop."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable
from typing import Protocol, TypeVar

from kvraft.client.leases.leases import HeldLease, Leases
from kvraft.client.sync.blocking import Block, Blocking, BlockingBlock, LoopThread, blocking


class Losable(Block, Protocol):
    """What rests on a lease that is kept alive while a block runs."""

    @property
    def lost(self) -> asyncio.Event: ...
    @property
    def lease_id(self) -> int: ...
    def when_lost(self, callback: Callable[[], None]) -> None: ...
    def check(self) -> None: ...


HeldT = TypeVar("HeldT", bound=Losable)


class SyncLost(threading.Event):
    """Set when something that was held is lost, or may be; by the clock, as `HeldLease.lost`."""

    def __init__(self, held: Losable) -> None:
        super().__init__()
        self._lost = held.lost
        held.when_lost(self.set)

    def is_set(self) -> bool:
        return super().is_set() or self._lost.is_set()

    def wait(self, timeout: float | None = None) -> bool:
        return self.is_set() or super().wait(timeout) or self.is_set()


class SyncHeld(BlockingBlock[HeldT]):
    """What is held as long as its lease lives, which the thread of the client keeps alive."""

    __slots__ = ("lost",)

    def __init__(self, held: HeldT, thread: LoopThread) -> None:
        super().__init__(held, thread)
        self.lost: threading.Event = SyncLost(held)
        """Set when the lease has ended, or may have: stop."""

    @property
    def lease_id(self) -> int:
        """What `put(..., lease_id=)` takes: keys attached to it are deleted when it ends."""
        return self._service.lease_id

    def when_lost(self, callback: Callable[[], None]) -> None:
        """Calls this, once, when `lost` is set, or soon if it is; in the client's thread, so it must not
        block."""
        self._service.when_lost(callback)

    def check(self) -> None:
        """Raises LeaseLost if the lease is lost, or not held any more."""
        self._service.check()


class SyncHeldLease(SyncHeld[HeldLease]):
    """A lease that is kept alive by the thread of the client while its block runs, as `HeldLease`."""

    __slots__ = ()

    @property
    def ttl_s(self) -> float:
        """How long it lives after each renewal."""
        return self._service.ttl_s

    @property
    def is_lost(self) -> bool:
        """Whether the lease has ended while it was held, or may have. By the clock."""
        return self._service.is_lost

    begin = blocking(HeldLease.begin)
    end = blocking(HeldLease.end)


class SyncLeases(Blocking[Leases]):
    """`client.lease`: the methods of `Leases`, blocking."""

    __slots__ = ()

    grant = blocking(Leases.grant)
    keep_alive = blocking(Leases.keep_alive)
    try_keep_alive = blocking(Leases.try_keep_alive)
    revoke = blocking(Leases.revoke)
    get = blocking(Leases.get)
    list = blocking(Leases.list)

    def hold(self, ttl_s: float = 10.0) -> SyncHeldLease:
        """Returns a lease that is kept alive while a `with` block runs."""
        return SyncHeldLease(self._service.hold(ttl_s), self._thread)

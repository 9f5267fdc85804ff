"""`client.lease` for code without an event loop."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable
from typing import Protocol, TypeVar

from kvraft.client.leases.leases import HeldLease, Leases
from kvraft.client.sync.blocking import Block, Blocking, BlockingBlock, LoopThread, blocking


class Losable(Block, Protocol):
    """A resource whose lease is kept alive while a `with` block runs."""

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
    """A resource backed by a lease that the client's thread renews."""

    __slots__ = ("lost",)

    def __init__(self, held: HeldT, thread: LoopThread) -> None:
        super().__init__(held, thread)
        self.lost: threading.Event = SyncLost(held)
        """Set when the lease may have expired or been revoked."""

    @property
    def lease_id(self) -> int:
        """The lease ID, for `put(..., lease_id=)`. Attached keys are deleted with the lease."""
        return self._service.lease_id

    def when_lost(self, callback: Callable[[], None]) -> None:
        """Registers a callback to run once when `lost` is set, or soon if it is already set. The callback
        runs in the client's thread and must not block."""
        self._service.when_lost(callback)

    def check(self) -> None:
        """Raises LeaseLost if the lease was lost or released."""
        self._service.check()


class SyncHeldLease(SyncHeld[HeldLease]):
    """The blocking version of `HeldLease`. The client's thread renews the lease."""

    __slots__ = ()

    @property
    def ttl_s(self) -> float:
        """Time to live (TTL) after each renewal, in seconds."""
        return self._service.ttl_s

    @property
    def is_lost(self) -> bool:
        """Whether the lease may have been lost while held. Checks the clock, and is thread-safe."""
        return self._service.is_lost

    @property
    def remaining_s(self) -> float:
        """Seconds until the lease can expire without another renewal; 0 unless it is held."""
        return self._service.remaining_s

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

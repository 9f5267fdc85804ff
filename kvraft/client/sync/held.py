"""What a lease keeps alive, for code without an event loop."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable
from typing import Protocol, TypeVar

from kvraft.client.sync.blocking import Block, BlockingBlock, LoopThread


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

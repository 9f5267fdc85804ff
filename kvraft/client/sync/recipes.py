"""Locks, elections and barriers for code without an event loop."""

from __future__ import annotations

from typing import TypeVar

from kvraft.client.recipes import Barrier, Election, Leadership, Lock
from kvraft.client.sync.blocking import Blocking, blocking
from kvraft.client.sync.iterating import blocking_iteration
from kvraft.client.sync.lease import SyncHeld

PlaceT = TypeVar("PlaceT", bound=Lock | Leadership)


class _SyncPlace(SyncHeld[PlaceT]):
    """The base class of locks and leaderships."""

    __slots__ = ()

    @property
    def fencing_token(self) -> int:
        """A number greater than the token of every earlier holder. Raises LeaseLost if the lease was lost, or
        RuntimeError before acquisition."""
        return self._service.fencing_token

    @property
    def key(self) -> bytes:
        """The key that exists while the lock or leadership is held. Compare it to fence a transaction."""
        return self._service.key

    @property
    def remaining_s(self) -> float:
        """Seconds until the lease can expire without another renewal; 0 unless it is held."""
        return self._service.remaining_s


class SyncLock(_SyncPlace[Lock]):
    """The blocking version of `Lock`: `with client.lock("nightly-report") as lock`."""

    __slots__ = ()

    @property
    def name(self) -> str:
        """The name of the lock."""
        return self._service.name


class SyncLeadership(_SyncPlace[Leadership]):
    """The blocking version of `Leadership`."""

    __slots__ = ()

    resign = blocking(Leadership.resign)


class SyncElection(Blocking[Election]):
    """The blocking version of `Election`."""

    __slots__ = ()

    @property
    def name(self) -> str:
        """The name of the election."""
        return self._service.name

    def campaign(self, value: bytes, *, ttl_s: float = 10.0) -> SyncLeadership:
        """Waits until this candidate is elected. See `Election.campaign`."""
        leadership = self._thread.run(lambda: self._service.campaign(value, ttl_s=ttl_s))
        return SyncLeadership(leadership, self._thread)

    leader = blocking(Election.leader)
    observe = blocking_iteration(Election.observe)


class SyncBarrier(Blocking[Barrier]):
    """The blocking version of `Barrier`."""

    __slots__ = ()

    @property
    def name(self) -> str:
        """The name of the barrier."""
        return self._service.name

    hold = blocking(Barrier.hold)
    release = blocking(Barrier.release)
    wait = blocking(Barrier.wait)

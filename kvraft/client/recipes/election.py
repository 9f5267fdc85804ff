"""One leader among many candidates."""

from __future__ import annotations

from collections import deque
from collections.abc import AsyncIterator
from contextlib import aclosing, suppress
from dataclasses import dataclass
from types import TracebackType
from typing import Self

from kvraft.client.arguments import checked
from kvraft.client.errors import Compacted
from kvraft.client.kv.keyspace import Kv
from kvraft.client.leases.leases import Leases
from kvraft.client.recipes.names import queue_range
from kvraft.client.recipes.place import Held, Place, first_place
from kvraft.client.results import KeyValue


@dataclass(frozen=True, slots=True)
class Leader:
    """The current leader of an election."""

    value: bytes
    """The value that the leader passed to `campaign`."""
    fencing_token: int
    """A number greater than the token of every earlier leader of the election."""


class Leadership(Held):
    """Leadership of an election, held until the block exits, `resign` is called or the lease is lost.

    A paused leader can lose its leadership without noticing. Send `fencing_token` with its requests, as with
    a `Lock`.
    """

    async def resign(self) -> None:
        """Passes leadership to the next candidate, even if canceled. Idempotent."""
        await self._place.leave()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        """Raises LeaseLost if the leadership was lost and no other exception is propagating."""
        await self._leave(error)


@checked
class Election:
    """A named leader election.

    Usage:

        async with await client.election("scheduler").campaign(b"host-3") as leadership:
            await schedule(leadership.fencing_token, until=leadership.lost)
    """

    __slots__ = ("_kv", "_leases", "_range", "name")

    def __init__(self, kv: Kv, leases: Leases, name: str) -> None:
        """Raises ValueError if `name` is invalid."""
        self._kv = kv
        self._leases = leases
        self._range = queue_range("election", name)
        self.name = name
        """The name of the election."""

    async def campaign(self, value: bytes, *, ttl_s: float = 10.0) -> Leadership:
        """Waits until this candidate is elected, in FIFO order, and publishes `value` to observers. Raises
        KvraftError, or LeaseLost if the candidate's lease is lost while waiting."""
        place = Place(self._kv, self._leases, kind="election", name=self.name, value=value, ttl_s=ttl_s)
        await place.take()
        return Leadership(place)

    async def leader(self) -> Leader | None:
        """Returns the current leader, or None. Raises KvraftError."""
        return await self._leader(deque())

    async def _leader(self, places: deque[KeyValue]) -> Leader | None:
        first = await first_place(self._kv, self._range, places)
        return None if first is None else Leader(first.value, first.create_revision)

    async def observe(self) -> AsyncIterator[Leader | None]:
        """Yields the current leader (or None), then every change, indefinitely. Raises KvraftError."""
        seen: Leader | None = None
        is_first, places = True, deque[KeyValue]()
        while True:
            # The watch begins before the look: a change in between is looked at twice, and none is missed.
            revision = (await self._kv.count(self._range)).header.revision
            leader = await self._leader(places)
            if is_first or leader != seen:
                is_first, seen = False, leader
                yield leader
            batches = self._kv.watch(self._range, start_revision=revision + 1).batches()
            with suppress(Compacted):
                async with aclosing(batches):
                    async for _ in batches:
                        leader = await self._leader(places)
                        if leader != seen:
                            seen = leader
                            yield leader

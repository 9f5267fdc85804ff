"""A lock that its holder loses when it goes away."""

from __future__ import annotations

import math
from types import TracebackType
from typing import Self

from kvraft.client.arguments import check_number
from kvraft.client.kv.keyspace import Kv
from kvraft.client.leases.leases import Leases
from kvraft.client.recipes.place import Held, Place


class Lock(Held):
    """A named, fair distributed lock. Each `Lock` object can be entered only once.

        async with client.lock("nightly-report", ttl_s=10) as lock:
            await write_report(fencing_token=lock.fencing_token)

    **The lock alone does not guarantee mutual exclusion**: a holder paused for longer than `ttl_s` can resume
    after another client has acquired it. Send `fencing_token` with every request to the protected resource,
    which must reject tokens lower than the highest it has seen.

    Entering waits indefinitely, or raises TimeoutError if the lock is still busy after `wait_s`. It can also
    raise KvraftError. Exiting raises LeaseLost if the lock was lost and no other exception is propagating.
    Cancellation releases the lock immediately, even during exit.
    """

    __slots__ = ("_wait_s", "name")

    def __init__(self, kv: Kv, leases: Leases, name: str, ttl_s: float, wait_s: float | None = None) -> None:
        """Raises ValueError if `name` or `wait_s` is invalid."""
        if wait_s is not None:
            check_number("wait_s", wait_s, 0, math.inf)
        super().__init__(Place(kv, leases, kind="lock", name=name, value=b"", ttl_s=ttl_s))
        self._wait_s = wait_s
        self.name = name
        """The name of the lock."""

    async def __aenter__(self) -> Self:
        if not await self._place.take(self._wait_s):
            raise TimeoutError(f"the lock {self.name!r} is still busy after {self._wait_s:g} s")
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self._leave(error)

"""Caches the address of a cell's leader for all callers. The search is the client library's."""

from __future__ import annotations

import asyncio
import copy
import math
import random
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import NamedTuple

import structlog

from kvraft.api.reasons import Reason
from kvraft.client.errors import KvraftError, Unavailable
from kvraft.client.wire.leader import RECHECK_S, LeaderTracker, is_rejection
from kvraft.client.wire.token import Headers
from kvraft.process.tasks import cancel_and_wait
from kvraft.proxy.pool import Pool, PooledFailover

LEADER_S = 1.0
"""How long the leader's address is cached."""
LEADER_CHECK_S = 3.0
"""How often the leader is looked up while streams depend on it."""
SEARCH_S = 0.5
"""How long a search runs before another starts beside it."""
RELAY_S = 30.0
"""How long a relay is used and reported after its last lookup."""

_log = structlog.get_logger(__name__)


class Target(NamedTuple):
    """The leader, or a follower that relays to it."""

    address: str
    is_relay: bool = False


class LeaderCache:
    """The leader's address. The gateway has no permissions, so a lookup uses the token of a caller."""

    def __init__(self, pool: Pool) -> None:
        self._pool = pool
        self._target = Target("")
        self._found_s = -math.inf
        self._is_forgotten = False
        self._lookup: asyncio.Task[Target | KvraftError] | None = None
        self._watchers: dict[Callable[[Target], None], Callable[[], Headers]] = {}
        self._watching: asyncio.Task[None] | None = None

    @property
    def is_unreachable(self) -> bool:
        """Whether a recent lookup has found a leader that only its followers reach."""
        return self._target.is_relay and asyncio.get_running_loop().time() - self._found_s < RELAY_S

    async def find(self, headers: Headers, timeout_s: float | None = None) -> Target:
        """Raises Unavailable without a leader, or the error for the caller's token."""
        age_s = asyncio.get_running_loop().time() - self._found_s
        if not self._is_forgotten and (age_s < LEADER_S or self.is_unreachable):
            # A lookup waits for an unreachable leader, so it runs in the background.
            if age_s >= RECHECK_S and (self._lookup is None or self._lookup.done()):
                self._lookup = asyncio.create_task(self._look_up(headers))
            return self._target
        earlier = self._lookup
        if self._lookup is None or self._lookup.done():
            self._lookup = asyncio.create_task(self._look_up(headers))
        has_other_token = self._lookup is earlier
        try:
            async with asyncio.timeout(timeout_s):
                found = await asyncio.shield(self._lookup)
                if has_other_token and isinstance(found, KvraftError) and is_rejection(found):
                    found = await self._search(headers)
        except TimeoutError:
            raise Unavailable("no leader was found in time", reason=Reason.NO_LEADER.name) from None
        if isinstance(found, KvraftError):
            raise copy.copy(found)
        return found

    async def _look_up(self, headers: Headers) -> Target | KvraftError:
        """Returns the first result of overlapping searches. A search asks each node once, so one that waits
        for a hung node misses a leader that the others elect meanwhile."""
        searches = []
        try:
            while True:
                searches.append(asyncio.create_task(self._search(headers)))
                done, _ = await asyncio.wait(searches, timeout=SEARCH_S, return_when=asyncio.FIRST_COMPLETED)
                if done:
                    return done.pop().result()
        finally:
            for search in searches:
                search.cancel()

    async def _search(self, headers: Headers) -> Target | KvraftError:
        leader = LeaderTracker(PooledFailover(self._pool, headers), verifies=True)
        try:
            found = await leader.find()
        except KvraftError as error:
            return error
        finally:
            await leader.close()
        if found.is_relay and not self._target.is_relay:
            _log.warning("the leader is unreachable; relaying through a follower", follower=found.address)
        elif self._target.is_relay and not found.is_relay:
            _log.info("the leader is reachable again", leader=found.address)
        self._target, self._is_forgotten = Target(found.address, found.is_relay), False
        self._found_s = asyncio.get_running_loop().time()
        return self._target

    def forget(self, address: str) -> None:
        """Notes that a node has failed or is no longer the leader."""
        if address == self._target.address:
            self._is_forgotten = True

    @contextmanager
    def watched(self, on_found: Callable[[Target], None], headers: Callable[[], Headers]) -> Iterator[None]:
        """Reports the leader to a stream periodically. All streams share one lookup."""
        self._watchers[on_found] = headers
        if self._watching is None or self._watching.done():
            self._watching = asyncio.create_task(self._watch())
        try:
            yield
        finally:
            del self._watchers[on_found]

    async def _watch(self) -> None:
        await asyncio.sleep(LEADER_CHECK_S)
        while self._watchers:
            headers = random.choice(list(self._watchers.values()))  # a refused token must not block the rest
            with suppress(KvraftError):
                found = await self.find(headers())
                for on_found in self._watchers:
                    on_found(found)
            await asyncio.sleep(LEADER_CHECK_S)

    async def close(self) -> None:
        """Cancels the lookups."""
        await cancel_and_wait(self._watching, self._lookup)

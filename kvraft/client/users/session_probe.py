"""Checks that a gateway's sessions are still open, for when its lease cannot be renewed."""

from __future__ import annotations

import asyncio
import random
from collections.abc import Awaitable, Callable

from kvraft.client.errors import KvraftError, NotFound
from kvraft.client.users.session_results import GetSessionResult, Session

SESSIONS_MAX = 10_000
"""The most recent sessions are remembered."""
SAMPLE = 16
"""Read in one probe. Enough that some are outside of cell 0."""


class SessionProbe:
    """The sessions that a gateway has opened and not closed."""

    def __init__(self, get: Callable[[str, str], Awaitable[GetSessionResult]]) -> None:
        """`get` reads a device's session linearizably."""
        self._get = get
        self._epochs: dict[tuple[str, str], int] = {}

    def add(self, session: Session) -> None:
        device = session.user_id, session.device_id
        self._epochs.pop(device, None)
        self._epochs[device] = session.epoch
        if len(self._epochs) > SESSIONS_MAX:
            del self._epochs[next(iter(self._epochs))]

    def discard(self, session: Session) -> None:
        self._forget((session.user_id, session.device_id), session.epoch)

    async def finds_open(self) -> bool:
        """Returns whether any session of a random sample is still open."""
        sample = random.sample(list(self._epochs.items()), min(SAMPLE, len(self._epochs)))
        reads = [asyncio.create_task(self._is_open(*each)) for each in sample]
        try:
            for completed in asyncio.as_completed(reads):
                if await completed:
                    return True
            return False
        finally:
            for read in reads:
                read.cancel()
            await asyncio.gather(*reads, return_exceptions=True)

    async def _is_open(self, device: tuple[str, str], epoch: int) -> bool:
        try:
            if (await self._get(*device)).session.epoch == epoch:
                return True
        except NotFound:
            pass
        except KvraftError:
            return False
        self._forget(device, epoch)
        return False

    def _forget(self, device: tuple[str, str], epoch: int) -> None:
        if self._epochs.get(device) == epoch:
            del self._epochs[device]

"""Completes leased entries with what only the cells of a user's groups know: a lease reads just one cell."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Sequence, Set
from contextlib import suppress
from functools import partial

from kvraft.api.errors import RequestError
from kvraft.machine.users.push import alerts
from kvraft.storage.interfaces import StateReader
from kvraft.v1.push_pb2 import LeasePushEntriesRequest, PushEntry

TIMEOUT_S = 0.5
"""Half of the shortest lease. Entries that are not complete by then stay approximate."""
_ENTRIES_AT_ONCE = 8

_Leased = tuple[PushEntry, LeasePushEntriesRequest]
_Read = Callable[[Callable[[StateReader, Set[int]], list[PushEntry]]], Awaitable[list[PushEntry]]]


async def complete(read_available: _Read, entries: Iterable[_Leased]) -> None:
    """Makes approximate entries exact, as far as the cells respond."""

    async def replace(batch: Sequence[_Leased]) -> None:
        with suppress(RequestError):
            for (entry, _), exact in zip(batch, await read_available(partial(_exact, batch)), strict=False):
                entry.CopyFrom(exact)

    if pending := [each for each in entries if each[0].approximate]:
        batches = (pending[at : at + _ENTRIES_AT_ONCE] for at in range(0, len(pending), _ENTRIES_AT_ONCE))
        with suppress(TimeoutError):
            await asyncio.wait_for(asyncio.gather(*map(replace, batches)), TIMEOUT_S)


def _exact(entries: Sequence[_Leased], state: StateReader, unavailable: Set[int]) -> list[PushEntry]:
    return [] if unavailable else [alerts.completed(state, *each) for each in entries]

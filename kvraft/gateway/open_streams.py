"""Long-lived response streams. A gateway that stops ends them all, and their clients fail over."""

from __future__ import annotations

import asyncio
import gc
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager

from starlette.types import Receive

from kvraft.process.heap import Heap

COLLECT_AFTER_STREAMS = 1_000
COLLECT_DELAY_S = 10.0
_POLL_S = 0.02


async def until_disconnected(receive: Receive) -> None:
    """Discards the rest of a request, and returns when its caller has gone."""
    while (await receive())["type"] != "http.disconnect":
        pass


class OpenStreams:
    """Those of one gateway."""

    def __init__(self) -> None:
        self.counts: Counter[str] = Counter()
        """How many there are of each kind."""
        self._ends: dict[asyncio.Future[None], str] = {}
        """With the kind of each stream."""
        self._none_left = asyncio.Event()
        self.is_stopping = False
        self._closed = 0
        """Since the last garbage collection."""
        self._collection: asyncio.TimerHandle | None = None
        self._heap = Heap()
        self._heap.trim()  # records the size without streams

    @property
    def total(self) -> int:
        """How many there are."""
        return len(self._ends)

    @contextmanager
    def open(self, kind: str) -> Iterator[asyncio.Future[None]]:
        """Counts one. Yields what is done when it has to end."""
        end: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        if self.is_stopping:
            end.set_result(None)
        self._ends[end] = kind
        self.counts[kind] += 1
        try:
            yield end
        finally:
            del self._ends[end]
            self.counts[kind] -= 1
            if not self._ends:
                self._none_left.set()
            self._closed += 1
            if self._collection is None and self._closed >= max(COLLECT_AFTER_STREAMS, len(self._ends) // 2):
                self._collection = end.get_loop().call_later(COLLECT_DELAY_S, self._collect)

    def _collect(self) -> None:
        """A closed gRPC stream leaves about 30 KiB in reference cycles, in generations that the gateway
        almost never collects (`kvraft.process.heap`). Pause and interval both grow with the open streams."""
        self._closed, self._collection = 0, None
        gc.collect()
        self._heap.trim()

    def end_present(self) -> None:
        """Ends those that are open."""
        for end in self._ends:
            if not end.done():
                end.set_result(None)

    async def end_kinds(self, *kinds: str) -> None:
        """Ends the open streams of some kinds, and waits until their callers have been notified."""
        ending = [end for end, kind in self._ends.items() if kind in kinds]
        for end in ending:
            if not end.done():
                end.set_result(None)
        while any(end in self._ends for end in ending):  # noqa: ASYNC110 - no stream pays for an event
            await asyncio.sleep(_POLL_S)

    async def end_all(self) -> None:
        """Ends the open streams and any opened later, and waits until they have finished."""
        self.is_stopping = True
        self.end_present()
        while self._ends:
            self._none_left.clear()
            await self._none_left.wait()

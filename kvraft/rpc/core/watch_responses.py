"""Turns the deliveries of the node's `WatchHub` into responses, for all kinds of watches.

The streams take turns, with one response each. A change is encoded once, however many watches get it.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Callable, Iterator
from contextlib import ExitStack
from itertools import takewhile
from typing import NamedTuple
from weakref import WeakValueDictionary

from kvraft.node.reads.read_turns import ReadTurns
from kvraft.node.watches.watching import Canceled, Created, Events, Progress, WatchStream
from kvraft.rpc.core.pacing import Wakeup
from kvraft.storage.interfaces import Change

RESPONSE_BYTES_MAX = 1 << 20
RESPONSE_EVENTS_MAX = 1_000
"""A response ends when it reaches either limit, so its last event may exceed the size. A larger revision is
sent in fragments."""
PROGRESS_INTERVAL_S = 10.0
CACHED_BYTES_MAX = 1 << 10
"""A larger event is encoded for each watch, which costs little more than copying it."""
SMALL_BYTES_MAX = 16 << 10
"""A delivery up to this size needs no slot."""
LARGE_RESPONSES_MAX = 16
"""Large responses in transit, on one connection and in total. One for each stream could exceed the node's
limit on unread responses."""
READ_BYTES_PER_S = 512 << 10
"""A response that is read more slowly stops counting for its connection, whose other streams continue."""
SHARED_SLOT_S = 0.02
"""After this long, it stops counting for the total, so that stalled clients do not hold up the others."""

Encode = Callable[[int, Change, bool], bytes]
"""Encodes a change of a revision as a response with only that event, with or without the previous row."""


class Page(NamedTuple):
    """The events of one response."""

    watch_id: int
    revision: int
    """That of the last event."""
    is_fragment: bool
    """Whether that revision continues in the next page."""
    events: list[bytes]

    def take(self, head: bytes) -> bytes:
        """Returns the response that begins with these fields, and frees the events."""
        encoded = b"".join((head, *self.events))
        self.events.clear()
        return encoded


Response = Created | Page | Progress | Canceled


class WatchResponses:
    """The output of all streams of one service."""

    def __init__(self, encode: Encode, turns: ReadTurns, progress_interval_s: float) -> None:
        self._encode = encode
        self._progress_interval_s = progress_interval_s
        self.turns = turns
        self._shared_slots = asyncio.Semaphore(LARGE_RESPONSES_MAX)
        self._own_slots = WeakValueDictionary[str, asyncio.Semaphore]()
        """By connection."""
        self._selection: object = None
        self._selected: list[Page] = []
        """The last result of `_shared_pages`, which `_selection` determines."""

    async def of(
        self, stream: WatchStream, ready: Wakeup, is_over: Callable[[], bool]
    ) -> AsyncGenerator[Response, None]:
        """Yields a stream's responses, each to be sent at once, and schedules its progress notifications. The
        hub sets `ready` when there are more. `is_over` is called only when nothing is left to send, and its
        exceptions propagate."""
        loop, is_due = asyncio.get_running_loop(), False

        def on_timer() -> None:
            nonlocal is_due
            is_due = True
            ready.set()

        own_slots = self._own_slots.setdefault(stream.connection, asyncio.Semaphore(LARGE_RESPONSES_MAX))
        timer = loop.call_later(self._progress_interval_s, on_timer)
        try:
            while True:
                ready.clear()
                if is_due:
                    is_due, timer = False, loop.call_later(self._progress_interval_s, on_timer)
                    await self.turns.take()
                    stream.notify_quiet()
                delivery = stream.take()
                if isinstance(delivery, Events) and delivery.size_bytes <= SMALL_BYTES_MAX:
                    await self.turns.take()
                    for _, revision, is_fragment, events in self._shared_pages(delivery):
                        yield Page(delivery.watch_id, revision, is_fragment, events.copy())
                elif isinstance(delivery, Events):
                    pages, has_more = self._pages(delivery), True
                    while has_more:
                        with await _take(own_slots) as own, await _take(self._shared_slots) as shared:
                            await self.turns.take()
                            page, has_more = next(pages)
                            read_s = sum(map(len, page.events)) / READ_BYTES_PER_S
                            own.callback(loop.call_later(read_s, own.close).cancel)
                            shared.callback(loop.call_later(SHARED_SLOT_S, shared.close).cancel)
                            if page.events:
                                yield page
                elif delivery is not None:
                    await self.turns.take()
                    yield delivery
                elif is_over():
                    return
                else:
                    await ready.wait()
        finally:
            timer.cancel()

    def _shared_pages(self, delivery: Events) -> list[Page]:
        """Returns the pages of a small delivery. Consecutive watches of the same keys share the result."""
        watch, batches = delivery.watch, delivery.batches
        first_revision = max(delivery.first_revision, batches[0].revisions[0])
        selection = batches, watch.ranges, watch.kinds, watch.order.previous, first_revision
        if selection != self._selection:
            self._selected = [page for page, _ in self._pages(delivery) if page.events]
            self._selection = selection
        return self._selected

    def _pages(self, delivery: Events) -> Iterator[tuple[Page, bool]]:
        """Yields each page, and whether another follows. The last may be empty."""
        encode, previous = self._encode, delivery.watch.order.previous
        events: list[bytes] = []
        size_bytes = last = 0
        for batch, positions in delivery.selected():
            cache, revisions = batch.encoded.setdefault((encode, previous), {}), batch.revisions
            at = 0
            while at < len(positions):
                position = positions[at]
                if size_bytes >= RESPONSE_BYTES_MAX or len(events) >= RESPONSE_EVENTS_MAX:
                    yield Page(delivery.watch_id, last, last == revisions[position], events), True
                    events, size_bytes = [], 0
                if position in cache:
                    fitting = 1 + (RESPONSE_BYTES_MAX - size_bytes) // CACHED_BYTES_MAX
                    following = positions[at : at + min(fitting, RESPONSE_EVENTS_MAX - len(events))]
                    added = list(map(cache.__getitem__, takewhile(cache.__contains__, following)))
                else:
                    added = [encode(revisions[position], batch.changes[position], previous)]
                    if len(added[0]) <= CACHED_BYTES_MAX:
                        cache[position] = added[0]
                events += added
                at, size_bytes = at + len(added), size_bytes + sum(map(len, added))
                last = revisions[positions[at - 1]]
                del added  # a large event would stay in memory while the page is sent
        yield Page(delivery.watch_id, last, False, events), False


async def _take(slots: asyncio.Semaphore) -> ExitStack:
    """Waits for a slot. Closing the result releases it, once."""
    await slots.acquire()
    slot = ExitStack()
    slot.callback(slots.release)
    return slot

"""One memory budget for all request bodies of a process.

A body is charged as it arrives, until its request ends. When the budget is exhausted, the oldest
unfinished uploads are refused first, so slow senders cannot starve other callers. Decoding and forwarding
copy a body several times, so only a fraction of the buffered bytes is processed at once.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable

from starlette.requests import ClientDisconnect
from starlette.types import Message, Receive

from kvraft.api.errors import RequestError, overloaded
from kvraft.api.reasons import Reason

BUFFERED_BYTES_MAX = 96 << 20
SMALL_BYTES_MAX = 128 << 10
"""Bodies up to this size, which includes every single message, have a reserve and a queue of their own."""
_UNCHARGED_BYTES_MAX = 1_024
"""Smaller than the bookkeeping of any request, so the most frequent bodies skip the accounting."""


class _Lane:
    """A first-in, first-out semaphore that counts bytes."""

    def __init__(self, size_bytes: int) -> None:
        self._free_bytes = size_bytes
        self._turn = asyncio.Lock()
        self._released = asyncio.Event()

    async def acquire(self, size_bytes: int) -> None:
        async with self._turn:
            while self._free_bytes <= 0:
                self._released.clear()
                await self._released.wait()
            self._free_bytes -= size_bytes

    def release(self, size_bytes: int) -> None:
        self._free_bytes += size_bytes
        self._released.set()


class Budget:
    """The accounting shared by all `Upload`s."""

    def __init__(
        self, size_bytes: int = BUFFERED_BYTES_MAX, on_refusal: Callable[[], None] = lambda: None
    ) -> None:
        self._on_refusal = on_refusal
        self.size_bytes = size_bytes
        self.reserve_bytes = size_bytes // 8
        self.used_bytes = 0
        self.small_lane, self.large_lane = _Lane(size_bytes // 16), _Lane(size_bytes // 12)
        self.unfinished: dict[Upload, asyncio.Timeout] = {}
        """Oldest first, each with the handle that interrupts its read."""

    def refuse(self) -> RequestError:
        """Counts a refusal, and returns its error."""
        self._on_refusal()
        return overloaded("the memory budget for request bodies is exhausted")


class Upload:
    """The buffered input of one request or stream. Leaving the context returns its share of the budget."""

    __slots__ = ("_budget", "_charged_bytes", "_lane", "_receive", "buffer", "is_complete", "received_s")

    def __init__(self, budget: Budget, receive: Receive) -> None:
        self._budget = budget
        self._receive = receive
        self._charged_bytes = 0
        self._lane: tuple[_Lane, int] | None = None
        self.buffer = bytearray()
        self.is_complete = False
        self.received_s = time.monotonic()
        """When the last part of the request arrived."""

    def __enter__(self) -> Upload:
        return self

    def __exit__(self, *_: object) -> None:
        self._discard()
        if self._lane is not None:
            self.end_turn()

    def end_turn(self) -> bool:
        """Undoes `wait_for_turn`, and returns whether there was a turn. The body stays charged."""
        if self._lane is None:
            return False
        (lane, size_bytes), self._lane = self._lane, None
        lane.release(size_bytes)
        return True

    async def read_all(self, size_bytes_max: int, overhead_bytes: int = 0) -> bytes:
        """Returns the whole body, of which `overhead_bytes` are framing. Raises as `fill` does."""
        body, uncharged_max = b"", min(_UNCHARGED_BYTES_MAX, size_bytes_max)
        while len(body) <= uncharged_max:
            if self.is_complete:
                return body
            body += self._chunk_of(await self._receive())
        self._append(body)
        del body  # an eviction must free all of it
        if await self.fill(size_bytes_max + overhead_bytes + 1):
            raise too_large(size_bytes_max)
        body = bytes(self.buffer)
        self.buffer.clear()
        return body

    async def fill(self, size_bytes: int) -> bool:
        """Reads until `buffer` holds `size_bytes`; returns False if the body ends first.

        Raises RequestError (OVERLOADED) and ClientDisconnect.
        """
        while not (self.buffer or self.is_complete):  # an idle stream holds nothing and is never evicted
            self._append(self._chunk_of(await self._receive()))
        if len(self.buffer) < size_bytes and not self.is_complete:
            try:
                async with asyncio.timeout(None) as interrupt:
                    self._budget.unfinished[self] = interrupt
                    while len(self.buffer) < size_bytes and not self.is_complete:
                        self._append(self._chunk_of(await self._receive()))
                        if self not in self._budget.unfinished:  # evicted just as data arrived
                            raise self._budget.refuse()
            except TimeoutError:
                raise self._budget.refuse() from None
            finally:
                self._budget.unfinished.pop(self, None)
        return len(self.buffer) >= size_bytes

    def charge(self, size_bytes: int) -> None:
        """Sets this request's share, evicting older uploads if necessary. Raises RequestError."""
        budget, growth = self._budget, size_bytes - self._charged_bytes
        limit = budget.size_bytes + (budget.reserve_bytes if size_bytes <= SMALL_BYTES_MAX else 0)
        while growth > 0 and budget.used_bytes + growth > limit:
            oldest = next(iter(budget.unfinished), self)
            if oldest is self:
                raise self._budget.refuse()
            budget.unfinished.pop(oldest).reschedule(0)
            oldest._discard()
        budget.used_bytes += growth
        self._charged_bytes = size_bytes

    async def wait_for_turn(self, timeout_s: float) -> None:
        """Waits until there is memory to decode and forward the body. Raises RequestError (OVERLOADED)."""
        size_bytes = self._charged_bytes
        lane = self._budget.small_lane if size_bytes <= SMALL_BYTES_MAX else self._budget.large_lane
        try:
            async with asyncio.timeout(timeout_s):
                await lane.acquire(size_bytes)
        except TimeoutError:
            raise self._budget.refuse() from None
        self._lane = lane, size_bytes

    def _chunk_of(self, event: Message) -> bytes:
        if event["type"] == "http.disconnect":
            raise ClientDisconnect
        self.is_complete, self.received_s = not event.get("more_body"), time.monotonic()
        chunk: bytes = event.get("body", b"")
        return chunk

    def _append(self, chunk: bytes) -> None:
        self.charge(len(self.buffer) + len(chunk))
        self.buffer += chunk

    def _discard(self) -> None:
        self.buffer.clear()
        self._budget.used_bytes -= self._charged_bytes
        self._charged_bytes = 0


def too_large(size_bytes_max: int) -> RequestError:
    """Returns the error for a request that exceeds a size limit."""
    return RequestError(
        Reason.MESSAGE_TOO_LARGE, f"the request exceeds {size_bytes_max:,} bytes; nothing was applied"
    )

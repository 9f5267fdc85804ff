"""Admission control: bounds the requests in flight, queues a burst, and refuses a lasting excess.

The concurrency limit is the number of requests that completed in the last `WINDOW_S`, plus a constant. By
Little's law, admitted requests then take about `WINDOW_S` under any overload, whether the bottleneck is the
cluster or this process's CPU, and a fast cluster gets as much concurrency as it can use.

A request over the limit waits for up to `WAIT_S_MAX`. Once one has waited in vain, its queue is kept short
and the excess is refused at once, until the queue has drained.
"""

from __future__ import annotations

import asyncio
import random
from collections import deque
from collections.abc import Callable

LIMIT_MIN = 64
LIMIT_MAX = 4_096
WINDOW_S = 0.5
WAIT_S_MAX = 2.0
"""Longer than a leader election, and shorter than the timeouts of clients."""
QUEUED_MAX = 16_384
"""Per queue."""
RETRY_S_MIN = 1.0
RETRY_S_MAX = 30.0

_Waiter = tuple[float, Callable[[], None], Callable[[float], None]]


class _Queue:
    __slots__ = ("is_overloaded", "waiters")

    def __init__(self) -> None:
        self.waiters = deque[_Waiter]()
        """Oldest first, each with the time at which it is refused."""
        self.is_overloaded = False


class Admission:
    """The slots of one bottleneck. It runs no task, and its callbacks must not raise."""

    def __init__(
        self, limit_min: int = LIMIT_MIN, limit_max: int = LIMIT_MAX, rng: random.Random | None = None
    ) -> None:
        self._limit_min, self._limit_max = limit_min, limit_max
        self._rng = rng or random.Random()
        self.limit = limit_min
        self.in_flight = 0
        self.queued = 0
        self._established, self._new, self._bulk = self._queues = (_Queue(), _Queue(), _Queue())
        self._turns = deque((self._established, self._established, self._established, self._new, self._bulk))
        """Weighted round robin among the queues that have waiters."""
        self._window_began_s = 0.0
        self._completed = 0
        """In the current window."""
        self._completed_before = 0
        self._booked_until_s = 0.0
        """When all refused requests will have been served, if they return at the rate of completion."""
        self._expiry: asyncio.TimerHandle | None = None
        self._is_starting = False

    def submit(
        self,
        start: Callable[[], None],
        refuse: Callable[[float], None],
        *,
        is_new: bool = False,
        is_bulk: bool = False,
    ) -> None:
        """Calls either `start()` or `refuse(retry_after_s)`, now or later. Each start needs a `release`.

        `is_new` marks connection set-up, and `is_bulk` a request whose caller has many others outstanding.
        Under contention, each of these kinds gets one slot for every three that other requests get.
        """
        if self.try_acquire():
            start()
            return
        queue = self._bulk if is_bulk else self._new if is_new else self._established
        loop = asyncio.get_running_loop()
        if not queue.waiters:
            queue.is_overloaded = False
        elif len(queue.waiters) >= (self.limit // 2 if queue.is_overloaded else QUEUED_MAX):
            refuse(self._retry_after_s(loop.time()))
            return
        queue.waiters.append((loop.time() + WAIT_S_MAX, start, refuse))
        self.queued += 1
        if self._expiry is None:
            self._expiry = loop.call_later(WAIT_S_MAX, self._on_expiry)

    def try_acquire(self) -> bool:
        """Takes a slot if one is free and nothing waits. It then needs a `release`."""
        if self.queued or self.in_flight >= self.limit:
            return False
        self.in_flight += 1
        return True

    def release(self, *, is_completed: bool = True) -> None:
        """Ends one started request. `is_completed` is False if it was dropped without work."""
        self.in_flight -= 1
        self._completed += is_completed
        now_s = asyncio.get_running_loop().time()
        self._adapt(now_s)
        if self.queued and not self._is_starting:
            self._start_waiters(now_s)

    def _adapt(self, now_s: float) -> None:
        if (elapsed_s := now_s - self._window_began_s) >= WINDOW_S:
            self._completed_before = int(self._completed * WINDOW_S / elapsed_s)
            self._window_began_s, self._completed = now_s, 0
        self.limit = min(self._limit_min + max(self._completed, self._completed_before), self._limit_max)

    def _start_waiters(self, now_s: float) -> None:
        self._is_starting = True  # `start` may call `release`
        try:
            while self.queued and self.in_flight < self.limit:
                queue = self._turns[0]
                self._refuse_expired(queue, now_s)  # the timer is late when the event loop lags
                self._turns.rotate(-1)
                if queue.waiters:
                    self.queued -= 1
                    self.in_flight += 1
                    queue.waiters.popleft()[1]()
        finally:
            self._is_starting = False

    def _on_expiry(self) -> None:
        loop = asyncio.get_running_loop()
        now_s = loop.time()
        self._adapt(now_s)
        for queue in self._queues:
            self._refuse_expired(queue, now_s)
        self._expiry = None
        if self.queued:
            first_s = min(queue.waiters[0][0] for queue in self._queues if queue.waiters)
            self._expiry = loop.call_later(max(first_s - now_s, 0.01), self._on_expiry)

    def _refuse_expired(self, queue: _Queue, now_s: float) -> None:
        while queue.waiters and queue.waiters[0][0] <= now_s:
            queue.is_overloaded = True
            self.queued -= 1
            queue.waiters.popleft()[2](self._retry_after_s(now_s))

    def _retry_after_s(self, now_s: float) -> float:
        """Books the next free time for a refused request, so that delays grow with the excess demand."""
        backlog_s = min(max(self._booked_until_s - now_s, 0.0) + WINDOW_S / self.limit, RETRY_S_MAX)
        self._booked_until_s = now_s + backlog_s
        longest_s = min(RETRY_S_MIN * 2 + backlog_s * 1.5, RETRY_S_MAX)
        return self._rng.uniform(max(RETRY_S_MIN, longest_s / 3), longest_s)

"""Admission control: bounds the requests in flight, queues a burst, and refuses a lasting excess.

The concurrency limit is the number of requests that completed in the last `WINDOW_S`, plus a constant. By
Little's law, admitted requests then take about `WINDOW_S` under any overload, whether the bottleneck is the
cluster or this process's CPU, and a fast cluster gets as much concurrency as it can use.

A request over the limit waits in a queue, for a bounded time. Once one has waited in vain, its queue is kept
short and the excess is refused at once, until nothing has been refused for `CALM_S`. Requests that may wait
much longer than others have queues of their own, so that neither is refused for the other.
"""

from __future__ import annotations

import asyncio
import random
from collections import OrderedDict, deque
from collections.abc import Callable
from enum import IntEnum

from kvraft.api.limits import (
    GATEWAY_IN_FLIGHT_MAX,
    GATEWAY_IN_FLIGHT_MIN,
    GATEWAY_QUEUE_S_MAX,
    GATEWAY_QUEUED_MAX,
    GATEWAY_RETRY_AFTER_S_MAX,
)

WINDOW_S = 0.5
CALM_S = 1.0
RETRY_S_MIN = 1.0

_Waiter = tuple[float, Callable[[], None], Callable[[float], None]]


class Kind(IntEnum):
    """Each kind of request has its own queue. Under contention, they get slots in the ratio 6:3:1:1."""

    FOLLOW_UP = 0
    """Finishes work that was admitted earlier, such as marking a message as read."""
    ORDINARY = 1
    SET_UP = 2
    """Connects a device or opens a stream."""
    BULK = 3
    """Comes from a caller that already has more than its share."""


_TURNS = (*(Kind.FOLLOW_UP, Kind.FOLLOW_UP, Kind.ORDINARY) * 3, Kind.SET_UP, Kind.BULK)


class _Queue:
    __slots__ = ("short_until_s", "waiters")

    def __init__(self) -> None:
        self.waiters = deque[_Waiter]()
        """Oldest first, each with the time at which it is refused."""
        self.short_until_s = 0.0


class Admission:
    """The slots of one bottleneck. It runs no task, and its callbacks must not raise."""

    def __init__(
        self,
        limit_min: int = GATEWAY_IN_FLIGHT_MIN,
        limit_max: int = GATEWAY_IN_FLIGHT_MAX,
        rng: random.Random | None = None,
    ) -> None:
        self._limit_min, self._limit_max = limit_min, limit_max
        self._rng = rng or random.Random()
        self.limit = limit_min
        self.in_flight = 0
        self.queued = 0
        self._queues = [OrderedDict[int, _Queue]() for _ in Kind]
        """For each kind, by the binary logarithm of the wait, or 0 for the default one. They take turns."""
        self._turns = deque(_TURNS)
        """Weighted round robin among the queues that have waiters."""
        self._window_began_s = 0.0
        self._completed = 0
        """In the current window."""
        self._completed_before = 0
        self._booked_until_s = 0.0
        """When all refused requests will have been served, if they return at the rate of completion."""
        self._expiry: asyncio.TimerHandle | None = None
        self._is_starting = False
        self._loop: asyncio.AbstractEventLoop | None = None

    def clock(self) -> float:
        """Returns the event loop's time. Looking up the loop for each request would cost a system call."""
        if self._loop is None:
            self._loop = asyncio.get_running_loop()
        return self._loop.time()

    def submit(
        self,
        start: Callable[[], None],
        refuse: Callable[[float], None],
        *,
        kind: Kind = Kind.ORDINARY,
        wait_s: float = 0.0,
    ) -> None:
        """Calls either `start()` or `refuse(retry_after_s)`, now or later. Each start needs a `release`.

        `wait_s` extends the maximum wait beyond `GATEWAY_QUEUE_S_MAX`."""
        if self.try_acquire():
            start()
        elif self.is_full(kind, wait_s):
            refuse(self.refuse_now(kind, wait_s))
        else:
            loop = asyncio.get_running_loop()
            refused_s = loop.time() + max(wait_s, GATEWAY_QUEUE_S_MAX)
            self._queue(kind, wait_s).waiters.append((refused_s, start, refuse))
            self.queued += 1
            if self._expiry is None:
                self._expiry = loop.call_later(GATEWAY_QUEUE_S_MAX, self._on_expiry)

    def _queue(self, kind: Kind, wait_s: float) -> _Queue:
        queues = self._queues[kind]
        patience = int(wait_s / GATEWAY_QUEUE_S_MAX).bit_length() if wait_s > GATEWAY_QUEUE_S_MAX else 0
        if patience not in queues:
            queues[patience] = _Queue()
        return queues[patience]

    def is_full(self, kind: Kind, wait_s: float = 0.0) -> bool:
        """Returns whether `submit` would refuse a request at once."""
        if self.queued <= self.limit // 2:
            return False
        queue = self._queue(kind, wait_s)
        if len(queue.waiters) > self.limit // 2 and self.clock() < queue.short_until_s:
            return True
        return sum(len(each.waiters) for each in self._queues[kind].values()) >= GATEWAY_QUEUED_MAX

    def refuse_now(self, kind: Kind, wait_s: float = 0.0) -> float:
        """Records the refusal of a request, and returns its retry delay in seconds."""
        return self._refuse(self._queue(kind, wait_s))

    def _refuse(self, queue: _Queue) -> float:
        """Each refusal books the next free time, so the delays grow with the excess demand."""
        now_s = self.clock()
        queue.short_until_s = now_s + CALM_S
        backlog_s = min(
            max(self._booked_until_s - now_s, 0.0) + WINDOW_S / self.limit, GATEWAY_RETRY_AFTER_S_MAX
        )
        self._booked_until_s = now_s + backlog_s
        longest_s = min(RETRY_S_MIN * 2 + backlog_s * 1.5, GATEWAY_RETRY_AFTER_S_MAX)
        return self._rng.uniform(max(RETRY_S_MIN, longest_s / 3), longest_s)

    def try_acquire(self) -> bool:
        """Takes a slot if one is free and nothing waits. It then needs a `release`."""
        if self.queued or self.in_flight >= self.limit:
            return False
        self.in_flight += 1
        return True

    def release(self, is_completed: bool = True) -> None:
        """Ends one started request. `is_completed` is False if it was dropped without work."""
        self.in_flight -= 1
        self._completed += is_completed
        now_s = self.clock()
        if now_s - self._window_began_s >= WINDOW_S:
            self._adapt(now_s)
        elif is_completed and self._completed > self._completed_before and self.limit < self._limit_max:
            self.limit += 1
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
                kind = self._turns[0]
                self._turns.rotate(-1)
                self._refuse_expired(kind, now_s)  # the timer is late when the event loop lags
                if waiters := self._next_waiters(kind):
                    self.queued -= 1
                    self.in_flight += 1
                    waiters.popleft()[1]()
        finally:
            self._is_starting = False

    def _next_waiters(self, kind: Kind) -> deque[_Waiter] | None:
        """Returns the queue of a kind whose turn it is."""
        queues = self._queues[kind]
        for patience, queue in queues.items():
            if queue.waiters:
                queues.move_to_end(patience)
                return queue.waiters
        return None

    def _on_expiry(self) -> None:
        loop = asyncio.get_running_loop()
        now_s = loop.time()
        self._adapt(now_s)
        for kind in Kind:
            self._refuse_expired(kind, now_s)
        self._expiry = None
        if self.queued:
            queues = [queue for of_kind in self._queues for queue in of_kind.values() if queue.waiters]
            first_s = min(queue.waiters[0][0] for queue in queues)
            # A new request may expire before those that are queued.
            delay_s = min(first_s - now_s, GATEWAY_QUEUE_S_MAX)
            self._expiry = loop.call_later(max(delay_s, 0.01), self._on_expiry)

    def _refuse_expired(self, kind: Kind, now_s: float) -> None:
        for queue in list(self._queues[kind].values()):  # a callback may add one
            while queue.waiters and queue.waiters[0][0] <= now_s:
                self.queued -= 1
                queue.waiters.popleft()[2](self._refuse(queue))

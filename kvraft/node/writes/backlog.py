"""Queues the commands that do not fit in the `window`, and refuses those that would finish too late.

The commands of one connection and of similar cost are a *flow*. Flows get equal shares of the work
(self-clocked fair queuing; Golestani, 1994), so a put does not wait behind 1,000 sends to a group, and no
client behind the flood of another. The cluster's own commands finish work that was accepted earlier, and get
a larger share.

An estimate must not refuse a load that would be served. A connection's commands therefore wait for as long
as they can, until one has waited in vain. The connection is then *limited*: a command is refused at once
unless it is expected to take half of its time. That lasts until none has been refused for `CALM_MS`.
"""

from __future__ import annotations

from collections.abc import Callable
from heapq import heapify, heappop, heappush

from kvraft.api import errors
from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
from kvraft.node.settings import NodeSettings
from kvraft.node.writes.waiter import Waiter
from kvraft.node.writes.window import Window

CALM_MS = 1_000
PERIOD_MS, OVERLOADED_SHARE = 3_000, 0.05
OWN_WEIGHT = 64
"""The share of a flow of the cluster's own commands, relative to a client's."""
_MESSAGE = str(errors.overloaded("this node has more writes queued than it can apply in time"))

_Flow = tuple[str | None, int]


class Backlog:
    """The commands of one node that wait for room in its window."""

    def __init__(self, settings: NodeSettings, window: Window) -> None:
        self._queue_ms = settings.backlog_ms
        self._window = window
        self._heap: list[tuple[int, int, Waiter]] = []
        """By tag and number. A tag is the work that each flow has had when the command finishes."""
        self._tag = 0
        """That of the last command that has left."""
        self._last_tags: dict[_Flow, int] = {}
        self._tails: dict[object, tuple[int, int]] = {}
        """By stream, the tag and number of its last command."""
        self._limited: dict[str | None, int] = {}
        """Until when each connection is limited."""
        self.work = 0
        """The total work of the commands; 0 if there are none."""
        self.refused = self._accepted = self._period_end_ms = 0
        """The refusals in this period, and the number of commands that were accepted before it."""
        self.is_overloaded = False
        """Whether many commands were refused in the last period."""

    def refusal(self, waiter: Waiter) -> RequestError | None:
        """Returns the error for a new command that should not wait."""
        flow, now_ms, window = _flow_of(waiter), waiter.accepted_ms, self._window
        left_ms, wait_ms = waiter.left_ms(now_ms), 0
        if flow[0] in self._limited:
            ahead = max(0, self._last_tags.get(flow, 0) - self._tag) * len(self._last_tags)
            wait_ms = window.time_ms(min(ahead, self.work))
            is_late = 2 * wait_ms > min(self._queue_ms, left_ms - 2 * window.latency_ms)
        else:
            is_late = left_ms < window.latency_ms
        return self.refuse(waiter, now_ms, wait_ms) if is_late else None

    def refuse(self, waiter: Waiter, now_ms: int, wait_ms: int) -> RequestError:
        """Limits a command's connection, and returns its error. The retry delay is its time in the queue."""
        self._limited[_flow_of(waiter)[0]] = now_ms + CALM_MS
        self.refused += 1
        delay_ms = max(Reason.OVERLOADED.retry_after_ms, min(wait_ms, self._queue_ms) // 100 * 100)
        return RequestError(Reason.OVERLOADED, _MESSAGE, retry_after_ms=delay_ms)

    def add(self, waiter: Waiter) -> None:
        """Queues a command, behind the earlier ones of its flow and of its stream."""
        flow = _flow_of(waiter)
        cost = waiter.work // OWN_WEIGHT if waiter.requester is None else waiter.work
        tag = self._last_tags[flow] = max(self._tag, self._last_tags.get(flow, 0)) + cost
        if waiter.stream is not None:
            tag = max(tag, self._tails.get(waiter.stream, (0, 0))[0])
            self._tails[waiter.stream] = tag, waiter.number
        heappush(self._heap, (tag, waiter.number, waiter))
        self.work += waiter.work

    @property
    def next_work(self) -> int:
        """The work of the next command."""
        return self._heap[0][2].work

    def pop(self) -> Waiter:
        """Removes the next command."""
        self._tag, _, waiter = heappop(self._heap)
        self.work -= waiter.work
        if not self._heap:
            self._last_tags.clear()
            self._tails.clear()
        return waiter

    def is_late(self, waiter: Waiter, now_ms: int, *, is_busy: bool) -> bool:
        """Returns whether a queued command should not be proposed any more. The latency of an idle node is
        out of date."""
        margin = (2 if _flow_of(waiter)[0] in self._limited else 1) if is_busy else 0
        return (
            waiter.left_ms(now_ms) <= margin * self._window.latency_ms
            or now_ms - waiter.accepted_ms >= self._queue_ms
            or (waiter.requester is not None and waiter.requester.is_cancelled())
        )

    def has_later(self, waiter: Waiter) -> bool:
        """Returns whether a later command of the same stream may be queued."""
        return self._tails.get(waiter.stream, (0, 0))[1] > waiter.number

    def take(self, is_taken: Callable[[Waiter], bool]) -> list[Waiter]:
        """Removes and returns some commands, oldest first."""
        kept, taken = list[tuple[int, int, Waiter]](), list[Waiter]()
        for each in self._heap:
            if is_taken(each[2]):
                taken.append(each[2])
                self.work -= each[2].work
            else:
                kept.append(each)
        heapify(kept)
        self._heap = kept
        # A flow is not charged for its last commands if they were taken.
        self._last_tags, self._tails = {}, {}
        for tag, number, waiter in sorted(kept):
            self._last_tags[_flow_of(waiter)] = tag
            if waiter.stream is not None:
                self._tails[waiter.stream] = tag, number
        return sorted(taken, key=lambda each: each.number)

    def tick(self, now_ms: int, accepted: int) -> None:
        """Ends the limits of calm connections, and updates `is_overloaded`. `accepted` is cumulative."""
        if self._limited:
            self._limited = {each: until_ms for each, until_ms in self._limited.items() if until_ms > now_ms}
        if now_ms >= self._period_end_ms:
            self.is_overloaded = self.refused > OVERLOADED_SHARE * (accepted - self._accepted)
            self.refused, self._accepted, self._period_end_ms = 0, accepted, now_ms + PERIOD_MS


def _flow_of(waiter: Waiter) -> _Flow:
    """The costs in a flow differ by a factor of at most four."""
    return None if waiter.requester is None else waiter.requester.connection, waiter.work.bit_length() // 2

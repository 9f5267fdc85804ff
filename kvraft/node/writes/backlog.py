"""Queues the commands that do not fit in the `window`, and refuses those that would finish too late.

Commands of similar cost are a *flow*. Flows get equal shares of the work (self-clocked fair queuing;
Golestani, 1994), so a put does not wait behind 1,000 sends to a group. The cluster's own commands finish work
that was accepted earlier, and get a larger share.

A load that would be served in order of arrival must not be refused. Commands therefore wait for as long as
their callers do, until one has waited in vain. Its connection is then *limited*: a command is refused at once
unless it is expected to take half of its time. That lasts until none has been refused for `CALM_MS`.

For `FAIR_MS` after a refusal or a wait of `backlog_ms`, each connection has flows of its own, so that no
client waits behind the flood of another.
"""

from __future__ import annotations

from collections.abc import Callable
from heapq import heapify, heappop, heappush
from operator import itemgetter

from kvraft.api import errors
from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
from kvraft.node.settings import NodeSettings
from kvraft.node.writes.waiter import NO_DEADLINE_MS, Waiter
from kvraft.node.writes.window import Window

CALM_MS, FAIR_MS = 1_000, 10_000
PERIOD_MS, OVERLOADED_SHARE = 3_000, 0.05
OWN_WEIGHT = 64
"""The share of a flow of the cluster's own commands, relative to a client's."""
MESSAGE = str(errors.overloaded("this node has more writes queued than it can apply in time"))

_Flow = tuple[str | None, int]


class Backlog:
    """The commands of one node that wait for room in its window."""

    def __init__(self, settings: NodeSettings, window: Window) -> None:
        self._queue_ms, self._timeout_ms = settings.backlog_ms, settings.queue_timeout_ms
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
        self._is_fair, self._fair_until_ms = False, 0
        """Whether each connection has flows of its own, and until when."""
        self.work = 0
        """The total work of the commands; 0 if there are none."""
        self.refused = self._accepted = self._period_end_ms = 0
        """The refusals in this period, and the number of commands that were accepted before it."""
        self.is_overloaded = False
        """Whether many commands were refused in the last period."""

    def refusal(self, waiter: Waiter) -> RequestError | None:
        """Returns the error for a new command that should not wait."""
        now_ms, window = waiter.accepted_ms, self._window
        left_ms, wait_ms = waiter.left_ms(now_ms) - self._needed_ms(waiter, now_ms), 0
        if _connection_of(waiter) in self._limited:
            ahead = max(0, self._last_tags.get(self._flow_of(waiter), 0) - self._tag) * len(self._last_tags)
            wait_ms = window.time_ms(min(ahead, self.work))
        return (
            self.refuse(waiter, now_ms, wait_ms)
            if 2 * wait_ms > min(self._wait_ms_max(waiter), left_ms)
            else None
        )

    def _wait_ms_max(self, waiter: Waiter) -> int:
        """Returns how long a command may wait, apart from its deadline."""
        if waiter.requester is None:
            return self._queue_ms
        has_deadline = waiter.requester.deadline_ms < NO_DEADLINE_MS
        return NO_DEADLINE_MS if has_deadline or not self._timeout_ms else self._timeout_ms

    def _needed_ms(self, waiter: Waiter, now_ms: int) -> int:
        """Returns the time that a command must have left when it is proposed."""
        latency_ms = self._window.recent_latency_ms(now_ms)
        return 2 * latency_ms if _connection_of(waiter) in self._limited else latency_ms

    def refuse(self, waiter: Waiter, now_ms: int, wait_ms: int) -> RequestError:
        """Returns the error for a command. The retry delay is its time in the queue."""
        # A caller that leaves long before its deadline shows no overload.
        is_withdrawn = waiter.requester is not None and waiter.requester.is_cancelled()
        if not is_withdrawn or waiter.left_ms(now_ms) < wait_ms:
            self.note_late(waiter, now_ms)
        delay_ms = max(Reason.OVERLOADED.retry_after_ms, min(wait_ms, self._queue_ms) // 100 * 100)
        return RequestError(Reason.OVERLOADED, MESSAGE, retry_after_ms=delay_ms)

    def note_late(self, waiter: Waiter, now_ms: int) -> None:
        """Limits the connection of a command that has not finished in time, or would not."""
        self._limited[_connection_of(waiter)] = now_ms + CALM_MS
        self._is_fair, self._fair_until_ms = True, now_ms + FAIR_MS
        self.refused += 1

    def add(self, waiter: Waiter) -> None:
        """Queues a command, behind the earlier ones of its flow and of its stream."""
        heappush(self._heap, (self._next_tag(waiter), waiter.number, waiter))
        self.work += waiter.work

    def _next_tag(self, waiter: Waiter, tag_max: int = 1 << 62) -> int:
        flow = self._flow_of(waiter)
        cost = waiter.work // OWN_WEIGHT if waiter.requester is None else waiter.work
        start = max(self._tag, self._last_tags.get(flow, 0))
        tag = min(start + cost, tag_max)
        self._last_tags[flow] = max(start, tag)
        if waiter.stream is not None:
            tag = max(tag, self._tails.get(waiter.stream, (0, 0))[0])
            self._tails[waiter.stream] = tag, waiter.number
        return tag

    def _flow_of(self, waiter: Waiter) -> _Flow:
        """The costs in a flow differ by a factor of at most four."""
        connection = _connection_of(waiter)
        return connection if self._is_fair or connection is None else "", waiter.work.bit_length() // 2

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

    def is_late(self, waiter: Waiter, now_ms: int) -> bool:
        """Returns whether a queued command should not be proposed any more."""
        return (
            waiter.left_ms(now_ms) <= self._needed_ms(waiter, now_ms)
            or now_ms - waiter.accepted_ms >= self._wait_ms_max(waiter)
            or (waiter.requester is not None and waiter.requester.is_cancelled())
        )

    def has_later(self, waiter: Waiter) -> bool:
        """Returns whether a later command of the same stream may be queued."""
        return self._tails.get(waiter.stream, (0, 0))[1] > waiter.number

    def take(self, is_taken: Callable[[Waiter], bool]) -> list[Waiter]:
        """Removes and returns some commands, oldest first."""
        entries, taken = sorted(self._heap, key=itemgetter(1)), []
        self._heap, self._last_tags, self._tails = [], {}, {}
        for tag, number, waiter in entries:
            if is_taken(waiter):
                taken.append(waiter)
                self.work -= waiter.work
            else:  # it moves up, or its flow would pay for work that it never got
                self._heap.append((self._next_tag(waiter, tag), number, waiter))
        heapify(self._heap)
        return taken

    def tick(self, now_ms: int, accepted: int) -> None:
        """Ends the limits of calm connections, and updates `is_overloaded`. `accepted` is cumulative."""
        if self._limited:
            self._limited = {each: until_ms for each, until_ms in self._limited.items() if until_ms > now_ms}
        if any(now_ms - waiter.accepted_ms >= self._queue_ms for _, _, waiter in self._heap):
            self._fair_until_ms = now_ms + FAIR_MS
        self._is_fair = now_ms < self._fair_until_ms
        if now_ms >= self._period_end_ms:
            self.is_overloaded = self.refused > OVERLOADED_SHARE * (accepted - self._accepted)
            self.refused, self._accepted, self._period_end_ms = 0, accepted, now_ms + PERIOD_MS


def _connection_of(waiter: Waiter) -> str | None:
    return None if waiter.requester is None else waiter.requester.connection

"""Queues the commands that do not fit in the `window`, and refuses those that would finish too late.

Commands of similar cost are a *flow*. Flows get equal shares of the work (self-clocked fair queuing;
Golestani, 1994), so a put does not wait behind 1,000 sends to a group. The cluster's own commands finish work
that was accepted earlier, and get a larger share.

A command of a limited cohort (`overload`) is refused at once if it is expected to wait for over half of its
time.

For `FAIR_MS` after a refusal or a wait of half of `backlog_ms`, each connection has flows of its own, so that
no client reaches `queue_timeout_ms` behind the flood of another.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable
from heapq import heapify, heappop, heappush
from operator import attrgetter, itemgetter

from kvraft.api import errors
from kvraft.api.errors import RequestError
from kvraft.node.settings import NodeSettings
from kvraft.node.writes.overload import Cause, Cohort, Overload, patience
from kvraft.node.writes.waiter import NO_DEADLINE_MS, Waiter
from kvraft.node.writes.window import Window

FAIR_MS = 10_000
OWN_WEIGHT = 64
"""The share of a flow of the cluster's own commands, relative to a client's."""
CHECKED_MAX = 256
"""The commands that one tick checks for a cancellation, which no event announces."""
GAPS_SHARE_MAX = 1 / 8
"""The queue is rebuilt when this share of it has been removed out of turn."""
_WHAT = "this node has more writes queued than it can apply in time"

_Flow = tuple[str | None, int]


class Backlog:
    """The commands of one node that wait for room in its window."""

    def __init__(self, settings: NodeSettings, window: Window, overload: Overload) -> None:
        self._queue_ms, self._timeout_ms = settings.backlog_ms, settings.queue_timeout_ms
        self._window, self._overload = window, overload
        self._queued = OrderedDict[int, Waiter]()
        """By number, oldest first. The three lists below may also have the numbers of commands that left."""
        self._heap: list[tuple[int, int]] = []
        """Tags and numbers. A tag is the work that each flow has had when the command finishes."""
        self._expiries: list[tuple[int, int]] = []
        """A heap of the times at which commands stop waiting, and their numbers."""
        self._unchecked: list[int] = []
        """The rest of the current search for cancellations."""
        self._gaps = 0
        """The commands that were removed out of turn since the last `_rebuild`."""
        self._tag = 0
        """That of the last command that has left."""
        self._last_tags: dict[_Flow, int] = {}
        self._tails: dict[object, tuple[int, int]] = {}
        """By stream, the tag and number of its last command."""
        self._is_fair, self._fair_until_ms = False, 0
        """Whether each connection has flows of its own, and until when."""
        self.work = 0
        """The total work of the commands; 0 if there are none."""
        self.is_long = False
        """Whether a command has waited for `backlog_ms`."""

    def refusal(self, waiter: Waiter) -> RequestError | None:
        """Returns the error for a new command that should not wait."""
        now_ms, wait_ms = waiter.accepted_ms, 0
        if self._is_limited(waiter, now_ms):
            ahead = max(0, self._last_tags.get(self._flow_of(waiter), 0) - self._tag) * len(self._last_tags)
            wait_ms = self._window.time_ms(min(ahead, self.work))
        spare_ms = waiter.left_ms(now_ms) - self._needed_ms(waiter, now_ms)
        if 2 * wait_ms > min(self._wait_ms_max(waiter), spare_ms):
            return self.refuse(waiter, now_ms, wait_ms)
        return None

    def _is_limited(self, waiter: Waiter, now_ms: int) -> bool:
        return self._overload.is_limited(_cohort_of(waiter), now_ms)

    def _wait_ms_max(self, waiter: Waiter) -> int:
        """Returns how long a command may wait, apart from its deadline."""
        if waiter.requester is None:
            return self._queue_ms
        has_deadline = waiter.requester.deadline_ms < NO_DEADLINE_MS
        return NO_DEADLINE_MS if has_deadline or not self._timeout_ms else self._timeout_ms

    def _needed_ms(self, waiter: Waiter, now_ms: int) -> int:
        """Returns the time that a command must have left when it is proposed."""
        latency_ms = self._window.recent_latency_ms(now_ms)
        return 2 * latency_ms if self._is_limited(waiter, now_ms) else latency_ms

    def refuse(self, waiter: Waiter, now_ms: int, wait_ms: int) -> RequestError:
        """Returns the error for a command. The retry delay is its time in the queue."""
        # A caller that leaves long before its deadline shows no overload.
        is_withdrawn = waiter.requester is not None and waiter.requester.is_cancelled()
        if is_withdrawn and waiter.left_ms(now_ms) >= wait_ms:
            return errors.overloaded(_WHAT)
        self._overload.limit(_cohort_of(waiter), now_ms)
        self._fair_until_ms = now_ms + FAIR_MS
        self._set_fair(is_fair=True)
        return self._overload.refuse(Cause.DEADLINE, _WHAT, wait_ms)

    def note_late(self, waiter: Waiter, now_ms: int) -> None:
        """Records that a command was applied after its deadline."""
        self._overload.note_late(_cohort_of(waiter), now_ms)
        self._fair_until_ms = now_ms + FAIR_MS

    def add(self, waiter: Waiter) -> None:
        """Queues a command, behind the earlier ones of its flow and of its stream."""
        self._queued[waiter.number] = waiter
        heappush(self._heap, (self._next_tag(waiter), waiter.number))
        expiry_ms = min(waiter.deadline_ms(), waiter.accepted_ms + self._wait_ms_max(waiter))
        heappush(self._expiries, (expiry_ms, waiter.number))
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
        return self._queued[self._heap[0][1]].work

    def pop(self) -> Waiter:
        """Removes the next command."""
        self._tag, number = heappop(self._heap)
        return self._remove(number)

    def _remove(self, number: int) -> Waiter:
        """Removes any command. The heap always begins with one that is still queued."""
        waiter = self._queued.pop(number)
        self.work -= waiter.work
        while self._heap and self._heap[0][1] not in self._queued:
            heappop(self._heap)
        if not self._queued:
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
        taken = [self._remove(each.number) for each in list(self._queued.values()) if is_taken(each)]
        self._rebuild()
        return taken

    def take_late(self, now_ms: int) -> list[Waiter]:
        """Removes and returns commands that are late, oldest first. The amortized cost depends on their
        number, not on the length of the queue."""
        late = self._take_expired(now_ms) + self._take_cancelled(now_ms)
        self._gaps += len(late)
        if self._gaps > GAPS_SHARE_MAX * len(self._queued) or len(self._expiries) > 2 * len(self._queued):
            self._rebuild()
        return sorted(late, key=attrgetter("number"))

    def _take_expired(self, now_ms: int) -> list[Waiter]:
        expired = []
        while self._expiries:
            if (waiter := self._queued.get(self._expiries[0][1])) is not None:
                if not self.is_late(waiter, now_ms):
                    break
                expired.append(self._remove(waiter.number))
            heappop(self._expiries)
        return expired

    def _take_cancelled(self, now_ms: int) -> list[Waiter]:
        self._unchecked = self._unchecked or list(self._queued)
        checked = [self._queued[each] for each in self._unchecked[-CHECKED_MAX:] if each in self._queued]
        del self._unchecked[-CHECKED_MAX:]
        return [self._remove(each.number) for each in checked if self.is_late(each, now_ms)]

    def _rebuild(self) -> None:
        """Moves the commands up into the gaps, or their flows would pay for work that they never got."""
        queued, entries = self._queued, sorted(self._heap, key=itemgetter(1))
        self._last_tags, self._tails, self._gaps = {}, {}, 0
        self._heap = [
            (self._next_tag(queued[number], tag), number) for tag, number in entries if number in queued
        ]
        self._expiries = [each for each in self._expiries if each[1] in queued]
        heapify(self._heap)
        heapify(self._expiries)

    def tick(self, now_ms: int) -> None:
        """Updates `is_long`, and whether connections get equal shares."""
        oldest = next(iter(self._queued.values()), None)
        waited_ms = 0 if oldest is None else now_ms - oldest.accepted_ms
        self.is_long = waited_ms >= self._queue_ms
        if 2 * waited_ms >= self._queue_ms:
            self._fair_until_ms = now_ms + FAIR_MS
        self._set_fair(is_fair=now_ms < self._fair_until_ms)

    def _set_fair(self, *, is_fair: bool) -> None:
        if is_fair != self._is_fair:
            self._is_fair = is_fair
            self._rebuild()


def _cohort_of(waiter: Waiter) -> Cohort:
    return _connection_of(waiter), patience(waiter.timeout_ms)


def _connection_of(waiter: Waiter) -> str | None:
    return None if waiter.requester is None else waiter.requester.connection

"""Holds the reads of this node's clients until the state is fresh enough.

Linearizable reads that wait together share one read index (dissertation 6.4): from this node if it leads,
else from its leader. A read index also serves the reads of all earlier requests. A request that may be lost
is therefore followed by another but stays valid, since its response may only be slow.
"""

from __future__ import annotations

import heapq
from collections.abc import Callable
from dataclasses import dataclass, field

from kvraft.api import errors
from kvraft.api.errors import RequestError
from kvraft.node.settings import NodeSettings
from kvraft.raft.types import Index

OnFresh = Callable[[RequestError | None], None]
"""Called once, in the owner's thread: None when the state may be read *now*."""


@dataclass(frozen=True)
class Reader:
    """A waiting read."""

    accepted_ms: int
    on_fresh: OnFresh


@dataclass(frozen=True)
class _Asked:
    """The reads that share one outstanding request for a read index."""

    asked_ms: int
    readers: list[Reader]


@dataclass(order=True)
class _Waiting:
    """A heap item: reads that wait `until` an index or revision is applied. `number` breaks ties."""

    until: int
    number: int
    deadline_ms: int = field(compare=False)
    readers: list[Reader] = field(compare=False)


class Reads:
    """The waiting reads of one node."""

    __slots__ = (
        "_asked",
        "_by_index",
        "_by_revision",
        "_must_retry",
        "_new",
        "_next_id",
        "_settings",
        "in_flight",
        "slack_ms",
    )

    def __init__(self, settings: NodeSettings, first_read_id: int) -> None:
        """`first_read_id` must differ at every start. A late response to the previous process could otherwise
        give new reads a stale index."""
        self._settings = settings
        self._next_id = first_read_id
        self._new: list[Reader] = []
        self._asked: dict[int, _Asked] = {}
        self._must_retry = False
        self._by_index: list[_Waiting] = []
        self._by_revision: list[_Waiting] = []
        self.in_flight = 0
        """The number of reads that have been accepted and not completed."""
        self.slack_ms = 0
        """Extends the timeouts on slow disks (`kvraft.node.health.latency`)."""

    @property
    def has_new(self) -> bool:
        """Whether a request for a read index is due."""
        return bool(self._new) or self._must_retry

    @property
    def waits(self) -> bool:
        """Whether a read waits for what this node has not applied."""
        return bool(self._by_index or self._by_revision)

    @property
    def waits_for_index(self) -> bool:
        """Whether a read has received its read index, which is not applied yet."""
        return bool(self._by_index)

    def accept(self, reader: Reader) -> None:
        """Queues a linearizable read. It cannot join an outstanding request, whose index may predate a write
        that has been acknowledged since."""
        self.in_flight += 1
        self._new.append(reader)

    def wait_for_revision(self, revision: int, reader: Reader) -> None:
        """Queues a read that must see at least `revision`."""
        self.in_flight += 1
        deadline_ms = reader.accepted_ms + self._settings.revision_timeout_ms
        heapq.heappush(self._by_revision, _Waiting(revision, self._take_id(), deadline_ms, [reader]))

    def begin_request(self, now_ms: int) -> int:
        """Groups all new reads under one request for a read index, and returns its ID."""
        read_id = self._take_id()
        self._asked[read_id] = _Asked(now_ms, self._new)
        self._new, self._must_retry = [], False
        return read_id

    def answered(self, read_id: int, index: Index) -> None:
        """Lets the reads of this request and of earlier ones run once `index` is applied."""
        while read_id in self._asked:
            asked = self._asked.pop(next(iter(self._asked)))
            if asked.readers:
                deadline_ms = asked.asked_ms + self._settings.revision_timeout_ms
                heapq.heappush(self._by_index, _Waiting(index, self._take_id(), deadline_ms, asked.readers))

    def refused(self, read_id: int) -> None:
        """Requeues the reads of a request that was refused."""
        asked = self._asked.pop(read_id, None)
        if asked is not None:
            self._new = asked.readers + self._new

    def run(self, applied_index: Index, revision: int) -> None:
        """Calls back every read whose index or revision has been reached."""
        self._run_until(self._by_index, applied_index)
        self._run_until(self._by_revision, revision)

    def _run_until(self, heap: list[_Waiting], reached: int) -> None:
        while heap and heap[0].until <= reached:
            for reader in heapq.heappop(heap).readers:
                self._answer(reader, None)

    def expire(self, now_ms: int, leaderless_ms: int, revision: int) -> None:
        """Retries lost requests, and fails the reads that have timed out. `leaderless_ms`: for how long no
        leader has been known."""
        leaderless = leaderless_ms >= self._settings.leaderless_timeout_ms + self.slack_ms
        limit_ms = self._settings.admission_timeout_ms + self.slack_ms
        late = [reader for reader in self._new if leaderless or now_ms - reader.accepted_ms >= limit_ms]
        if late:
            self._new = [] if leaderless else [r for r in self._new if now_ms - r.accepted_ms < limit_ms]
        # The election timeout reflects the round-trip time, of which a follower's read takes up to three.
        response_ms = max(limit_ms, self._settings.leaderless_timeout_ms // 2)
        late += self._take_unanswered(now_ms, 0 if leaderless else response_ms)
        if leaderless:
            # Without a leader, the entries that these reads wait for will not arrive.
            late.extend(reader for waiting in self._by_index for reader in waiting.readers)
            self._by_index = []
        for reader in late:
            self._answer(reader, errors.no_leader(now_ms - reader.accepted_ms))
        for waiting in _take_expired(self._by_index, now_ms - self.slack_ms):
            for reader in waiting.readers:
                self._answer(reader, errors.read_index_not_reached(now_ms - reader.accepted_ms))
        for waiting in _take_expired(self._by_revision, now_ms - self.slack_ms):
            for reader in waiting.readers:
                self._answer(reader, errors.revision_not_reached(waiting.until, revision))

    def _take_unanswered(self, now_ms: int, limit_ms: int) -> list[Reader]:
        """Returns the reads of overdue requests that have waited for `limit_ms`, and retries the others."""
        late: list[Reader] = []
        self._must_retry = False
        for read_id, asked in list(self._asked.items()):
            if now_ms - asked.asked_ms < self._settings.read_retry_ms:
                self._must_retry = False  # this request serves as the retry
                break
            late += [each for each in asked.readers if now_ms - each.accepted_ms >= limit_ms]
            asked.readers[:] = [each for each in asked.readers if now_ms - each.accepted_ms < limit_ms]
            self._must_retry |= bool(asked.readers)
            if not self._must_retry:
                del self._asked[read_id]
        return late

    def fail_all(self, error: RequestError) -> None:
        """Fails every waiting read."""
        readers = self._new
        for asked in self._asked.values():
            readers.extend(asked.readers)
        for waiting in (*self._by_index, *self._by_revision):
            readers.extend(waiting.readers)
        self._new, self._by_index, self._by_revision = [], [], []
        self._asked.clear()
        for reader in readers:
            self._answer(reader, error)

    def _answer(self, reader: Reader, error: RequestError | None) -> None:
        self.in_flight -= 1
        reader.on_fresh(error)

    def _take_id(self) -> int:
        self._next_id = (self._next_id + 1) % (1 << 63)
        return self._next_id


def _take_expired(heap: list[_Waiting], now_ms: int) -> list[_Waiting]:
    """Removes and returns the expired items. The heap is not ordered by deadline, so this scans it."""
    expired = [waiting for waiting in heap if waiting.deadline_ms <= now_ms]
    if expired:
        heap[:] = [waiting for waiting in heap if waiting.deadline_ms > now_ms]
        heapq.heapify(heap)
    return expired

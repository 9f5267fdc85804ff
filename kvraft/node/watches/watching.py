"""The watches of this node's clients, their pending events and their progress.

A *feed* hands batches of changes to its watches, as a paced job. Watches that have caught up are in the
*live* feed, which gets an entry's changes as it is applied. Lagging watches read the history together, in a
*pass*, so 10,000 watches that return after an outage cost one scan. One that begins to lag waits for the next
pass.

A stream buffers references to batches, in order, and selects a watch's changes only when they are sent. A
watch whose stream is full is *parked*: it keeps only its position, and resumes from the history once the
stream has been read. A slow reader therefore costs one buffer and delays no other watch, and fails only if
its position is compacted. Every watch is thus described by one revision, the first not yet queued, from which
any node can resume it.

Everything runs in the event loop's thread, without a clock or network I/O.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Generator, Iterator, Sequence
from dataclasses import dataclass
from operator import attrgetter
from weakref import WeakValueDictionary

from kvraft.api.errors import RequestError
from kvraft.api.limits import NODE_WATCHES_MAX, STREAM_WATCHES_MAX
from kvraft.api.reasons import Reason
from kvraft.node.connection_limits import CONNECTION, ConnectionLimit
from kvraft.node.pacing import WORK_MAX, Pacer, Steps
from kvraft.node.watches.batches import Batch, extend_batches
from kvraft.node.watches.presence import PresenceSubscriptions
from kvraft.node.watches.watched_keys import RowRange, WatchedKeys
from kvraft.storage.interfaces import Change, HistoryCompactedError, StateStore

STREAM_BYTES_MAX = 1 << 20
"""The limit on a stream's buffered events. The last batch may exceed it, because no revision is split."""
NODE_BYTES_MAX = 16 << 20
"""The streams with buffered events get at most an equal share of this."""
BACKLOG_BYTES_MAX = 16 << 20
"""If the live feed is further behind than this, it continues from the history."""
REFERENCE_BYTES = 200
"""The memory of one batch for one watch in a buffer."""
RANGE_WORK = 8
"""The cost of adding or removing a watched range (`kvraft.node.pacing`)."""
_NOT_KEPT = (
    "concurrent writes have removed more values than this node could keep; read the keys and watch from the "
    "revision after that read"
)


@dataclass(frozen=True, slots=True, kw_only=True)
class WatchOrder:
    """The parameters of a watch request."""

    watch_id: int
    bounds: RowRange
    more_bounds: tuple[RowRange, ...] = ()
    """Further disjoint ranges. The events of all ranges are delivered in one order."""
    start_revision: int = 0
    """The first revision that is wanted; 0: the next one."""
    previous: bool = False
    """Whether the rows before the changes are wanted."""
    puts: bool = True
    deletes: bool = True
    progress: bool = False
    """Whether to send periodic progress notifications."""


@dataclass(frozen=True, slots=True)
class Created:
    """The watch was created."""

    watch_id: int
    revision: int


@dataclass(slots=True)
class Events:
    """The next batches of a watch, which has their matching changes from `first_revision` on."""

    watch: Watch
    first_revision: int
    batches: list[Batch]
    size_bytes: int
    """The size of the batches."""

    @property
    def watch_id(self) -> int:
        return self.watch.order.watch_id

    def selected(self) -> Iterator[tuple[Batch, Sequence[int]]]:
        """Yields each batch with the positions of the watch's changes."""
        for batch in self.batches:
            yield batch, batch.select(self.watch.ranges, self.watch.kinds, self.first_revision)


@dataclass(frozen=True, slots=True)
class Progress:
    """The watch was sent everything up to `revision`."""

    watch_id: int
    revision: int


@dataclass(frozen=True, slots=True, kw_only=True)
class Canceled:
    """The watch has ended."""

    watch_id: int
    revision: int
    """The watch was sent everything up to this revision."""
    reason: Reason
    message: str
    resume_revision: int = 0
    oldest_revision: int = 0


Delivery = Created | Events | Progress | Canceled


class Watch:
    """One watch of a stream. Until it ends, it is in a feed, waits for a pass or is parked."""

    __slots__ = ("feed", "is_quiet", "kinds", "order", "position", "ranges", "stream")

    def __init__(self, stream: WatchStream, order: WatchOrder, position: int) -> None:
        self.stream = stream
        self.order = order
        self.ranges = sorted((order.bounds, *order.more_bounds))
        """Each counts toward the node's limit."""
        self.kinds = order.puts, order.deletes
        self.position = position
        """The first wanted revision. A batch without events for the watch does not advance it, which would
        cost a write for each watch."""
        self.feed: _Feed | None = None
        self.is_quiet = False
        """Whether it has had no events since the last `notify_quiet`."""

    @property
    def resume_revision(self) -> int:
        """The first revision that has not been queued."""
        return self.position if self.feed is None else max(self.position, self.feed.cursor)

    @property
    def work(self) -> int:
        """The cost of entering or leaving a feed."""
        return RANGE_WORK * len(self.ranges)

    def move(self, feed: _Feed | None) -> None:
        """Leaves its feed, if it has one, and enters another."""
        if self.feed is not None:
            self.position = self.resume_revision
            del self.feed.watches[self]
            for bounds in self.ranges:
                self.feed.index.remove(bounds, self)
        self.feed = feed
        if feed is not None:
            feed.watches[self] = None
            for bounds in self.ranges:
                feed.index.add(bounds, self)


class _Feed:
    """Watches that get the same batches."""

    __slots__ = ("backlog", "cursor", "horizon", "index", "watches")

    def __init__(self, cursor: int) -> None:
        self.watches: dict[Watch, None] = {}
        self.index = WatchedKeys[Watch]()
        self.restart(cursor)

    def restart(self, cursor: int) -> None:
        self.cursor = cursor
        """Every watch has been given the revisions before this one."""
        self.backlog: list[Batch] = []
        self.horizon = cursor
        """The first revision that has not been put into the backlog."""


class WatchHub:
    """All watches of a node."""

    def __init__(self, state: StateStore, revision: int, pacer: Pacer) -> None:
        """`state` is at `revision`, and must already record its history."""
        self._state = state
        self.revision = revision
        self.pacer = pacer
        self.limit = ConnectionLimit(NODE_WATCHES_MAX)
        """The limit on watched ranges."""
        self.presence = PresenceSubscriptions(pacer)
        self.revocations = 0
        """Grows whenever the state may have revoked tokens of end users."""
        self._live, self._pass = _Feed(revision + 1), _Feed(0)
        self._waiting: dict[Watch, None] = {}
        self._ahead: list[Watch] = []
        """The waiting watches whose position the pass will reach, the nearest last."""
        self._batches = WeakValueDictionary[int, Batch]()
        """The batches in use, by their first revision. Otherwise each pass would leave a copy in a buffer."""
        self._is_feeding = False
        self._streams: dict[WatchStream, None] = {}
        self.busy_streams = 0
        """The number of streams with buffered events."""
        self.is_shut = False
        self.on_added: Callable[[], None] = lambda: None
        """Called after a watch has been created."""

    def open_stream(self, on_ready: Callable[[], None]) -> WatchStream:
        """Opens a stream. `on_ready` is called whenever there is something to take."""
        stream = WatchStream(self, on_ready)
        self._streams[stream] = None
        stream.is_ending = self.is_shut
        return stream

    @property
    def is_used(self) -> bool:
        """Whether any client watches keys, sessions or presence."""
        return self.limit.taken > 0 or self.presence.limit.taken > 0

    def publish(self, revisions: Sequence[tuple[int, Sequence[Change]]], revision: int) -> None:
        """Passes on an applied entry's changes, which the history has recorded. `revision` is the state's new
        one."""
        live, before, self.revision = self._live, self.revision, revision
        if not live.watches:
            live.restart(revision + 1)
            return
        if live.horizon > before and sum(batch.size_bytes for batch in live.backlog) < BACKLOG_BYTES_MAX:
            extend_batches(live.backlog, revisions)
            live.horizon = revision + 1
        self._feed(self.pacer.run)

    def replace_state(self, state: StateStore, revision: int) -> None:
        """Continues with an installed snapshot. This node has no history of the skipped revisions, so a watch
        that needs them ends with COMPACTED. The client may resume it at another node."""
        if revision < self.revision:  # the old state had diverged, so its watches are being canceled
            self._live = _Feed(revision + 1)
        self._state, self.revision = state, revision
        self._batches.clear()
        self.revocations += 1
        self.presence.mark_all()
        self._feed(self.pacer.run_later)

    def shut_down(self, why: str = "this node is stopping") -> None:
        """Ends every watch and every stream; new ones end at once, until `reopen`."""
        self.is_shut = True
        self.presence.mark_all()
        message = f"{why}; watch again at another node"
        self.pacer.for_each(self._streams, lambda stream: stream.end(Reason.SHUTTING_DOWN, message), 1)

    def reopen(self) -> None:
        """Accepts streams again after `shut_down`."""
        self.is_shut = False

    # --- for the streams ------------------------------------------------------------------------

    def add(self, stream: WatchStream, order: WatchOrder) -> None:
        """Creates a watch and queues `Created`, or queues `Canceled` if its start is compacted or a limit is
        reached."""
        oldest_revision = self._state.history.oldest_revision
        watch = Watch(stream, order, order.start_revision or self.revision + 1)
        refused: Reason | None = None
        message = ""
        if watch.position < oldest_revision:
            refused = Reason.COMPACTED
            message = _compacted(watch.position, oldest_revision)
        elif len(stream.watches) >= STREAM_WATCHES_MAX:
            refused = Reason.TOO_MANY_WATCHES
            message = f"a stream has at most {STREAM_WATCHES_MAX:,} watches; open another one"
        elif not self.limit.take(stream.connection, len(watch.ranges)):
            refused = Reason.TOO_MANY_WATCHES
            message = f"{self.limit.refusal(stream.connection, 'watches')}; use another node"
        if refused is not None:
            stream.refuse(order.watch_id, refused, message, oldest_revision=oldest_revision)
            return
        stream.watches[order.watch_id] = watch
        stream.queue(Created(order.watch_id, self.revision))
        self._place(watch)
        self.on_added()

    def cancel(self, watch: Watch, reason: Reason, message: str) -> None:
        """Ends a watch, and queues `Canceled` with the revision from which the client can resume it."""
        watch.move(None)
        self._waiting.pop(watch, None)
        watch.stream.parked.pop(watch, None)
        del watch.stream.watches[watch.order.watch_id]
        self.limit.give_back(watch.stream.connection, len(watch.ranges))
        watch.stream.queue(
            Canceled(
                watch_id=watch.order.watch_id,
                revision=min(watch.position - 1, self.revision),
                reason=reason,
                message=message,
                resume_revision=watch.position,
                oldest_revision=self._state.history.oldest_revision,
            )
        )

    def progress(self, watch: Watch) -> None:
        """Queues a watch's progress. It is capped at the state's revision, because a watch may start in the
        future."""
        watch.stream.queue(Progress(watch.order.watch_id, min(watch.resume_revision - 1, self.revision)))

    def unpark(self, stream: WatchStream) -> None:
        """Resumes a stream's parked watches from their positions."""
        self._waiting.update(stream.parked)
        stream.parked.clear()
        self._feed(self.pacer.run_later)

    def forget(self, stream: WatchStream) -> None:
        """Drops a stream that is closed."""
        self._streams.pop(stream, None)

    # --- feeds ----------------------------------------------------------------------------------

    def _place(self, watch: Watch) -> None:
        """Makes a new watch live, or has it wait for the next pass."""
        if watch.position >= self._live.horizon:
            watch.move(self._live)
        else:
            self._waiting[watch] = None
            self._feed(self.pacer.run_later)

    def _feed(self, run: Callable[[Steps], None]) -> None:
        """Starts the job that serves both feeds, unless it is running. One that will read the history starts
        later, so that more watches share it, and so that no caller gets its storage errors."""
        if not self._is_feeding:
            self._is_feeding = True
            run(self._serve_feeds())

    def _serve_feeds(self) -> Steps:
        """Alternates between the feeds. The pass gets twice the batches, so that it catches up."""
        try:
            while self._live.cursor <= self.revision or self._pass.watches or self._waiting:
                if self._live.cursor <= self.revision:
                    yield from self._read(self._live)
                    yield from self._deliver(self._live)
                for _ in range(2):
                    if self._pass.watches or self._waiting:
                        yield from self._advance_pass()
        finally:
            self._is_feeding, self._ahead = False, []

    def _advance_pass(self) -> Steps:
        """Delivers the next batch of the pass. It skips revisions that none of its watches needs, and makes
        them live when it has reached the live feed."""
        feed = self._pass
        if not feed.watches:
            if not self._ahead:
                self._ahead = sorted(self._waiting, key=attrgetter("position"), reverse=True)
                yield len(self._ahead) // 16
            feed.restart(self._ahead[-1].position)
        yield from self._admit(feed.cursor + 1)
        if feed.cursor >= self._live.cursor:
            for watch in list(feed.watches):
                if watch.feed is feed and feed.cursor >= self._live.cursor:  # an empty feed skips ahead
                    watch.move(self._live)
                yield 2 * watch.work
        elif feed.watches:
            yield from self._read(feed)
            yield from self._admit(feed.horizon)
            yield from self._deliver(feed)

    def _admit(self, revision: int) -> Steps:
        """Adds to the pass the watches ahead of it that need a revision before this one."""
        while self._ahead and self._ahead[-1].position < revision:
            if (watch := self._ahead.pop()) in self._waiting:
                del self._waiting[watch]
                watch.move(self._pass)
            yield watch.work

    def _read(self, feed: _Feed) -> Steps:
        """Fills an empty backlog from the history."""
        if feed.backlog or feed.horizon > self.revision:
            return
        if (batch := self._batches.get(feed.horizon)) is not None:
            feed.backlog, feed.horizon = [batch], batch.revisions[-1] + 1
            return
        first = feed.horizon
        try:
            revisions = yield from self._read_revisions(first)
        except HistoryCompactedError as error:
            yield from self._skip_to(feed, error.oldest_revision)
            return
        if feed.horizon == first:  # otherwise it has lost all its watches, and has skipped ahead
            extend_batches(feed.backlog, revisions)
            feed.horizon = revisions[-1][0] + 1 if revisions else self.revision + 1
            yield sum(batch.size_bytes for batch in feed.backlog) >> 9

    def _read_revisions(self, first: int) -> Generator[int, None, list[tuple[int, Sequence[Change]]]]:
        """Returns a slice of the history. A large revision takes several steps."""
        revisions = self._state.read_history(first, 0)
        while revisions and not revisions[-1][1]:
            revision, changes = revisions[-2]
            yield WORK_MAX
            (_, more), *later = self._state.read_history(revision, len(changes))
            revisions[-2:] = [(revision, [*changes, *more]), *later]
        return revisions

    def _skip_to(self, feed: _Feed, oldest: int) -> Steps:
        """Moves a feed over compacted revisions, and ends the watches that needed them."""
        if feed is self._pass:
            yield from self._admit(oldest)
        for watch in list(feed.watches):
            if watch.feed is feed and watch.resume_revision < oldest:
                self.cancel(watch, Reason.COMPACTED, _compacted(watch.resume_revision, oldest))
            yield watch.work
        feed.horizon = max(feed.horizon, oldest)

    def _deliver(self, feed: _Feed) -> Steps:
        """Gives the next batch of a feed to the watches that it has changes for."""
        if feed.backlog:
            batch = feed.backlog.pop(0)
            if (shared := self._batches.setdefault(batch.revisions[0], batch)).size_bytes == batch.size_bytes:
                batch = shared
            for kind, (keys, _) in enumerate(batch.by_kind):
                for watches in feed.index.matching(keys):
                    for watch in list(watches):
                        is_due = watch.feed is feed and watch.position <= batch.revisions[-1]
                        yield watch.stream.offer(watch, batch) if is_due and watch.kinds[kind] else 1
                    yield 1
            yield len(batch.changes) // 4
        feed.cursor = feed.backlog[0].revisions[0] if feed.backlog else feed.horizon


class WatchStream:
    """The watches of one client stream, and its buffered output."""

    __slots__ = (
        "_held",
        "_hub",
        "_queue",
        "_queued_bytes",
        "connection",
        "is_ending",
        "on_ready",
        "parked",
        "watches",
    )

    def __init__(self, hub: WatchHub, on_ready: Callable[[], None]) -> None:
        self._hub = hub
        self.on_ready = on_ready
        self.connection = CONNECTION.get()
        self.watches: dict[int, Watch] = {}
        self.parked: dict[Watch, None] = {}
        self._queue: deque[Delivery] = deque()
        self._held: dict[Batch, int] = {}
        """The number of references to each batch in the queue. Its size counts once."""
        self._queued_bytes = 0
        self.is_ending = False

    @property
    def has_ended(self) -> bool:
        """Whether nothing follows its buffered output."""
        return self.is_ending and not self.watches

    def create(self, order: WatchOrder) -> None:
        """Starts a watch, and responds with `Created` or `Canceled`. Raises RequestError if the ID is in use,
        because a `Canceled` would seem to end that watch."""
        if order.watch_id in self.watches:
            raise RequestError(
                Reason.INVALID_ARGUMENT,
                f"create.watch_id is {order.watch_id}, which is already in use on this stream",
                field="create.watch_id",
            )
        if self.is_ending:
            self.refuse(
                order.watch_id, Reason.SHUTTING_DOWN, "this node is stopping or unhealthy; use another node"
            )
        else:
            self._hub.add(self, order)

    def refuse(self, watch_id: int, reason: Reason, message: str, *, oldest_revision: int = 0) -> None:
        """Queues `Canceled` for a watch that was never created."""
        self.queue(
            Canceled(
                watch_id=watch_id,
                revision=self._hub.revision,
                reason=reason,
                message=message,
                oldest_revision=oldest_revision,
            )
        )

    def cancel(self, watch_id: int) -> None:
        """Ends a watch and responds with `Canceled`. An unknown ID is ignored, because its watch may just
        have ended."""
        watch = self.watches.get(watch_id)
        if watch is not None:
            self._hub.cancel(watch, Reason.CANCELED, "cancelled by the client")

    def progress(self) -> None:
        """Queues the progress of every watch."""
        for watch in self.watches.values():
            self._hub.progress(watch)

    def notify_quiet(self) -> None:
        """Queues the progress of each watch that has asked for it and has had no events since the last call.
        Parked watches are skipped, because their stream is not being read."""
        for watch in self.watches.values():
            if watch.is_quiet and watch.order.progress and watch not in self.parked:
                self._hub.progress(watch)
            watch.is_quiet = True

    def end(self, reason: Reason, message: str) -> None:
        """Cancels every watch. The stream ends after its buffered output."""
        self.is_ending = True
        self._hub.pacer.run(self._cancel_all(reason, message))
        self.on_ready()

    def _cancel_all(self, reason: Reason, message: str) -> Steps:
        for watch in list(self.watches.values()):
            if watch.order.watch_id in self.watches:
                self._hub.cancel(watch, reason, message)
                yield watch.work

    def take(self) -> Delivery | None:
        """Returns the next delivery to send, or None."""
        # Waits for half of the buffer, so that a watch is not parked again after every delivery.
        if self.parked and not self.is_ending and self._queued_bytes <= self._bytes_max // 2:
            self._hub.unpark(self)
        if not self._queue:
            return None
        delivery = self._queue.popleft()
        if isinstance(delivery, Events):
            for batch in delivery.batches:
                self._count(batch, -1)
        return delivery

    @property
    def is_behind(self) -> bool:
        """Whether the client's commands must wait, because their responses would grow the buffer without
        limit."""
        return len(self._queue) >= STREAM_WATCHES_MAX

    def close(self) -> None:
        """Ends the stream's watches: the client is gone."""
        self._hub.forget(self)
        self._hub.pacer.run(self._discard())

    def _discard(self) -> Steps:
        self.is_ending = True
        yield from self._cancel_all(Reason.CANCELED, "")
        while self.take() is not None:
            yield 1

    # --- for the hub ----------------------------------------------------------------------------

    def queue(self, delivery: Delivery) -> None:
        self._queue.append(delivery)
        self.on_ready()

    def offer(self, watch: Watch, batch: Batch) -> int:
        """Buffers a batch for a watch, or parks the watch before it. Returns the work."""
        if watch.order.previous and batch.without_previous:
            selected = batch.select(watch.ranges, watch.kinds, watch.position)
            if not batch.without_previous.isdisjoint(selected):
                self._hub.cancel(watch, Reason.COMPACTED, _NOT_KEPT)
                return watch.work + len(batch.changes) // 4
        if self._queued_bytes >= self._bytes_max and batch not in self._held:
            watch.move(None)
            self.parked[watch] = None
            return watch.work
        self._count(batch, 1)
        last = self._queue[-1] if self._queue else None
        # The first live batch of a watch can overlap the last one of its pass.
        if isinstance(last, Events) and last.watch is watch and watch.position <= batch.revisions[0]:
            last.batches.append(batch)
            last.size_bytes += batch.size_bytes
        else:
            self.queue(Events(watch, watch.position, [batch], batch.size_bytes))
        if watch.position <= batch.revisions[0]:  # otherwise all matches may precede its start
            watch.is_quiet = False
        watch.position = batch.revisions[-1] + 1
        return 1

    @property
    def _bytes_max(self) -> int:
        return min(STREAM_BYTES_MAX, NODE_BYTES_MAX // (self._hub.busy_streams + 1))

    def _count(self, batch: Batch, change: int) -> None:
        """Adds (1) or removes (-1) a reference to a batch."""
        was_busy, before = bool(self._held), self._held.pop(batch, 0)
        if after := before + change:
            self._held[batch] = after
        self._queued_bytes += change * (REFERENCE_BYTES + (0 if before and after else batch.size_bytes))
        self._hub.busy_streams += bool(self._held) - was_busy


def _compacted(position: int, oldest_revision: int) -> str:
    return (
        f"revision {position} is older than the history of this node, which starts at revision "
        f"{oldest_revision}; read the keys and watch from the revision after that read, or try another node"
    )

"""The watches of this node's clients, their pending events and their progress.

A watch that has caught up is *live*: it gets an entry's changes in the turn that applies it. Lagging watches
read the history together, in a *pass* of small slices (`WatchHub.catch_up`), so 10,000 watches that return
after an outage cost one scan. A watch that needs revisions before the pass's cursor waits for the next pass.

Events are buffered in their stream, in order, up to `STREAM_BYTES_MAX`. A watch whose stream is full is
*parked*: it keeps only its position, and resumes from the history once the stream has been read. A slow
reader therefore costs one buffer and delays no other watch, and fails only if its position is compacted.
Every watch is thus described by one revision, the first not yet queued, from which any node can resume it.

Everything runs synchronously in the event loop's thread, without a clock or network I/O.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from enum import Enum, auto

from kvraft.api.errors import RequestError
from kvraft.api.limits import NODE_WATCHES_MAX, STREAM_WATCHES_MAX
from kvraft.api.reasons import Reason
from kvraft.node.connection_limits import CONNECTION, ConnectionLimit
from kvraft.node.watches.presence import PresenceSubscriptions
from kvraft.node.watches.watched_keys import RowRange, WatchedKeys
from kvraft.storage.interfaces import Change, HistoryCompactedError, StateStore

STREAM_BYTES_MAX = 1 << 20
"""The limit on a stream's buffered events. The last revision may exceed it, because none is ever split."""
MERGED_BYTES_MAX = 64 << 10
"""Consecutive events of one watch are merged into one delivery up to this size."""
CHANGE_OVERHEAD_BYTES = 64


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

    @property
    def ranges(self) -> tuple[RowRange, ...]:
        """All of its ranges. Each counts toward the node's limit."""
        return (self.bounds, *self.more_bounds)


@dataclass(frozen=True, slots=True)
class Created:
    """The watch was created."""

    watch_id: int
    revision: int


@dataclass(slots=True)
class Events:
    """A watch's matching changes, by whole revisions in ascending order."""

    watch_id: int
    previous: bool
    revisions: list[tuple[int, Sequence[Change]]]
    size_bytes: int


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


class _Place(Enum):
    NOWHERE = auto()
    """Between two places, or ended."""
    LIVE = auto()
    """Receives changes as they are applied."""
    PASSING = auto()
    """Receives changes from the current pass through the history."""
    WAITING = auto()
    """Waits for the next pass."""
    PARKED = auto()
    """Waits until its stream is read."""


class Watch:
    """One watch of a stream."""

    __slots__ = ("is_quiet", "order", "place", "position", "stream")

    def __init__(self, stream: WatchStream, order: WatchOrder, position: int) -> None:
        self.stream = stream
        self.order = order
        self.position = position
        """The first wanted revision. It is not advanced while the watch is live or passing, which would cost
        a write for each watch and revision (see `WatchHub._resume_revision`)."""
        self.place = _Place.NOWHERE
        self.is_quiet = False
        """Whether it has had no events since the last `notify_quiet`."""


class WatchHub:
    """All watches of a node."""

    def __init__(self, state: StateStore, revision: int) -> None:
        """`state` is at `revision`, and must already record its history."""
        self._state = state
        self.revision = revision
        self.limit = ConnectionLimit(NODE_WATCHES_MAX)
        """The limit on watched ranges."""
        self.presence = PresenceSubscriptions()
        self.revocations = 0
        """Grows whenever the state may have revoked tokens of end users."""
        self._live = WatchedKeys[Watch]()
        self._passing = WatchedKeys[Watch]()
        self._cursor = 0
        """The pass has read everything before this revision."""
        self._waiting: dict[Watch, None] = {}
        self._streams: dict[WatchStream, None] = {}
        self.is_shut = False
        self.on_added: Callable[[], None] = lambda: None
        """Called after a watch has been created."""

    def open_stream(self, on_ready: Callable[[], None]) -> WatchStream:
        """Opens a stream. `on_ready` is called whenever there is something to take or to catch up with."""
        stream = WatchStream(self, on_ready)
        self._streams[stream] = None
        if self.is_shut:
            stream.has_ended = True
        return stream

    @property
    def is_used(self) -> bool:
        """Whether any client watches keys, sessions or presence."""
        return self.limit.taken > 0 or self.presence.limit.taken > 0

    @property
    def lags(self) -> bool:
        """Whether `catch_up` has work."""
        return bool(self._passing.count or self._waiting)

    def publish(self, revisions: Sequence[tuple[int, Sequence[Change]]], revision: int) -> None:
        """Queues an applied entry's changes for the live watches. `revision` is the state's new one."""
        if self._live.count:
            for each, changes in revisions:
                self._deliver(self._live, each, changes)
        self.revision = revision

    def catch_up(self) -> None:
        """Reads the next slice of the pass, for about a millisecond. Raises StorageError."""
        if not self._passing.count:
            self._begin_pass()
        try:
            revisions = self._state.read_history(self._cursor)
        except HistoryCompactedError as error:
            self._skip_to(error.oldest_revision)
            return
        if not revisions:
            # The pass has reached the present. No entry is applied during this call, so nothing is missed.
            for watch in self._passing.all():
                self._leave(watch)
                self._enter(watch, _Place.LIVE)
            return
        for revision, changes in revisions:
            self._deliver(self._passing, revision, changes)
        self._cursor = revisions[-1][0] + 1

    def replace_state(self, state: StateStore, revision: int) -> None:
        """Continues with an installed snapshot. This node has no history of the skipped revisions, so a watch
        that needs them ends with COMPACTED. The client may resume it at another node."""
        watches = [watch for stream in self._streams for watch in stream.watches.values()]
        # The positions are fixed first, because those of live watches follow from the old revision.
        for watch in watches:
            position = self._resume_revision(watch)
            self._leave(watch)
            watch.position = position
        self._state, self.revision = state, revision
        self.revocations += 1
        self.presence.mark_all()
        for watch in watches:
            if watch.position < state.history.oldest_revision:
                self._cancel_compacted(watch)
            else:
                self._place(watch)

    def shut_down(self, why: str = "this node is stopping") -> None:
        """Ends every watch and every stream; new ones end at once, until `reopen`."""
        self.is_shut = True
        self.presence.mark_all()
        for stream in list(self._streams):
            stream.end(Reason.SHUTTING_DOWN, f"{why}; watch again at another node")

    def reopen(self) -> None:
        """Accepts streams again after `shut_down`."""
        self.is_shut = False

    # --- for the streams ------------------------------------------------------------------------

    def add(self, stream: WatchStream, order: WatchOrder) -> None:
        """Creates a watch and queues `Created`, or queues `Canceled` if its start is compacted or a limit is
        reached."""
        revision = self.revision
        oldest_revision = self._state.history.oldest_revision
        position = order.start_revision or revision + 1
        refused: Reason | None = None
        message = ""
        if position < oldest_revision:
            refused = Reason.COMPACTED
            message = _compacted(position, oldest_revision)
        elif len(stream.watches) >= STREAM_WATCHES_MAX:
            refused = Reason.TOO_MANY_WATCHES
            message = f"a stream has at most {STREAM_WATCHES_MAX:,} watches; open another one"
        elif not self.limit.take(stream.connection, len(order.ranges)):
            refused = Reason.TOO_MANY_WATCHES
            message = f"{self.limit.refusal(stream.connection, 'watches')}; use another node"
        if refused is not None:
            stream.refuse(order.watch_id, refused, message, oldest_revision=oldest_revision)
            return
        watch = stream.watches[order.watch_id] = Watch(stream, order, position)
        stream.queue(Created(order.watch_id, revision))
        self._place(watch)
        self.on_added()

    def cancel(self, watch: Watch, reason: Reason, message: str) -> None:
        """Ends a watch, and queues `Canceled` with the revision from which the client can resume it."""
        oldest_revision = self._state.history.oldest_revision
        resume_revision = self._resume_revision(watch)
        self._leave(watch)
        del watch.stream.watches[watch.order.watch_id]
        self.limit.give_back(watch.stream.connection, len(watch.order.ranges))
        watch.stream.queue(
            Canceled(
                watch_id=watch.order.watch_id,
                revision=min(resume_revision - 1, self.revision),
                reason=reason,
                message=message,
                resume_revision=resume_revision,
                oldest_revision=oldest_revision,
            )
        )

    def progress(self, watch: Watch) -> None:
        """Queues a watch's progress. It is capped at the state's revision, because a watch may start in the
        future."""
        sent_to = min(self._resume_revision(watch) - 1, self.revision)
        watch.stream.queue(Progress(watch.order.watch_id, sent_to))

    def unpark(self, stream: WatchStream) -> None:
        """Resumes a stream's parked watches from their positions."""
        for watch in list(stream.parked):
            self._leave(watch)
            self._place(watch)

    def close(self, stream: WatchStream) -> None:
        """Removes a stream and its watches without queuing anything, because its client has gone."""
        for watch in stream.watches.values():
            self._leave(watch)
            self.limit.give_back(stream.connection, len(watch.order.ranges))
        stream.watches.clear()
        self._streams.pop(stream, None)

    # --- places ---------------------------------------------------------------------------------

    def _place(self, watch: Watch) -> None:
        """Makes a watch live, adds it to the current pass, or queues it for the next, according to its
        position."""
        if watch.position > self.revision:
            self._enter(watch, _Place.LIVE)
        elif self._passing.count and watch.position >= self._cursor:
            self._enter(watch, _Place.PASSING)
        else:
            self._enter(watch, _Place.WAITING)

    def _enter(self, watch: Watch, place: _Place) -> None:
        watch.place = place
        match place:
            case _Place.LIVE:
                for bounds in watch.order.ranges:
                    self._live.add(bounds, watch)
            case _Place.PASSING:
                for bounds in watch.order.ranges:
                    self._passing.add(bounds, watch)
            case _Place.WAITING:
                self._waiting[watch] = None
                watch.stream.on_ready()  # the streams' tasks drive `catch_up`
            case _Place.PARKED:
                watch.stream.parked[watch] = None
            case _Place.NOWHERE:
                raise AssertionError("nowhere cannot be entered")

    def _leave(self, watch: Watch) -> None:
        match watch.place:
            case _Place.LIVE:
                for bounds in watch.order.ranges:
                    self._live.remove(bounds, watch)
            case _Place.PASSING:
                for bounds in watch.order.ranges:
                    self._passing.remove(bounds, watch)
            case _Place.WAITING:
                del self._waiting[watch]
            case _Place.PARKED:
                del watch.stream.parked[watch]
            case _Place.NOWHERE:
                pass
        watch.place = _Place.NOWHERE

    def _begin_pass(self) -> None:
        """Starts a pass for all waiting watches, at the oldest of their positions."""
        waiting, self._waiting = self._waiting, {}
        self._cursor = min((watch.position for watch in waiting), default=self.revision + 1)
        for watch in waiting:
            self._enter(watch, _Place.PASSING)

    def _skip_to(self, oldest_revision: int) -> None:
        """Moves the pass over compacted revisions, and ends the watches that needed them."""
        for watch in self._passing.all():
            if self._resume_revision(watch) < oldest_revision:
                self._cancel_compacted(watch)
        self._cursor = oldest_revision

    def _resume_revision(self, watch: Watch) -> int:
        """Returns the first revision that has not been queued for a watch."""
        match watch.place:
            case _Place.LIVE:
                return max(watch.position, self.revision + 1)
            case _Place.PASSING:
                return max(watch.position, self._cursor)
            case _Place.WAITING | _Place.PARKED | _Place.NOWHERE:
                return watch.position

    def _cancel_compacted(self, watch: Watch) -> None:
        position, oldest = self._resume_revision(watch), self._state.history.oldest_revision
        self.cancel(watch, Reason.COMPACTED, _compacted(position, oldest))

    def _deliver(self, index: WatchedKeys[Watch], revision: int, changes: Sequence[Change]) -> None:
        """Queues one revision for the matching watches of an index. A watch gets all of its changes or is
        parked before them, so that it can resume at a revision. A change is (key, row or None if deleted,
        previous row)."""
        due: dict[Watch, list[Change]] = {}
        for change in changes:
            for watch in index.of(change[0]):
                order = watch.order
                if revision >= watch.position and (order.deletes if change[1] is None else order.puts):
                    due.setdefault(watch, []).append(change)
        for watch, wanted in due.items():
            if watch.stream.is_full:
                self._leave(watch)
                watch.position = revision
                self._enter(watch, _Place.PARKED)
            else:
                watch.is_quiet = False
                watch.stream.queue_events(watch.order, revision, wanted)


class WatchStream:
    """The watches of one client stream, and its buffered output."""

    __slots__ = (
        "_hub",
        "_queue",
        "_queued_bytes",
        "connection",
        "has_ended",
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
        self._queued_bytes = 0
        self.has_ended = False
        """Whether the stream ends after its buffered output."""

    def create(self, order: WatchOrder) -> None:
        """Starts a watch, and responds with `Created` or `Canceled`. Raises RequestError if the ID is in use,
        because a `Canceled` would seem to end that watch."""
        if order.watch_id in self.watches:
            raise RequestError(
                Reason.INVALID_ARGUMENT,
                f"create.watch_id is {order.watch_id}, which is already in use on this stream",
                field="create.watch_id",
            )
        if self.has_ended:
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
        for watch in list(self.watches.values()):
            self._hub.cancel(watch, reason, message)
        self.has_ended = True
        self.on_ready()

    def take(self) -> Delivery | None:
        """Returns the next delivery to send, or None."""
        if not self._queue:
            return None
        delivery = self._queue.popleft()
        if isinstance(delivery, Events):
            self._queued_bytes -= delivery.size_bytes
            # Waits for half of the buffer, so that a watch is not parked again after every delivery.
            if self.parked and self._queued_bytes <= STREAM_BYTES_MAX // 2:
                self._hub.unpark(self)
        return delivery

    @property
    def is_behind(self) -> bool:
        """Whether the client's commands must wait, because their responses would grow the buffer without
        limit."""
        return len(self._queue) >= STREAM_WATCHES_MAX

    def close(self) -> None:
        """Ends the stream's watches: the client is gone."""
        self._hub.close(self)

    # --- for the hub ----------------------------------------------------------------------------

    @property
    def is_full(self) -> bool:
        """Whether the buffer accepts no more events."""
        return self._queued_bytes >= STREAM_BYTES_MAX

    def queue(self, delivery: Created | Progress | Canceled) -> None:
        self._queue.append(delivery)
        self.on_ready()

    def queue_events(self, order: WatchOrder, revision: int, changes: Sequence[Change]) -> None:
        """Buffers one revision of a watch, in the last delivery if that is of the same watch and has room."""
        size_bytes = sum(
            CHANGE_OVERHEAD_BYTES + len(key) + len(row or b"") + len(previous or b"")
            for key, row, previous in changes
        )
        self._queued_bytes += size_bytes
        last = self._queue[-1] if self._queue else None
        if (
            isinstance(last, Events)
            and last.watch_id == order.watch_id
            and last.size_bytes + size_bytes <= MERGED_BYTES_MAX
        ):
            last.revisions.append((revision, changes))
            last.size_bytes += size_bytes
            return
        self._queue.append(Events(order.watch_id, order.previous, [(revision, changes)], size_bytes))
        self.on_ready()


def _compacted(position: int, oldest_revision: int) -> str:
    return (
        f"revision {position} is older than the history of this node, which starts at revision "
        f"{oldest_revision}; read the keys and watch from the revision after that read, or try another node"
    )

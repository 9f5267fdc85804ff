"""One receiver's stream: its attachments and its ordered output.

The stream reads messages from the state only when its buffer is empty (`take`), one attachment at a time. A
slow reader therefore needs bounded memory, and no attachment starves.
"""

from __future__ import annotations

from collections import OrderedDict, deque
from collections.abc import Callable

from kvraft.node.connection_limits import CONNECTION
from kvraft.node.deliveries.acknowledgements import NEVER_MS
from kvraft.node.deliveries.attachment import Attachment
from kvraft.node.deliveries.events import Delivered, StreamEvent

STREAM_BYTES_MAX = 64 << 10
"""The limit on a stream's buffered messages. The last one may exceed it."""
STREAM_EVENTS_MAX = 1_000
"""With this many buffered events, a stream's commands are no longer read."""
READER_TIMEOUT_MS = 60_000
"""A stream is closed if it has output and is not read for this long."""
PAUSE_MS = 5_000
"""A longer gap between two turns means that the node itself was paused."""


class DeliveryStream:
    """The attachments of one receiver's stream."""

    __slots__ = (
        "_on_close",
        "_queue",
        "_queued_bytes",
        "_stalled",
        "attachments",
        "connection",
        "due",
        "has_ended",
        "on_ready",
        "was_interrupted",
    )

    def __init__(
        self, stalled: Stalled, *, on_ready: Callable[[], None], on_close: Callable[[DeliveryStream], None]
    ) -> None:
        self._stalled = stalled
        self._on_close = on_close
        self._queue: deque[StreamEvent] = deque()
        self._queued_bytes = 0
        self.connection = CONNECTION.get()
        self.attachments: dict[int, Attachment] = {}
        self.due: OrderedDict[Attachment, None] = OrderedDict()
        """The attachments that may have something to send, in round-robin order."""
        self.has_ended = False
        """Whether the stream rejects new attachments. It is over once the others have been removed."""
        self.on_ready = on_ready
        self.was_interrupted = False
        """Set when its attachments are closed with NOT_LEADER, for those that it has in other cells."""

    def take(self) -> StreamEvent | None:
        """Returns the next event to send, or None. Raises StorageError."""
        while not self._queue and self.due:
            attachment, _ = self.due.popitem(False)
            attachment.fill()
        if not self._queue:
            self._stalled.pop(self, None)
            return None
        event = self._queue.popleft()
        if isinstance(event, Delivered):
            self._queued_bytes -= event.size_bytes
        if self._stalled.get(self) != self._stalled.now_ms:
            self._stalled.has_taken(self)
        return event

    @property
    def is_behind(self) -> bool:
        """Whether the client's commands must wait, because their responses would grow the buffer without
        limit."""
        return len(self._queue) >= STREAM_EVENTS_MAX

    def close(self) -> None:
        """Closes the stream after the receiver has gone. Its remaining attachments count as broken off."""
        self._on_close(self)

    # --- for its attachments --------------------------------------------------------------------

    @property
    def is_full(self) -> bool:
        """Whether the buffer accepts no more messages."""
        return self._queued_bytes >= STREAM_BYTES_MAX

    @property
    def is_empty(self) -> bool:
        return not self._queue

    def queue(self, event: StreamEvent) -> None:
        if isinstance(event, Delivered):
            self._queued_bytes += event.size_bytes
        self._queue.append(event)
        self._stalled.waits(self)
        self.on_ready()

    def queue_unless_last(self, event: Delivered) -> None:
        """Queues an event, unless an equal one is the last that waits."""
        if not self._queue or self._queue[-1] != event:
            self.queue(event)

    def mark(self, attachment: Attachment) -> None:
        """Schedules an attachment for `Attachment.fill`, because it may have something to send."""
        self.due[attachment] = None
        self._stalled.waits(self)
        self.on_ready()

    def oldest_unanswered(self, attachment: Attachment) -> int | None:
        """Returns the oldest message that the receiver has not answered. Those still in the buffer are
        excluded, because they cannot have caused its failure."""
        attachment_id = attachment.order.attachment_id
        unsent = set()
        for event in self._queue:  # only an empty buffer is filled, so stored messages come first
            if not (isinstance(event, Delivered) and event.seq and event.attachment_id == attachment_id):
                break
            unsent.add(event.seq)
        attachment.settle()
        unanswered = [seq for seq, message in attachment.in_flight.items() if not message.is_answered]
        return min(
            [seq for seq in unanswered if seq > attachment.ack_floor and seq not in unsent], default=None
        )

    def forget(self, attachment: Attachment) -> None:
        """Drops an attachment, which has ended."""
        del self.attachments[attachment.order.attachment_id]
        self.due.pop(attachment, None)


class Stalled(dict[DeliveryStream, int]):
    """The streams with pending output, and since when each has not been read. Insertion order keeps the
    oldest first, so one deadline serves all."""

    now_ms = 0

    def tick(self, now_ms: int) -> None:
        """Advances the time of the timeouts."""
        if now_ms - self.now_ms > PAUSE_MS:
            # This node was paused, which is not its readers' fault, so their timeouts restart.
            self.update(dict.fromkeys(self, now_ms))
        self.now_ms = now_ms

    def waits(self, stream: DeliveryStream) -> None:
        """Starts a stream's timeout, unless it is already running."""
        self.setdefault(stream, self.now_ms)

    def has_taken(self, stream: DeliveryStream) -> None:
        """Restarts a stream's timeout, and moves it to the end."""
        self.pop(stream, None)
        self[stream] = self.now_ms

    @property
    def deadline_ms(self) -> int:
        """When the first stream times out, unless it is read before."""
        return next(iter(self.values())) + READER_TIMEOUT_MS if self else NEVER_MS

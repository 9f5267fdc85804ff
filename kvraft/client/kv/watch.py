"""Watches keys for changes, with failover."""

from __future__ import annotations

from collections.abc import AsyncGenerator, AsyncIterator, Iterator, MutableMapping
from contextlib import aclosing
from dataclasses import KW_ONLY, dataclass, field
from enum import StrEnum

import grpc
from google.protobuf.message import Message

from kvraft.client.errors import Compacted, InvalidArgument, KvraftError, ResourceExhausted, Unavailable
from kvraft.client.kv.keys import KeyRange
from kvraft.client.results import KeyValue
from kvraft.client.wire.endpoint import Endpoint
from kvraft.client.wire.failover import Failover
from kvraft.client.wire.following import Feed, follow
from kvraft.client.wire.method import rpc
from kvraft.v1 import kv_pb2

WATCH = rpc(kv_pb2.WatchResponse)
_WATCH_ID = 1
"""Each watch has a stream of its own."""


class EventKind(StrEnum):
    """The type of a change to a key."""

    PUT = "PUT"
    DELETE = "DELETE"
    """The key was deleted, or its lease expired or was revoked."""


_KINDS = {kv_pb2.EVENT_KIND_PUT: EventKind.PUT, kv_pb2.EVENT_KIND_DELETE: EventKind.DELETE}
_NUMBERS = {kind: number for number, kind in _KINDS.items()}


@dataclass(frozen=True, slots=True)
class Event:
    """A change to one key."""

    kind: EventKind
    kv: KeyValue
    """The key-value pair after the change. For a deletion, only `key` and `mod_revision` are set."""
    previous: KeyValue | None
    """The previous key-value pair, if requested and the key existed."""

    @property
    def revision(self) -> int:
        """The revision that made the change."""
        return self.kv.mod_revision

    @classmethod
    def of(cls, message: kv_pb2.Event) -> Event:
        previous = KeyValue.of(message.previous) if message.HasField("previous") else None
        return cls(_KINDS[message.kind], KeyValue.of(message.kv), previous)


@dataclass(frozen=True, slots=True)
class EventBatch:
    """All changes to the watched keys in one revision, in order. Never empty."""

    revision: int
    events: tuple[Event, ...]

    @property
    def resume_revision(self) -> int:
        """The `start_revision` that resumes a watch after this batch."""
        return self.revision + 1

    def apply_to(self, cache: MutableMapping[bytes, bytes]) -> None:
        """Applies the changes to a mapping from keys to values. A deleted key need not be in it."""
        for event in self.events:
            if event.kind is EventKind.PUT:
                cache[event.kv.key] = event.kv.value
            else:
                cache.pop(event.kv.key, None)


@dataclass(frozen=True, slots=True)
class Watch:
    """Iterates over changes indefinitely: `async for event in client.kv.watch(...)`.

    Each event is delivered once, in revision order. If a node fails, the watch fails over and resumes after
    the last delivered revision, waiting for the new node to catch up if necessary. Without `start_revision`,
    it starts with the next change on the first node that it reaches.

    Raises Compacted if no reachable node retains the required history, or another KvraftError if no node is
    available for `timeout_s`. To resume after the latter, start a new watch at the error's `resume_revision`.
    `Kv.follow` handles both.
    """

    _failover: Failover = field(repr=False)
    _: KW_ONLY
    keys: KeyRange
    start_revision: int
    previous: bool
    exclude: tuple[EventKind, ...]

    async def __aiter__(self) -> AsyncIterator[Event]:
        async with aclosing(self.batches()) as batches:
            async for batch in batches:
                for event in batch.events:
                    yield event

    async def batches(self) -> AsyncGenerator[EventBatch, None]:
        """Yields the events in batches, one per revision."""
        async with aclosing(follow(self._failover, KeyFeed(self))) as revisions:
            async for revision, events in revisions:
                yield EventBatch(revision, events)


class KeyFeed(Feed[kv_pb2.WatchResponse, Event]):
    """The request and the position of a `Watch`."""

    __slots__ = ("_watch",)

    name = "Watch"
    read_again = "Read the keys"

    def __init__(self, watch: Watch) -> None:
        super().__init__(kv_pb2.WatchResponse, watch.start_revision)
        self._watch = watch

    def open(self, endpoint: Endpoint) -> grpc.aio.StreamStreamCall[Message, kv_pb2.WatchResponse]:
        return endpoint.bidirectional(WATCH, self._requests())

    def changes(self, response: kv_pb2.WatchResponse) -> Iterator[Event]:
        return map(Event.of, response.events)

    def failure(self, response: kv_pb2.WatchResponse, endpoint: Endpoint) -> KvraftError | None:
        return error_of_cancellation(response.canceled, endpoint) if response.HasField("canceled") else None

    async def _requests(self) -> AsyncIterator[kv_pb2.WatchRequest]:
        """Yields the only request of the stream, which creates the watch."""
        watch = self._watch
        yield kv_pb2.WatchRequest(
            create=kv_pb2.WatchCreate(
                watch_id=_WATCH_ID,
                range=watch.keys.to_message(),
                start_revision=self.position,
                previous=watch.previous,
                exclude=[_NUMBERS[kind] for kind in watch.exclude],
                progress_notify=True,
            )
        )


def error_of_cancellation(canceled: kv_pb2.WatchCanceled, endpoint: Endpoint) -> KvraftError:
    """Returns the error of a watch that a node has ended."""
    reason, message = canceled.reason, f"Watch at {endpoint.address} ended: {canceled.message}"
    match reason:
        case "COMPACTED":
            return Compacted(f"{message} [COMPACTED].", oldest_revision=canceled.oldest_revision)
        case "INVALID_ARGUMENT":
            return InvalidArgument(f"{message} [INVALID_ARGUMENT].", reason=reason, violations=())
        case "TOO_MANY_WATCHES":
            return ResourceExhausted(f"{message} [{reason}].", reason=reason, retry_after_s=None)
        case _:
            return Unavailable(f"{message} [{reason}].", reason=reason)

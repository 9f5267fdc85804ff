"""Watches sessions for changes, with failover."""

from __future__ import annotations

from collections.abc import AsyncGenerator, AsyncIterator, Iterator
from contextlib import aclosing
from dataclasses import KW_ONLY, dataclass, field

import grpc
from google.protobuf.message import Message

from kvraft.client.users.session_results import SessionEvent, SessionEventKind  # noqa: F401 - for old pickles
from kvraft.client.wire.endpoint import Endpoint
from kvraft.client.wire.failover import Failover
from kvraft.client.wire.following import Feed, follow
from kvraft.client.wire.method import rpc
from kvraft.v1 import session_pb2


@dataclass(frozen=True, slots=True)
class SessionEventBatch:
    """All changes to the watched sessions in one revision. Never empty."""

    revision: int
    events: tuple[SessionEvent, ...]

    @property
    def resume_revision(self) -> int:
        """The `from_revision` that resumes a watch after this batch."""
        return self.revision + 1


@dataclass(frozen=True, slots=True)
class SessionWatch:
    """Iterates over session events indefinitely: `async for event in client.sessions.watch(...)`. It fails
    over like `Watch`.

    Raises Compacted if no node retains the required history: list the sessions, then watch from the
    response's revision + 1. Raises another KvraftError if no node is available for `timeout_s`.
    """

    _failover: Failover = field(repr=False)
    _: KW_ONLY
    user_ids: tuple[str, ...]
    lease_id: int
    from_revision: int

    async def __aiter__(self) -> AsyncIterator[SessionEvent]:
        async with aclosing(self.batches()) as batches:
            async for batch in batches:
                for event in batch.events:
                    yield event

    async def batches(self) -> AsyncGenerator[SessionEventBatch, None]:
        """Yields the events in batches, one per revision."""
        async with aclosing(follow(self._failover, _SessionFeed(self))) as revisions:
            async for revision, events in revisions:
                yield SessionEventBatch(revision, events)


class _SessionFeed(Feed[session_pb2.WatchSessionsResponse, SessionEvent]):
    __slots__ = ("_watch",)

    name = "WatchSessions"
    read_again = "List the sessions"

    def __init__(self, watch: SessionWatch) -> None:
        super().__init__(session_pb2.WatchSessionsResponse, watch.from_revision)
        self._watch = watch

    def open(
        self, endpoint: Endpoint
    ) -> grpc.aio.UnaryStreamCall[Message, session_pb2.WatchSessionsResponse]:
        request = session_pb2.WatchSessionsRequest(
            user_ids=self._watch.user_ids, lease_id=self._watch.lease_id, from_revision=self.position
        )
        return endpoint.stream(rpc(session_pb2.WatchSessionsResponse), request)

    def changes(self, response: session_pb2.WatchSessionsResponse) -> Iterator[SessionEvent]:
        return map(SessionEvent.of, response.events)

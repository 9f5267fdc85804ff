"""The common part of key and session watches, which outlive the nodes that serve them.

A watch fails over with one number, the first revision that it has not yielded. A revision is yielded only
when it is complete.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import AsyncGenerator, Iterator
from contextlib import aclosing
from typing import ClassVar, Generic, Protocol, TypeVar

import grpc
from google.protobuf.message import Message

from kvraft.client.errors import Compacted, DeadlineExceeded, KvraftError, Unavailable
from kvraft.client.wire.attempts import Attempts
from kvraft.client.wire.endpoint import Endpoint, answer
from kvraft.client.wire.failover import Failover
from kvraft.client.wire.stalls import on_stall
from kvraft.client.wire.status import error_from_status
from kvraft.v1 import kv_pb2, session_pb2

SILENCE_S_MAX = 30.0
"""A node responds at least every 20 seconds. After this much silence, the watch fails over."""
ELECTION_S_MAX = 1.0
"""The same limit for a node without a leader."""


class Change(Protocol):
    """An event of whatever is watched."""

    @property
    def revision(self) -> int: ...


ResponseT = TypeVar("ResponseT", kv_pb2.WatchResponse, session_pb2.WatchSessionsResponse)
ChangeT = TypeVar("ChangeT", bound=Change)


class Source(ABC, Generic[ResponseT]):
    """A watch stream that can be opened at any node."""

    __slots__ = ("response_type",)

    name: ClassVar[str]
    """Of the RPC."""
    read_again: ClassVar[str]
    """The advice for a caller whose changes have been compacted."""

    def __init__(self, response_type: type[ResponseT]) -> None:
        self.response_type: type[ResponseT] = response_type

    @abstractmethod
    def open(
        self, endpoint: Endpoint
    ) -> grpc.aio.UnaryStreamCall[Message, ResponseT] | grpc.aio.StreamStreamCall[Message, ResponseT]:
        """Opens the stream where the last one has ended."""

    def failure(self, response: ResponseT, endpoint: Endpoint) -> KvraftError | None:  # noqa: ARG002
        """Returns why the stream is over, if a response says so."""
        return None


class Feed(Source[ResponseT], Generic[ResponseT, ChangeT]):
    """One watch: its request and its position."""

    __slots__ = ("_changes", "position")

    def __init__(self, response_type: type[ResponseT], position: int) -> None:
        Source.__init__(self, response_type)  # mypy cannot bind a constrained type through super()
        self.position = position
        """The first revision that is still wanted; 0: the next one of the node."""
        self._changes: list[ChangeT] = []
        """Those of an incomplete revision."""

    @abstractmethod
    def changes(self, response: ResponseT) -> Iterator[ChangeT]:
        """Returns the changes in a response."""

    def begin(self, response: ResponseT) -> None:
        """Notes the first response of a node, which confirms the watch."""
        self._changes = []
        self.position = self.position or response.header.revision + 1

    def take(self, response: ResponseT) -> Iterator[tuple[int, tuple[ChangeT, ...]]]:
        """Yields the revisions that are now complete."""
        for change in self.changes(response):
            if self._changes and change.revision != self._changes[-1].revision:
                yield self._whole()
            self._changes.append(change)
        if not response.fragment:
            if self._changes:
                yield self._whole()
            # A node that is behind the start says so in its progress.
            self.position = max(self.position, response.header.revision + 1)

    def _whole(self) -> tuple[int, tuple[ChangeT, ...]]:
        changes, self._changes = tuple(self._changes), []
        revision = changes[0].revision
        self.position = revision + 1
        return revision, changes


async def follow(
    failover: Failover, feed: Feed[ResponseT, ChangeT], attempts: Attempts | None = None
) -> AsyncGenerator[tuple[int, tuple[ChangeT, ...]], None]:
    """Yields each revision once and in order, across failovers. `attempts`: those of `failover`, if their
    timeout is already running. Raises KvraftError."""
    try:
        async with aclosing(responses(failover, feed, attempts or failover.attempts())) as received:
            async for response, is_first in received:
                if is_first:
                    feed.begin(response)
                else:
                    for whole in feed.take(response):
                        yield whole
    except KvraftError as error:
        error.resume_revision = feed.position
        raise


async def responses(
    failover: Failover, feed: Source[ResponseT], attempts: Attempts
) -> AsyncGenerator[tuple[ResponseT, bool], None]:
    """Yields each response, and whether it is the first of a stream. Raises KvraftError."""
    compacted: dict[str, int] = {}
    while True:
        try:
            endpoint = await attempts.next()
        except (Unavailable, DeadlineExceeded, Compacted):
            if compacted:  # the other nodes are down, and a caller who waited for them would miss changes
                raise _compacted(feed, min(compacted.values())) from None
            raise
        call = feed.open(endpoint)
        error: KvraftError | None
        began = follows = has_followed = False
        patience_s = attempts.time_s
        try:
            with on_stall(endpoint, failover.endpoints, call.cancel):
                while True:
                    # Cancels the call only when the node is left.
                    response = await answer(call.read(), patience_s)
                    # The stubs have no common base for the two.
                    if not isinstance(response, feed.response_type):
                        error = _unavailable(feed, endpoint, "the stream ended")
                        break
                    error = feed.failure(response, endpoint)
                    if error is not None:
                        break
                    follows = bool(response.header.leader_id)
                    has_followed = has_followed or follows
                    patience_s = SILENCE_S_MAX if follows else ELECTION_S_MAX
                    yield response, not began
                    began = True
                    compacted.clear()
        except grpc.aio.AioRpcError as status:
            error = error_from_status(status, call=feed.name, writes=False, endpoint=endpoint.address)
            if error.reason == "SLOW_CONSUMER":
                error = _unavailable(feed, endpoint, "the node disconnected a slow consumer")
            elif began and not follows and error.reason == "DEADLINE_EXCEEDED":
                error = _unavailable(feed, endpoint, "the node has no leader", reason="NO_LEADER")
        finally:
            call.cancel()
        if isinstance(error, Compacted):
            compacted[endpoint.address] = error.oldest_revision
            if len(compacted) == len(failover.addresses):
                raise _compacted(feed, min(compacted.values()))
        if has_followed:  # however long ago that was: the stream may have been at rest since
            attempts.succeeded()
        # Another node may have more.
        attempts.failed(error, elsewhere=isinstance(error, Compacted))


def _unavailable(
    feed: Source[ResponseT], endpoint: Endpoint, why: str, *, reason: str = "CONNECTION_LOST"
) -> Unavailable:
    return Unavailable(f"{feed.name} at {endpoint.address} failed: {why} [{reason}].", reason=reason)


def _compacted(feed: Source[ResponseT], oldest_revision: int) -> Compacted:
    return Compacted(
        "The revision that the watch needs has been compacted on every reachable node [COMPACTED]. "
        f"{feed.read_again}, then watch from the response's revision + 1. The oldest available "
        f"revision is {oldest_revision}.",
        oldest_revision=oldest_revision,
    )

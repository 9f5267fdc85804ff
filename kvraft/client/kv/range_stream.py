"""Streams a range of any size, with failover."""

from __future__ import annotations

from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable
from contextlib import aclosing
from dataclasses import KW_ONLY, dataclass, field, replace

import grpc
from google.protobuf.message import Message

from kvraft.client.consistency import AtLeast, Consistency, consistency_fields
from kvraft.client.kv.keys import KeyRange
from kvraft.client.results import KeyValue
from kvraft.client.wire.endpoint import answer
from kvraft.client.wire.failover import Failover
from kvraft.client.wire.method import rpc
from kvraft.client.wire.status import error_of_attempt
from kvraft.v1 import kv_pb2

STREAM_RANGE = rpc(kv_pb2.StreamRangeResponse)


@dataclass(frozen=True, slots=True)
class RangeStream:
    """Iterates over the keys of a range: `async for kv in client.kv.stream_range(...)`.

    All keys come from one revision unless the stream fails. The client then fails over and resumes after the
    last key received, at the same **or a later** revision. No key is returned twice, and no key that existed
    throughout is skipped. The limit applies to the whole iteration.

    Raises KvraftError, or DeadlineExceeded after waiting `timeout_s` for a page. Time spent in the caller's
    code does not count.
    """

    _failover: Failover = field(repr=False)
    _: KW_ONLY
    keys: KeyRange
    limit: int
    """Maximum number of keys (0: unlimited)."""
    reverse: bool
    keys_only: bool
    consistency: Consistency
    owner: str | None = None
    _prepare: Callable[[Message], Awaitable[None]] | None = field(default=None, repr=False)
    """Checks the request before it is first sent."""

    async def __aiter__(self) -> AsyncIterator[KeyValue]:
        async with aclosing(self.pages()) as pages:
            async for page in pages:
                for kv in page:
                    yield kv

    async def pages(self) -> AsyncGenerator[tuple[KeyValue, ...], None]:
        """Yields the keys in non-empty pages, as received."""
        rest = self
        if self._prepare is not None:
            await self._prepare(self._request())
        attempts = self._failover.attempts()
        while True:
            endpoint = await attempts.next()
            call = endpoint.stream(STREAM_RANGE, rest._request())
            try:
                while True:
                    # Cancels the call only when a node hangs, which ends this stream anyway.
                    response = await answer(call.read(), attempts.time_s)
                    # The stubs have no common base for the two.
                    if not isinstance(response, kv_pb2.StreamRangeResponse):
                        return
                    if page := tuple(map(KeyValue.of, response.kvs)):
                        yield page
                        left = rest._after(page, response.header.revision)
                        if left is None:
                            return
                        rest = left
                        attempts.succeeded()
            except grpc.aio.AioRpcError as status:
                attempts.failed(error_of_attempt(status, STREAM_RANGE, endpoint.address))
            finally:
                call.cancel()

    def _request(self) -> kv_pb2.StreamRangeRequest:
        return kv_pb2.StreamRangeRequest(
            range=self.keys.to_message(),
            limit=self.limit,
            reverse=self.reverse,
            keys_only=self.keys_only,
            owner=self.owner,
            **consistency_fields(self.consistency),
        )

    def _after(self, page: tuple[KeyValue, ...], revision: int) -> RangeStream | None:
        """Returns the range that remains after a page, or None."""
        keys = self.keys.after(page[-1].key, reverse=self.reverse)
        if keys.is_empty or (self.limit and len(page) >= self.limit):
            return None
        limit = self.limit - len(page) if self.limit else 0
        return replace(self, keys=keys, limit=limit, consistency=AtLeast(revision))

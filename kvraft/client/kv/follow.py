"""The current values of a range, and then its changes."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncGenerator, Awaitable, Callable, MutableMapping
from contextlib import aclosing
from dataclasses import dataclass

import grpc

from kvraft.client.errors import Compacted, DeadlineExceeded, ResourceExhausted, Unavailable
from kvraft.client.kv.keys import KeyRange
from kvraft.client.kv.range_stream import STREAM_RANGE
from kvraft.client.kv.results import RangePage
from kvraft.client.kv.watch import EventBatch, KeyFeed, Watch
from kvraft.client.results import KeyValue
from kvraft.client.wire.endpoint import answer
from kvraft.client.wire.failover import Failover
from kvraft.client.wire.following import follow
from kvraft.client.wire.status import error_of_attempt
from kvraft.v1 import kv_pb2

RETRY_S = 0.5
"""The backoff after an error. An attempt has its own backoff, within the client's timeout."""


@dataclass(frozen=True, slots=True)
class KeySnapshot:
    """All keys of a range at one revision. It replaces whatever the caller knew of that range."""

    revision: int
    kvs: tuple[KeyValue, ...]
    """The key-value pairs, in key order."""

    @property
    def resume_revision(self) -> int:
        """The `start_revision` that resumes after this snapshot."""
        return self.revision + 1

    def apply_to(self, cache: MutableMapping[bytes, bytes]) -> None:
        """Replaces the contents of a mapping from keys to values."""
        values = {kv.key: kv.value for kv in self.kvs}
        # Another thread that reads the cache never misses a key that still exists.
        cache.update(values)
        for key in cache.keys() - values.keys():
            del cache[key]


async def follow_keys(
    failover: Failover, watch: Watch, read_page: Callable[[], Awaitable[RangePage]]
) -> AsyncGenerator[KeySnapshot | EventBatch, None]:
    """Implements `Kv.follow`. `read_page` is a linearizable read, which gives the current revision."""
    feed = KeyFeed(watch)
    needs_snapshot, has_reached_cluster = not watch.start_revision, False
    while True:
        try:
            # A position in the future is from another cluster. A watch would skip every change up to it.
            if needs_snapshot or feed.position > (await read_page()).header.revision + 1:
                snapshot = await _read_snapshot(failover, watch.keys)
                feed.position, needs_snapshot = snapshot.resume_revision, False
                yield snapshot
                del snapshot  # it may be large, and the watch runs indefinitely
            has_reached_cluster = True
            async with aclosing(follow(failover, feed)) as revisions:
                async for revision, events in revisions:
                    yield EventBatch(revision, events)
        except Compacted:
            needs_snapshot = True
        except (Unavailable, DeadlineExceeded, ResourceExhausted) as error:
            if not has_reached_cluster:
                raise
            logging.getLogger("kvraft.client").warning("Following keys is interrupted; retrying: %s", error)
            await asyncio.sleep(RETRY_S)


async def _read_snapshot(failover: Failover, keys: KeyRange) -> KeySnapshot:
    """Reads a range with one stream. Unlike a `RangeStream`, it starts again after a failure, because the
    rest would come from a later revision. Raises KvraftError."""
    attempts = failover.attempts()
    while True:
        endpoint = await attempts.next()
        call = endpoint.stream(STREAM_RANGE, kv_pb2.StreamRangeRequest(range=keys.to_message()))
        revision, kvs, page_timeout_s = 0, list[KeyValue](), attempts.time_s
        try:
            while isinstance(page := await answer(call.read(), page_timeout_s), kv_pb2.StreamRangeResponse):
                revision = page.header.revision
                kvs.extend(map(KeyValue.of, page.kvs))
            return KeySnapshot(revision, tuple(kvs))
        except grpc.aio.AioRpcError as status:
            attempts.failed(error_of_attempt(status, STREAM_RANGE, endpoint.address))
        finally:
            call.cancel()

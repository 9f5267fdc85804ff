"""Keys that are read often and change seldom, in the memory of the gateway: `--cache config/`.

It serves CONSISTENCY_STALE, and CONSISTENCY_AT_LEAST up to the cached revision. Each caller has its own copy,
read and watched with its own token, so the nodes still check permissions, and end the watch of a caller that
loses them.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Sequence
from contextlib import aclosing
from dataclasses import asdict

import structlog

from kvraft.api.limits import KEY_BYTES_MAX
from kvraft.client.consistency import AtLeast
from kvraft.client.errors import KvraftError
from kvraft.client.kv.keys import KeyRange
from kvraft.client.kv.range_stream import RangeStream
from kvraft.client.kv.watch import EventKind, Watch
from kvraft.client.results import KeyValue
from kvraft.client.wire.failover import Failover
from kvraft.client.wire.method import Method
from kvraft.process.tasks import cancel_and_wait
from kvraft.v1 import common_pb2, kv_pb2

BYTES_MAX = 256 << 20
"""For the copies of all callers. A copy that would exceed it is dropped."""
ROW_OVERHEAD_BYTES = 300
RETRY_S = 5.0
"""After a failure; until then the cluster is asked."""

_RANGE = Method("/kvraft.v1.KvService/Range", kv_pb2.RangeResponse.FromString)
_ACCEPTS_STALE = (common_pb2.CONSISTENCY_STALE, common_pb2.CONSISTENCY_AT_LEAST)

_log = structlog.get_logger(__name__)


class Totals:
    """The counters of all copies in a gateway."""

    def __init__(self) -> None:
        self.reads: Counter[str] = Counter()
        """Cacheable reads, by `hit` and `miss`."""
        self.size_bytes = 0


class Cache:
    """What one caller sees under some prefixes."""

    def __init__(self, failover: Failover, prefixes: Sequence[bytes], totals: Totals) -> None:
        self._copies = [_Copy(prefix, failover, totals) for prefix in prefixes]
        self._reads = totals.reads

    def answer(self, request: kv_pb2.GetRequest) -> kv_pb2.GetResponse | None:
        """Returns the response to a read, or None if the cluster must serve it."""
        if request.consistency not in _ACCEPTS_STALE or _is_refused(request):
            return None
        copy = next((each for each in self._copies if request.key.startswith(each.prefix)), None)
        if copy is None:
            return None
        copy.want()
        header, kv = copy.header, copy.rows.get(request.key)
        has_deadline = kv is not None and kv.HasField(
            "expire_time"
        )  # no event says when it passes or changes
        if header is None or header.revision < request.min_revision or has_deadline:
            self._reads["miss"] += 1
            return None
        self._reads["hit"] += 1
        return kv_pb2.GetResponse(header=header, kv=kv)

    async def close(self) -> None:
        """Drops all copies."""
        for copy in self._copies:
            await copy.close()


class _Copy:
    """The keys under one prefix."""

    def __init__(self, prefix: bytes, failover: Failover, totals: Totals) -> None:
        self.prefix = prefix
        self.rows: dict[bytes, kv_pb2.KeyValue] = {}
        self.header: common_pb2.ResponseHeader | None = None
        """With the revision up to which they are current; None if there is no copy."""
        self._failover = failover
        self._totals = totals
        self._size_bytes = 0
        self._task: asyncio.Task[None] | None = None

    def want(self) -> None:
        """Begins the copy, unless there is one, or it has just failed."""
        if self._task is None or self._task.done():
            self._task = asyncio.create_task(self._keep())

    async def close(self) -> None:
        await cancel_and_wait(self._task)

    async def _keep(self) -> None:
        """Maintains the copy while its watch lasts. The next read after `RETRY_S` rebuilds it."""
        try:
            await self._follow(await self._read())
        except (KvraftError, _FullError) as error:
            _log.info("cache temporarily disabled", prefix=repr(self.prefix), problem=str(error))
        finally:
            self.header = None
            self.rows.clear()
            self._totals.size_bytes -= self._size_bytes
            self._size_bytes = 0
        await asyncio.sleep(RETRY_S)

    async def _read(self) -> common_pb2.ResponseHeader:
        """Reads all keys, and returns a header whose revision they have reached."""
        keys = KeyRange.prefix(self.prefix)
        first: kv_pb2.RangeResponse = await self._failover.call(
            _RANGE, kv_pb2.RangeRequest(range=keys.to_message(), page_size=1, keys_only=True)
        )
        at_least = AtLeast(first.header.revision)
        stream = RangeStream(
            self._failover, keys=keys, limit=0, reverse=False, keys_only=False, consistency=at_least
        )
        async for row in stream:
            self._put(row)
        return first.header

    async def _follow(self, header: common_pb2.ResponseHeader) -> None:
        """Follows the changes since then, for as long as it can."""
        keys, start = KeyRange.prefix(self.prefix), header.revision + 1
        watch = Watch(self._failover, keys=keys, start_revision=start, previous=False, exclude=())
        self.header = header
        async with aclosing(watch.batches()) as batches:
            async for batch in batches:
                for event in batch.events:
                    known = self.rows.get(event.kv.key)
                    if known is not None and known.mod_revision >= event.revision:
                        continue  # the read was newer than this event
                    if event.kind is EventKind.PUT:
                        self._put(event.kv)
                    elif known is not None:
                        self._count(-_size_of(self.rows.pop(event.kv.key)))
                header.revision = batch.revision

    def _put(self, row: KeyValue) -> None:
        before = self.rows.get(row.key)
        self.rows[row.key] = now = kv_pb2.KeyValue(**asdict(row))
        self._count(_size_of(now) - (0 if before is None else _size_of(before)))

    def _count(self, size_bytes: int) -> None:
        self._size_bytes += size_bytes
        self._totals.size_bytes += size_bytes
        if self._totals.size_bytes > BYTES_MAX:
            raise _FullError(f"the cache exceeds its limit of {BYTES_MAX:,} bytes")


class _FullError(Exception):
    """The cache has no free space for a copy."""


def _is_refused(request: kv_pb2.GetRequest) -> bool:
    """Returns whether nodes refuse a stale read, and must therefore supply the error."""
    is_stale = request.consistency == common_pb2.CONSISTENCY_STALE
    return not 0 < len(request.key) <= KEY_BYTES_MAX or (is_stale and request.min_revision > 0)


def _size_of(row: kv_pb2.KeyValue) -> int:
    return ROW_OVERHEAD_BYTES + len(row.key) + len(row.value)

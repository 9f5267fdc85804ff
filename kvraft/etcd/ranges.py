"""Range, with all of etcd's options.

The cluster supports only key order and a limit. The proxy applies the filters, and reads the whole range for
any other order.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Awaitable, Callable, Iterable, Iterator, Sequence
from contextlib import aclosing
from operator import attrgetter, itemgetter
from typing import Any

from kvraft.client.kv.keys import KeyRange
from kvraft.etcd.call import EtcdCall
from kvraft.etcd.errors import ErrorKind, EtcdError
from kvraft.etcd.limits import Budget
from kvraft.etcd.snapshots import HistoryLostError, Row, Snapshot, check_readable, events_since
from kvraft.etcd.v3 import rpc_pb2
from kvraft.etcd.values import fill_key_value, header, key_range
from kvraft.v1 import common_pb2, kv_pb2

_Request = rpc_pb2.RangeRequest
_TARGETS: dict[int, Callable[[Row], Any]] = {
    _Request.KEY: attrgetter("key"),
    _Request.VERSION: attrgetter("version"),
    _Request.CREATE: attrgetter("create_revision"),
    _Request.MOD: attrgetter("mod_revision"),
    _Request.VALUE: attrgetter("value"),
}
_ORDERS = frozenset(_Request.SortOrder.values())
_SORTED_ROW_BYTES = 160
"""The memory of a row that waits to be sorted, apart from its data."""
_PART_BYTES = 256 << 10
_SMALL_KEYS_MAX = 100
"""A range with at most this many keys is read without a stream."""


async def read(call: EtcdCall, request: rpc_pb2.RangeRequest, budget: Budget | None = None) -> bytes:
    """Serves Range. Returns the encoded response, because serializing a large message would take several
    times its size. Raises KvraftError, EtcdError."""
    budget, encoded = budget or Budget(), list[bytes]()
    async with aclosing(_parts(call, request)) as parts:
        async for part in parts:
            encoded.append(part.SerializeToString())
            budget.add(len(encoded[-1]))
    return b"".join(encoded)


async def stream(
    call: EtcdCall,
    request: rpc_pb2.RangeRequest,
    send: Callable[[rpc_pb2.RangeStreamResponse], Awaitable[None]],
) -> None:
    """Serves RangeStream. Raises KvraftError, EtcdError."""
    async with aclosing(_parts(call, request)) as parts:
        async for part in parts:
            await send(rpc_pb2.RangeStreamResponse(range_response=part))


async def _parts(
    call: EtcdCall, request: rpc_pb2.RangeRequest
) -> AsyncGenerator[rpc_pb2.RangeResponse, None]:
    """Yields messages that merge into the response. Only the last has the header, `count` and `more`."""
    check(request)
    keys = key_range(request.key, request.range_end)
    revision, limit = max(0, request.revision), max(0, request.limit)
    if revision and (keys is None or not request.range_end or request.count_only):
        await check_readable(call, keys or KeyRange.single(request.key), revision)
    if keys is None or not request.range_end:
        yield await _read_one(call, request, can_match=keys is not None)
        return
    may_be_small = not (revision or request.count_only or limit)
    if may_be_small and (small := await _read_small(call, request, keys)) is not None:
        yield small
        return
    stops_early = limit and (request.sort_target == _Request.KEY or can_push_down_limit(request))
    if stops_early and not request.count_only:
        snapshot = Snapshot.resumed(call, keys, revision, is_stale=request.serializable)
    else:
        snapshot = Snapshot(keys, revision, is_stale=request.serializable)
    if request.count_only:
        count = await snapshot.count(call, keys)
        yield rpc_pb2.RangeResponse(header=header(snapshot.header), count=count)
        return
    # One more key shows whether the result is truncated.
    wanted = limit + 1 if stops_early else 0
    chunks = snapshot.scan(
        call, keys, expected=wanted, reverse=is_reverse(request), keys_only=not wants_values(request)
    )
    ranking, count, matches = _Ranking(request), 0, 0
    async with aclosing(chunks):
        async for chunk in chunks:
            rows = _filtered(request, chunk)[: wanted - matches if wanted else None]
            count, matches = count + len(chunk), matches + len(rows)
            if request.sort_target != _Request.KEY:
                ranking.add(rows)
            elif returned := rows[:-1] if 0 < limit < matches else rows:
                yield _part(request, returned)
            if 0 < wanted == matches:
                break
    if 0 < wanted == matches:
        count = await _count_truncated(call, snapshot, keys, count)
    for part in ranking.parts():
        yield part
        await asyncio.sleep(0)
    yield rpc_pb2.RangeResponse(header=header(snapshot.header), more=0 < limit < matches, count=count)


async def _count_truncated(call: EtcdCall, snapshot: Snapshot, keys: KeyRange, seen: int) -> int:
    """Counts a range of which `seen` keys were read, and keeps its snapshot for the next page."""
    try:
        count = await snapshot.count(call, keys)
    except HistoryLostError:  # the count of a later revision is better than a failure
        return max(seen, await Snapshot(keys, 0).count(call, keys))
    snapshot.keep(call)
    return count


class _Ranking:
    """Sorts rows that arrive in key order, and drops those beyond the limit. Ties stay in key order."""

    def __init__(self, request: rpc_pb2.RangeRequest) -> None:
        self._request = request
        self._rows: list[tuple[Any, bytes]] = []
        """The sort key of each, and a response with only that row."""
        self._budget = Budget()

    def add(self, rows: Iterable[Row]) -> None:
        """Raises EtcdError if the rows take too much memory."""
        request = self._request
        for row in rows:
            self._rows.append((_TARGETS[request.sort_target](row), _part(request, [row]).SerializeToString()))
            self._budget.add(self._size_of(self._rows[-1]))
            if 0 < 2 * request.limit < len(self._rows):
                self._sort()

    def parts(self) -> Iterator[rpc_pb2.RangeResponse]:
        """Yields the rows in order, and releases them."""
        self._sort()
        self._rows.reverse()
        while self._rows:
            part, size_bytes = rpc_pb2.RangeResponse(), 0
            while self._rows and size_bytes < _PART_BYTES:
                size_bytes += part.MergeFromString(self._rows.pop()[1])
            yield part

    def _sort(self) -> None:
        self._rows.sort(key=itemgetter(0), reverse=self._request.sort_order == _Request.DESCEND)
        while 0 < self._request.limit < len(self._rows):
            self._budget.add(-self._size_of(self._rows.pop()))

    @staticmethod
    def _size_of(row: tuple[Any, bytes]) -> int:
        return _SORTED_ROW_BYTES + len(row[1]) + (len(row[0]) if isinstance(row[0], bytes) else 0)


def check(request: rpc_pb2.RangeRequest) -> None:
    """Raises EtcdError if the sort order or target is unknown."""
    if request.sort_order not in _ORDERS or request.sort_target not in _TARGETS:
        raise EtcdError.of(ErrorKind.INVALID_SORT_OPTION)


def can_push_down_limit(request: rpc_pb2.RangeRequest) -> bool:
    """Returns whether the limit applies in key order and without filters, so that a read can stop early."""
    in_order = request.sort_order == _Request.NONE or request.sort_target == _Request.KEY
    return request.limit > 0 and in_order and not _has_filters(request)


def is_reverse(request: rpc_pb2.RangeRequest) -> bool:
    """Returns whether the request is for descending key order."""
    return request.sort_order == _Request.DESCEND and request.sort_target == _Request.KEY


def wants_values(request: rpc_pb2.RangeRequest) -> bool:
    """Returns whether values are needed, for the response or for sorting."""
    return not (request.keys_only or request.count_only) or request.sort_target == _Request.VALUE


def select(request: rpc_pb2.RangeRequest, found: Sequence[Row]) -> rpc_pb2.RangeResponse:
    """Applies the request's filters, order and limit to all rows of a small range."""
    chosen = [] if request.count_only else sorted(_filtered(request, found), key=_TARGETS[_Request.KEY])
    chosen.sort(key=_TARGETS[request.sort_target], reverse=request.sort_order == _Request.DESCEND)
    more = 0 < request.limit < len(chosen)
    response = _part(request, chosen[: request.limit] if more else chosen)
    response.more, response.count = more, len(found)
    return response


def _part(request: rpc_pb2.RangeRequest, rows: Iterable[Row]) -> rpc_pb2.RangeResponse:
    response = rpc_pb2.RangeResponse()
    add, has_values = response.kvs.add, not request.keys_only
    for row in rows:
        fill_key_value(add(), row, has_values)
    return response


def _has_filters(request: rpc_pb2.RangeRequest) -> bool:
    return bool(
        request.min_mod_revision
        or request.max_mod_revision
        or request.min_create_revision
        or request.max_create_revision
    )


def _filtered(request: rpc_pb2.RangeRequest, rows: Sequence[Row]) -> Sequence[Row]:
    if not _has_filters(request):
        return rows
    return [
        kv
        for kv in rows
        if request.min_mod_revision <= kv.mod_revision <= (request.max_mod_revision or kv.mod_revision)
        and request.min_create_revision <= kv.create_revision
        and kv.create_revision <= (request.max_create_revision or kv.create_revision)
    ]


async def _read_small(
    call: EtcdCall, request: rpc_pb2.RangeRequest, keys: KeyRange
) -> rpc_pb2.RangeResponse | None:
    """Reads a range at the current revision with one call. Returns None if that does not cover it."""
    query = kv_pb2.RangeRequest(
        range=keys.to_message(),
        page_size=_SMALL_KEYS_MAX,
        keys_only=not wants_values(request),
        consistency=_consistency(request),
    )
    page = await call.invoke(query, kv_pb2.RangeResponse)
    if page.next_page_token:
        return None
    response = select(request, page.kvs)
    response.header.CopyFrom(header(page.header))
    return response


def _consistency(request: rpc_pb2.RangeRequest) -> common_pb2.Consistency:
    is_stale = request.serializable and not request.revision
    return common_pb2.CONSISTENCY_STALE if is_stale else common_pb2.CONSISTENCY_LINEARIZABLE


async def _read_one(
    call: EtcdCall, request: rpc_pb2.RangeRequest, *, can_match: bool
) -> rpc_pb2.RangeResponse:
    """Reads a single key. For an empty range (not `can_match`), the read only supplies the revision."""
    result = await call.invoke(
        kv_pb2.GetRequest(key=request.key, consistency=_consistency(request)), kv_pb2.GetResponse
    )
    kv: Row | None = result.kv if result.HasField("kv") else None
    now = result.header.revision
    if request.revision > 0 and not (kv and kv.mod_revision <= request.revision <= now):
        async with aclosing(
            events_since(call, KeyRange.single(request.key), request.revision, now)
        ) as events:
            if (first := await anext(events, None)) is not None:
                kv = first.previous
    response = select(request, [kv] if kv and can_match else [])
    response.header.CopyFrom(header(result.header))
    return response

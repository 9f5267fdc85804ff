"""Range, with all of etcd's options.

The cluster supports only key order and a limit. For other orders and for filters, the proxy reads the whole
range and applies `select`.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable
from typing import Any

from kvraft.client.kv.watch import EventKind
from kvraft.etcd.call import EtcdCall, Pages
from kvraft.etcd.errors import ErrorKind, EtcdError
from kvraft.etcd.past_revisions import PastValues, changed_since, check_readable, events_since
from kvraft.etcd.v3 import kv_pb2 as mvcc
from kvraft.etcd.v3 import rpc_pb2
from kvraft.etcd.values import header, key_range, key_value
from kvraft.v1 import common_pb2, kv_pb2

_Request = rpc_pb2.RangeRequest
_TARGETS: dict[int, Callable[[mvcc.KeyValue], Any]] = {
    _Request.KEY: lambda kv: kv.key,
    _Request.VERSION: lambda kv: kv.version,
    _Request.CREATE: lambda kv: kv.create_revision,
    _Request.MOD: lambda kv: kv.mod_revision,
    _Request.VALUE: lambda kv: kv.value,
}
_ORDERS = frozenset(_Request.SortOrder.values())
_STREAMED_KEYS_MAX = 1_000
"""The maximum number of keys in one RangeStream response."""


async def read(call: EtcdCall, request: rpc_pb2.RangeRequest) -> rpc_pb2.RangeResponse:
    """Serves Range. Raises KvraftError, EtcdError."""
    check(request)
    keys = key_range(request.key, request.range_end)
    if is_past := request.revision > 0:
        one_key = kv_pb2.KeyRange(start=request.key, end=request.key + b"\0")
        await check_readable(call, keys or one_key, request.revision)
    if keys is None or not request.range_end:
        return await _read_one(call, request, can_match=keys is not None)
    if request.count_only:
        return await _count(call, request, keys)
    limit = request.limit if can_push_down_limit(request) and not (is_past and is_reverse(request)) else 0
    query = kv_pb2.StreamRangeRequest(
        range=keys,
        # One more key shows whether the result is truncated. A past read may discard any number of keys.
        limit=limit + 1 if limit and not is_past else 0,
        reverse=is_reverse(request) and not is_past,
        keys_only=not wants_values(request),
        consistency=_consistency(request),
    )

    async def consume(pages: Pages) -> rpc_pb2.RangeResponse:
        found: list[mvcc.KeyValue] = []
        before: PastValues | None = None
        last = None
        async for page in pages:
            if before is None:
                now = page.header.revision
                before = await changed_since(call, keys, request.revision, now) if is_past else {}
            found += [key_value(kv) for kv in page.kvs if kv.key not in before]
            if 0 < limit < len(found):
                last = page.kvs[-1].key
                break
        assert before is not None, "there is always a first page"
        found += [key_value(kv) for key, kv in before.items() if kv and (last is None or key <= last)]
        return select(request, found, header(page.header))

    response = await call.read(query, consume)
    if response.more and limit:
        # The count is a second read, so without a revision it may include later writes.
        response.count = max(response.count, (await _count(call, request, keys)).count)
    return response


async def stream(
    call: EtcdCall,
    request: rpc_pb2.RangeRequest,
    send: Callable[[rpc_pb2.RangeStreamResponse], Awaitable[None]],
) -> None:
    """Serves RangeStream by splitting the response of `read`. Raises KvraftError, EtcdError."""
    whole = await read(call, request)
    while len(whole.kvs) > _STREAMED_KEYS_MAX:
        part = rpc_pb2.RangeResponse(kvs=whole.kvs[:_STREAMED_KEYS_MAX])
        del whole.kvs[:_STREAMED_KEYS_MAX]
        await send(rpc_pb2.RangeStreamResponse(range_response=part))
    await send(rpc_pb2.RangeStreamResponse(range_response=whole))


def check(request: rpc_pb2.RangeRequest) -> None:
    """Raises EtcdError if the sort order or target is unknown."""
    if request.sort_order not in _ORDERS or request.sort_target not in _TARGETS:
        raise EtcdError.of(ErrorKind.INVALID_SORT_OPTION)


def can_push_down_limit(request: rpc_pb2.RangeRequest) -> bool:
    """Returns whether the limit applies in key order and without filters, so that a read can stop early."""
    is_filtered = (
        request.min_mod_revision
        or request.max_mod_revision
        or request.min_create_revision
        or request.max_create_revision
    )
    in_order = request.sort_order == _Request.NONE or request.sort_target == _Request.KEY
    return request.limit > 0 and in_order and not is_filtered


def is_reverse(request: rpc_pb2.RangeRequest) -> bool:
    """Returns whether the request is for descending key order."""
    return request.sort_order == _Request.DESCEND and request.sort_target == _Request.KEY


def wants_values(request: rpc_pb2.RangeRequest) -> bool:
    """Returns whether values are needed, for the response or for sorting."""
    return not (request.keys_only or request.count_only) or request.sort_target == _Request.VALUE


def select(
    request: rpc_pb2.RangeRequest,
    found: Iterable[mvcc.KeyValue],
    header: rpc_pb2.ResponseHeader | None = None,
) -> rpc_pb2.RangeResponse:
    """Applies the request's filters, order and limit to the keys of its range."""
    found = sorted(found, key=_TARGETS[_Request.KEY])  # the next sort is stable: ties stay in key order
    chosen = [kv for kv in found if _passes_filters(request, kv)]
    chosen.sort(key=_TARGETS[request.sort_target], reverse=request.sort_order == _Request.DESCEND)
    more = 0 < request.limit < len(chosen) and not request.count_only
    if more:
        del chosen[request.limit :]
    if request.keys_only:
        for kv in chosen:
            kv.ClearField("value")
    return rpc_pb2.RangeResponse(
        header=header, kvs=() if request.count_only else chosen, more=more, count=len(found)
    )


def _passes_filters(request: rpc_pb2.RangeRequest, kv: mvcc.KeyValue) -> bool:
    return (
        request.min_mod_revision <= kv.mod_revision <= (request.max_mod_revision or kv.mod_revision)
        and request.min_create_revision <= kv.create_revision
        and kv.create_revision <= (request.max_create_revision or kv.create_revision)
    )


def _consistency(request: rpc_pb2.RangeRequest) -> common_pb2.Consistency:
    """Returns the read consistency. A read at a revision is always linearizable, because a lagging node would
    report a valid revision as a future one."""
    if request.serializable and not request.revision:
        return common_pb2.CONSISTENCY_STALE
    return common_pb2.CONSISTENCY_LINEARIZABLE


async def _count(
    call: EtcdCall, request: rpc_pb2.RangeRequest, keys: kv_pb2.KeyRange
) -> rpc_pb2.RangeResponse:
    query = kv_pb2.RangeRequest(range=keys, count_only=True, consistency=_consistency(request))
    result = await call.invoke(query, kv_pb2.RangeResponse)
    response = rpc_pb2.RangeResponse(header=header(result.header), count=result.count)
    if request.revision > 0:
        async for event in events_since(call, keys, request.revision, result.header.revision):
            response.count += (event.kind is EventKind.DELETE) - (event.previous is None)
    return response


async def _read_one(
    call: EtcdCall, request: rpc_pb2.RangeRequest, *, can_match: bool
) -> rpc_pb2.RangeResponse:
    """Reads a single key. For an empty range (not `can_match`), the read only supplies the revision."""
    query = kv_pb2.GetRequest(key=request.key, consistency=_consistency(request))
    result = await call.invoke(query, kv_pb2.GetResponse)
    kv = key_value(result.kv) if result.HasField("kv") else None
    now = result.header.revision
    if request.revision > 0 and not (kv and kv.mod_revision <= request.revision <= now):
        keys = kv_pb2.KeyRange(start=request.key, end=request.key + b"\0")
        before = await changed_since(call, keys, request.revision, now)
        if request.key in before:
            past = before[request.key]
            kv = key_value(past) if past else None
    return select(request, [kv] if kv and can_match else [], header(result.header))

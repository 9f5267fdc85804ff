"""Range, with every option of etcd's.

The cluster gives keys in their order, up to a limit. What else a client may ask for is done here (`select`),
with everything that is in the range.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable
from typing import Any

from kvraft.etcd.call import EtcdCall, Pages
from kvraft.etcd.errors import EtcdError, Refusal
from kvraft.etcd.past_revisions import Before, changed_since
from kvraft.etcd.v3 import kv_pb2 as mvcc
from kvraft.etcd.v3 import rpc_pb2
from kvraft.etcd.values import header, key_range, key_value
from kvraft.v1 import common_pb2, kv_pb2

_Asked = rpc_pb2.RangeRequest
_TARGETS: dict[int, Callable[[mvcc.KeyValue], Any]] = {
    _Asked.KEY: lambda kv: kv.key,
    _Asked.VERSION: lambda kv: kv.version,
    _Asked.CREATE: lambda kv: kv.create_revision,
    _Asked.MOD: lambda kv: kv.mod_revision,
    _Asked.VALUE: lambda kv: kv.value,
}
_ORDERS = frozenset(_Asked.SortOrder.values())
_STREAMED_KEYS_MAX = 1_000
"""Of one response of RangeStream."""


async def read(call: EtcdCall, request: rpc_pb2.RangeRequest) -> rpc_pb2.RangeResponse:
    """Answers Range. Raises KvraftError, EtcdError."""
    check(request)
    keys = key_range(request.key, request.range_end)
    if keys is None or not request.range_end:
        return await _read_one(call, request, exists=keys is not None)
    is_past = request.revision > 0
    if request.count_only and not is_past:
        return await _count(call, request, keys)
    limit = request.limit if limits_keys(request) and not (is_past and is_reverse(request)) else 0
    query = kv_pb2.StreamRangeRequest(
        range=keys,
        limit=limit + 1 if limit and not is_past else 0,
        reverse=is_reverse(request) and not is_past,
        keys_only=not wants_values(request),
        consistency=_consistency(request),
    )

    async def take(pages: Pages) -> rpc_pb2.RangeResponse:
        found: list[mvcc.KeyValue] = []
        before: Before | None = None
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

    response = await call.read(query, take)
    if response.more and limit:
        # Not of the same moment: what others write in between is counted as well.
        response.count = max(response.count, (await _count(call, request, keys)).count)
    return response


async def stream(
    call: EtcdCall,
    request: rpc_pb2.RangeRequest,
    send: Callable[[rpc_pb2.RangeStreamResponse], Awaitable[None]],
) -> None:
    """Answers RangeStream: what `read` answers, in parts. Raises KvraftError, EtcdError."""
    whole = await read(call, request)
    while len(whole.kvs) > _STREAMED_KEYS_MAX:
        part = rpc_pb2.RangeResponse(kvs=whole.kvs[:_STREAMED_KEYS_MAX])
        del whole.kvs[:_STREAMED_KEYS_MAX]
        await send(rpc_pb2.RangeStreamResponse(range_response=part))
    await send(rpc_pb2.RangeStreamResponse(range_response=whole))


def check(request: rpc_pb2.RangeRequest) -> None:
    """Raises EtcdError if it asks for an order that there is not."""
    if request.sort_order not in _ORDERS or request.sort_target not in _TARGETS:
        raise EtcdError.of(Refusal.INVALID_SORT_OPTION)


def limits_keys(request: rpc_pb2.RangeRequest) -> bool:
    """Returns whether there is a limit that counts keys in their order: those behind it do not matter."""
    is_filtered = (
        request.min_mod_revision
        or request.max_mod_revision
        or request.min_create_revision
        or request.max_create_revision
    )
    in_order = request.sort_order == _Asked.NONE or request.sort_target == _Asked.KEY
    return request.limit > 0 and in_order and not is_filtered


def is_reverse(request: rpc_pb2.RangeRequest) -> bool:
    """Returns whether the last keys come first."""
    return request.sort_order == _Asked.DESCEND and request.sort_target == _Asked.KEY


def wants_values(request: rpc_pb2.RangeRequest) -> bool:
    """Returns whether values matter."""
    return not (request.keys_only or request.count_only) or request.sort_target == _Asked.VALUE


def select(
    request: rpc_pb2.RangeRequest,
    found: Iterable[mvcc.KeyValue],
    header: rpc_pb2.ResponseHeader | None = None,
) -> rpc_pb2.RangeResponse:
    """Returns what is asked for, of all that was found in the range."""
    found = sorted(found, key=_TARGETS[_Asked.KEY])  # in which order the same by another measure comes
    chosen = [kv for kv in found if _passes(request, kv)]
    chosen.sort(key=_TARGETS[request.sort_target], reverse=request.sort_order == _Asked.DESCEND)
    more = 0 < request.limit < len(chosen) and not request.count_only
    if more:
        del chosen[request.limit :]
    if request.keys_only:
        for kv in chosen:
            kv.ClearField("value")
    return rpc_pb2.RangeResponse(
        header=header, kvs=() if request.count_only else chosen, more=more, count=len(found)
    )


def _passes(request: rpc_pb2.RangeRequest, kv: mvcc.KeyValue) -> bool:
    return (
        request.min_mod_revision <= kv.mod_revision <= (request.max_mod_revision or kv.mod_revision)
        and request.min_create_revision <= kv.create_revision
        and kv.create_revision <= (request.max_create_revision or kv.create_revision)
    )


def _consistency(request: rpc_pb2.RangeRequest) -> common_pb2.Consistency:
    """Returns how fresh the answer must be. A revision that its client has from elsewhere has to be there."""
    if request.serializable and not request.revision:
        return common_pb2.CONSISTENCY_STALE
    return common_pb2.CONSISTENCY_LINEARIZABLE


async def _count(
    call: EtcdCall, request: rpc_pb2.RangeRequest, keys: kv_pb2.KeyRange
) -> rpc_pb2.RangeResponse:
    question = kv_pb2.RangeRequest(range=keys, count_only=True, consistency=_consistency(request))
    answer = await call.ask(question, kv_pb2.RangeResponse)
    return rpc_pb2.RangeResponse(header=header(answer.header), count=answer.count)


async def _read_one(call: EtcdCall, request: rpc_pb2.RangeRequest, *, exists: bool) -> rpc_pb2.RangeResponse:
    """Reads a single key. Of a range that can hold none it is read for the revision alone."""
    question = kv_pb2.GetRequest(key=request.key, consistency=_consistency(request))
    answer = await call.ask(question, kv_pb2.GetResponse)
    kv = key_value(answer.kv) if answer.HasField("kv") else None
    now = answer.header.revision
    if request.revision > 0 and not (kv and kv.mod_revision <= request.revision <= now):
        keys = kv_pb2.KeyRange(start=request.key, end=request.key + b"\0")
        before = await changed_since(call, keys, request.revision, now)
        if request.key in before:
            past = before[request.key]
            kv = key_value(past) if past else None
    return select(request, [kv] if kv and exists else [], header(answer.header))

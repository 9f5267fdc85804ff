"""The operations of transactions. Each becomes some of kvraft's, and makes its answer of theirs."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from typing import NamedTuple

from kvraft.etcd import ranges
from kvraft.etcd.call import EtcdCall
from kvraft.etcd.compares import ReadSet
from kvraft.etcd.errors import EtcdError, Refusal
from kvraft.etcd.v3 import rpc_pb2
from kvraft.etcd.values import key_range, key_value, to_unsigned
from kvraft.v1 import kv_pb2

_RANGE_KEYS_MAX = 1_000
"""That a transaction reads, or compares, of a range."""

Results = Iterator[kv_pb2.TxnResult]


class Part(NamedTuple):
    """An operation."""

    operations: Sequence[kv_pb2.TxnOperation]
    answer: Callable[[Results], rpc_pb2.ResponseOp]
    """Takes as many results as there are operations."""


async def put(request: rpc_pb2.PutRequest, seen: ReadSet) -> Part:
    """Raises KvraftError, EtcdError."""
    check_put(request)
    value, lease_id = request.value, to_unsigned(request.lease)
    if request.ignore_value or request.ignore_lease:
        kv = await seen.key(request.key)
        value = kv.value if request.ignore_value else value
        lease_id = kv.lease_id if request.ignore_lease else lease_id
    question = kv_pb2.PutRequest(
        key=request.key, value=value, lease_id=lease_id, return_previous=request.prev_kv
    )

    def answer(results: Results) -> rpc_pb2.ResponseOp:
        told = next(results).put
        previous = key_value(told.previous) if told.HasField("previous") else None
        return rpc_pb2.ResponseOp(response_put=rpc_pb2.PutResponse(prev_kv=previous))

    return Part([kv_pb2.TxnOperation(put=question)], answer)


def check_put(request: rpc_pb2.PutRequest) -> None:
    """Raises EtcdError."""
    if not request.key:
        raise EtcdError.of(Refusal.EMPTY_KEY)
    if request.ignore_value and request.value:
        raise EtcdError.of(Refusal.VALUE_PROVIDED)
    if request.ignore_lease and request.lease:
        raise EtcdError.of(Refusal.LEASE_PROVIDED)


async def read(call: EtcdCall, request: rpc_pb2.RangeRequest) -> Part:
    """What was there at a revision that is past will never be another, so it is read before. Raises
    KvraftError, EtcdError."""
    ranges.check(request)
    keys = key_range(request.key, request.range_end)
    if request.revision > 0:
        past = await ranges.read(call, request)
        return Part([], lambda _: rpc_pb2.ResponseOp(response_range=past))
    if keys is None:
        return Part([], lambda _: rpc_pb2.ResponseOp(response_range=rpc_pb2.RangeResponse()))
    if request.range_end:
        return _read_range(request, keys)

    def answer(results: Results) -> rpc_pb2.ResponseOp:
        told = next(results).get
        found = [key_value(told.kv)] if told.HasField("kv") else []
        return rpc_pb2.ResponseOp(response_range=ranges.select(request, found))

    return Part([kv_pb2.TxnOperation(get=kv_pb2.GetRequest(key=request.key))], answer)


def _read_range(request: rpc_pb2.RangeRequest, keys: kv_pb2.KeyRange) -> Part:
    limit = request.limit if ranges.limits_keys(request) and not request.count_only else 0
    is_limited = 0 < limit <= _RANGE_KEYS_MAX
    question = kv_pb2.RangeRequest(
        range=keys,
        page_size=limit if is_limited else _RANGE_KEYS_MAX,
        reverse=ranges.is_reverse(request),
        keys_only=not ranges.wants_values(request),
        count_only=request.count_only,
    )

    def answer(results: Results) -> rpc_pb2.ResponseOp:
        told = next(results).range if is_limited else _inner(results).range
        response = ranges.select(request, map(key_value, told.kvs))
        response.count = told.count
        response.more = response.more or 0 < limit < told.count
        return rpc_pb2.ResponseOp(response_range=response)

    operation = kv_pb2.TxnOperation(range=question)
    return Part([operation if is_limited else _whole(keys, operation)], answer)


def delete(request: rpc_pb2.DeleteRangeRequest) -> Part:
    """Raises EtcdError."""
    keys = key_range(request.key, request.range_end)
    if keys is None:
        return Part([], lambda _: rpc_pb2.ResponseOp(response_delete_range=rpc_pb2.DeleteRangeResponse()))
    return _delete_range(request, keys) if request.range_end else _delete_one(request)


def _delete_one(request: rpc_pb2.DeleteRangeRequest) -> Part:
    def answer(results: Results) -> rpc_pb2.ResponseOp:
        told = next(results).delete
        previous = [key_value(told.previous)] if told.HasField("previous") else []
        response = rpc_pb2.DeleteRangeResponse(deleted=int(told.deleted), prev_kvs=previous)
        return rpc_pb2.ResponseOp(response_delete_range=response)

    question = kv_pb2.DeleteRequest(key=request.key, return_previous=request.prev_kv)
    return Part([kv_pb2.TxnOperation(delete=question)], answer)


def _delete_range(request: rpc_pb2.DeleteRangeRequest, keys: kv_pb2.KeyRange) -> Part:
    deletion = kv_pb2.TxnOperation(delete_range=kv_pb2.DeleteRangeRequest(range=keys))
    # The second finds what was too much for the first, which fails the transaction.
    operations = [deletion, deletion]
    if request.prev_kv:
        reading = kv_pb2.RangeRequest(range=keys, page_size=_RANGE_KEYS_MAX)
        operations.insert(0, _whole(keys, kv_pb2.TxnOperation(range=reading)))

    def answer(results: Results) -> rpc_pb2.ResponseOp:
        previous = _inner(results).range.kvs if request.prev_kv else ()
        deleted = next(results).delete_range.deleted + next(results).delete_range.deleted
        response = rpc_pb2.DeleteRangeResponse(deleted=deleted, prev_kvs=map(key_value, previous))
        return rpc_pb2.ResponseOp(response_delete_range=response)

    return Part(operations, answer)


def _whole(keys: kv_pb2.KeyRange, reading: kv_pb2.TxnOperation) -> kv_pb2.TxnOperation:
    """Returns a read that fails the transaction rather than truncate its result. The comparison always holds,
    but fails on a range with that many keys."""
    always = kv_pb2.Compare(range=keys, relation=kv_pb2.Compare.RELATION_GREATER, version=0)
    return kv_pb2.TxnOperation(txn=kv_pb2.TxnRequest(compares=[always], success=[reading]))


def _inner(results: Results) -> kv_pb2.TxnResult:
    """Returns the result of what `_whole` reads."""
    return next(results).txn.results[0]

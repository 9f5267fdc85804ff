"""Translates each operation of an etcd transaction into zero or more kvraft operations."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from typing import NamedTuple

from kvraft.etcd import ranges
from kvraft.etcd.call import EtcdCall
from kvraft.etcd.compares import ReadSet
from kvraft.etcd.errors import ErrorKind, EtcdError
from kvraft.etcd.v3 import rpc_pb2
from kvraft.etcd.values import key_range, key_value, to_unsigned
from kvraft.v1 import kv_pb2

_RANGE_KEYS_MAX = 1_000
"""The maximum number of keys of one range that a kvraft transaction reads or compares."""

Results = Iterator[kv_pb2.TxnResult]


class Translation(NamedTuple):
    """The kvraft operations for one etcd operation, and the conversion of their results."""

    operations: Sequence[kv_pb2.TxnOperation]
    respond: Callable[[Results], rpc_pb2.ResponseOp]
    """Must consume exactly `len(operations)` results, because the whole branch shares the iterator."""


async def put(request: rpc_pb2.PutRequest, read_set: ReadSet) -> Translation:
    """Translates a Put. `ignore_value` and `ignore_lease` read the key first, and the latter also keeps a
    deadline. Raises KvraftError, EtcdError."""
    check_put(request)
    value, lease_id, keeps_deadline = request.value, to_unsigned(request.lease), False
    if request.ignore_value or request.ignore_lease:
        kv = await read_set.key(request.key)
        value = read_set.rewritten(kv.value) if request.ignore_value else value
        lease_id = kv.lease_id if request.ignore_lease else lease_id
        keeps_deadline = request.ignore_lease and kv.HasField("expire_time")
    query = kv_pb2.PutRequest(
        key=request.key,
        value=value,
        lease_id=lease_id,
        keep_expiry=keeps_deadline,
        return_previous=request.prev_kv,
    )

    def respond(results: Results) -> rpc_pb2.ResponseOp:
        result = next(results).put
        previous = key_value(result.previous) if result.HasField("previous") else None
        return rpc_pb2.ResponseOp(response_put=rpc_pb2.PutResponse(prev_kv=previous))

    return Translation([kv_pb2.TxnOperation(put=query)], respond)


def check_put(request: rpc_pb2.PutRequest) -> None:
    """Validates a Put as etcd does. Raises EtcdError."""
    if not request.key:
        raise EtcdError.of(ErrorKind.EMPTY_KEY)
    if request.ignore_value and request.value:
        raise EtcdError.of(ErrorKind.VALUE_PROVIDED)
    if request.ignore_lease and request.lease:
        raise EtcdError.of(ErrorKind.LEASE_PROVIDED)


async def read(call: EtcdCall, request: rpc_pb2.RangeRequest, read_set: ReadSet) -> Translation:
    """Translates a Range. A past revision is immutable, so it is read before the transaction. Raises
    KvraftError, EtcdError."""
    ranges.check(request)
    keys = key_range(request.key, request.range_end)
    if request.revision > 0:
        past = rpc_pb2.RangeResponse.FromString(await ranges.read(call, request, read_set.budget))
        return Translation([], lambda _: rpc_pb2.ResponseOp(response_range=past))
    if keys is None:
        return Translation([], lambda _: rpc_pb2.ResponseOp(response_range=rpc_pb2.RangeResponse()))
    if request.range_end:
        return _read_range(request, keys.to_message())

    def respond(results: Results) -> rpc_pb2.ResponseOp:
        result = next(results).get
        found = [result.kv] if result.HasField("kv") else []
        return rpc_pb2.ResponseOp(response_range=ranges.select(request, found))

    return Translation([kv_pb2.TxnOperation(get=kv_pb2.GetRequest(key=request.key))], respond)


def _read_range(request: rpc_pb2.RangeRequest, keys: kv_pb2.KeyRange) -> Translation:
    limit = request.limit if ranges.can_push_down_limit(request) and not request.count_only else 0
    is_limited = 0 < limit <= _RANGE_KEYS_MAX
    query = kv_pb2.RangeRequest(
        range=keys,
        page_size=limit if is_limited else _RANGE_KEYS_MAX,
        reverse=ranges.is_reverse(request),
        keys_only=not ranges.wants_values(request),
        count_only=request.count_only,
    )

    def respond(results: Results) -> rpc_pb2.ResponseOp:
        result = next(results).range if is_limited else _untruncated_result(results).range
        response = ranges.select(request, result.kvs)
        response.count = result.count
        response.more = response.more or 0 < limit < result.count
        return rpc_pb2.ResponseOp(response_range=response)

    operation = kv_pb2.TxnOperation(range=query)
    return Translation([operation if is_limited else _untruncated(keys, operation)], respond)


def delete(request: rpc_pb2.DeleteRangeRequest) -> Translation:
    """Translates a DeleteRange. Raises EtcdError."""
    keys = key_range(request.key, request.range_end)
    if keys is None:
        return Translation(
            [], lambda _: rpc_pb2.ResponseOp(response_delete_range=rpc_pb2.DeleteRangeResponse())
        )
    return _delete_range(request, keys.to_message()) if request.range_end else _delete_one(request)


def _delete_one(request: rpc_pb2.DeleteRangeRequest) -> Translation:
    def respond(results: Results) -> rpc_pb2.ResponseOp:
        result = next(results).delete
        previous = [key_value(result.previous)] if result.HasField("previous") else []
        response = rpc_pb2.DeleteRangeResponse(deleted=int(result.deleted), prev_kvs=previous)
        return rpc_pb2.ResponseOp(response_delete_range=response)

    query = kv_pb2.DeleteRequest(key=request.key, return_previous=request.prev_kv)
    return Translation([kv_pb2.TxnOperation(delete=query)], respond)


def _delete_range(request: rpc_pb2.DeleteRangeRequest, keys: kv_pb2.KeyRange) -> Translation:
    deletion = kv_pb2.TxnOperation(delete_range=kv_pb2.DeleteRangeRequest(range=keys))
    # If the first deletion reaches the key limit, the second exceeds it and fails the transaction.
    # A single one would silently delete only a part of the range.
    operations = [deletion, deletion]
    if request.prev_kv:
        reading = kv_pb2.RangeRequest(range=keys, page_size=_RANGE_KEYS_MAX)
        operations.insert(0, _untruncated(keys, kv_pb2.TxnOperation(range=reading)))

    def respond(results: Results) -> rpc_pb2.ResponseOp:
        previous = _untruncated_result(results).range.kvs if request.prev_kv else ()
        deleted = next(results).delete_range.deleted + next(results).delete_range.deleted
        response = rpc_pb2.DeleteRangeResponse(deleted=deleted, prev_kvs=map(key_value, previous))
        return rpc_pb2.ResponseOp(response_delete_range=response)

    return Translation(operations, respond)


def _untruncated(keys: kv_pb2.KeyRange, reading: kv_pb2.TxnOperation) -> kv_pb2.TxnOperation:
    """Returns a read that fails the transaction rather than truncate its result. The comparison always holds,
    but fails on a range with that many keys."""
    always = kv_pb2.Compare(range=keys, relation=kv_pb2.Compare.RELATION_GREATER, version=0)
    return kv_pb2.TxnOperation(txn=kv_pb2.TxnRequest(compares=[always], success=[reading]))


def _untruncated_result(results: Results) -> kv_pb2.TxnResult:
    """Consumes and unwraps the result of an `_untruncated` read."""
    return next(results).txn.results[0]

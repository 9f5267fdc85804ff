"""Put, DeleteRange and Compact."""

from __future__ import annotations

from contextlib import aclosing

from kvraft.client.errors import ResourceExhausted
from kvraft.client.kv.keys import KeyRange
from kvraft.etcd.call import EtcdCall
from kvraft.etcd.errors import ErrorKind, EtcdError
from kvraft.etcd.limits import Budget
from kvraft.etcd.operations import check_put
from kvraft.etcd.snapshots import Snapshot, check_readable
from kvraft.etcd.txn import txn
from kvraft.etcd.v3 import rpc_pb2
from kvraft.etcd.values import header, key_range, key_value, to_unsigned
from kvraft.v1 import kv_pb2

_PREVIOUS_KEYS_MAX = 1_000
"""The most keys that one transaction deletes when their previous values are requested."""


async def put(call: EtcdCall, request: rpc_pb2.PutRequest) -> rpc_pb2.PutResponse:
    """Serves Put. Raises KvraftError, EtcdError."""
    check_put(request)
    if request.ignore_value or request.ignore_lease:
        txn_request = rpc_pb2.TxnRequest(success=[rpc_pb2.RequestOp(request_put=request)])
        txn_response = await txn(call, txn_request)
        response = txn_response.responses[0].response_put
        response.header.CopyFrom(txn_response.header)
        return response
    query = kv_pb2.PutRequest(
        key=request.key,
        value=request.value,
        return_previous=request.prev_kv,
        lease_id=to_unsigned(request.lease),
    )
    result = await call.invoke(query, kv_pb2.PutResponse)
    previous = key_value(result.previous) if result.HasField("previous") else None
    return rpc_pb2.PutResponse(header=header(result.header), prev_kv=previous)


async def delete_range(call: EtcdCall, request: rpc_pb2.DeleteRangeRequest) -> rpc_pb2.DeleteRangeResponse:
    """Serves DeleteRange. Unlike in etcd, it is atomic only up to 10,000 keys. Raises KvraftError,
    EtcdError."""
    keys = key_range(request.key, request.range_end)
    if keys is None or not request.range_end:
        return await _delete_one(call, request, can_match=keys is not None)
    if request.prev_kv:
        await _check_size(call, keys)
    delete = _delete_with_previous if request.prev_kv else _delete
    response = rpc_pb2.DeleteRangeResponse()
    more = True
    while more:
        more = await delete(call, keys.to_message(), response)
    return response


async def compact(call: EtcdCall, request: rpc_pb2.CompactionRequest) -> rpc_pb2.CompactionResponse:
    """Serves Compact. Raises KvraftError, EtcdError."""
    result = await call.invoke(kv_pb2.GetRequest(key=b"\0"), kv_pb2.GetResponse)
    if request.revision > result.header.revision:
        raise EtcdError.of(ErrorKind.FUTURE_REVISION)
    query = kv_pb2.CompactRevisionsRequest(range=kv_pb2.KeyRange(), revision=max(0, request.revision))
    await check_readable(call, KeyRange(), max(0, request.revision - 1))  # etcd refuses to compact twice
    await call.invoke(query, kv_pb2.CompactRevisionsResponse)
    return rpc_pb2.CompactionResponse(header=header(result.header))


async def _delete_one(
    call: EtcdCall, request: rpc_pb2.DeleteRangeRequest, *, can_match: bool
) -> rpc_pb2.DeleteRangeResponse:
    if not can_match:
        # An empty range deletes nothing. The read only supplies the header.
        found = await call.invoke(kv_pb2.GetRequest(key=request.key), kv_pb2.GetResponse)
        return rpc_pb2.DeleteRangeResponse(header=header(found.header))
    query = kv_pb2.DeleteRequest(key=request.key, return_previous=request.prev_kv)
    result = await call.invoke(query, kv_pb2.DeleteResponse)
    previous = [key_value(result.previous)] if result.HasField("previous") else []
    return rpc_pb2.DeleteRangeResponse(
        header=header(result.header), deleted=int(result.deleted), prev_kvs=previous
    )


async def _check_size(call: EtcdCall, keys: KeyRange) -> None:
    """Raises EtcdError if a range does not fit in a response. After the first deletion, it is too late."""
    budget = Budget()
    async with aclosing(Snapshot(keys, 0).scan(call, keys, keys_only=False)) as chunks:
        async for rows in chunks:
            budget.add(sum(key_value(row).ByteSize() for row in rows))


async def _delete(call: EtcdCall, keys: kv_pb2.KeyRange, response: rpc_pb2.DeleteRangeResponse) -> bool:
    """Deletes the first keys of a range. Returns whether there are more."""
    result = await call.invoke(kv_pb2.DeleteRangeRequest(range=keys), kv_pb2.DeleteRangeResponse)
    response.header.CopyFrom(header(result.header))
    response.deleted += result.deleted
    return result.more


async def _delete_with_previous(
    call: EtcdCall, keys: kv_pb2.KeyRange, response: rpc_pb2.DeleteRangeResponse
) -> bool:
    """Like `_delete`, but adds the previous values. Shrinks the batch until they fit in a response."""
    limit = _PREVIOUS_KEYS_MAX
    while True:
        reading = kv_pb2.TxnOperation(range=kv_pb2.RangeRequest(range=keys, page_size=limit))
        deleting = kv_pb2.TxnOperation(delete_range=kv_pb2.DeleteRangeRequest(range=keys, limit=limit))
        try:
            result = await call.invoke(kv_pb2.TxnRequest(success=[reading, deleting]), kv_pb2.TxnResponse)
        except ResourceExhausted as error:
            if error.reason != "RANGE_TOO_LARGE" or limit == 1:
                raise
            limit //= 10
            continue
        read, deleted = result.results
        response.header.CopyFrom(header(result.header))
        response.deleted += deleted.delete_range.deleted
        response.prev_kvs.extend(map(key_value, read.range.kvs))
        return deleted.delete_range.more

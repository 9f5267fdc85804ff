"""Transactions and their results.

The operations are those of `operations`, and transactions themselves. Results are of the same types as
those of the calls that do the same alone; all of them have the header of the transaction.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import assert_never

from kvraft.client.arguments import checked
from kvraft.client.header import Header
from kvraft.client.kv.compare import Compare
from kvraft.client.kv.operations import Delete, DeleteRange, Get, Put, Range
from kvraft.client.kv.results import DeleteRangeResult, DeleteResult
from kvraft.client.kv.ttl import ttl_of
from kvraft.client.results import GetResult, KeyValue, PutResult
from kvraft.v1 import kv_pb2


@checked
@dataclass(frozen=True, slots=True, kw_only=True)
class Txn:
    """A nested transaction. It sees the effects of preceding operations."""

    compare: Sequence[Compare] = ()
    success: Sequence[TxnOperation] = ()
    failure: Sequence[TxnOperation] = ()


TxnOperation = Put | Delete | DeleteRange | Get | Range | Txn


@dataclass(frozen=True, slots=True)
class RangeResult:
    """The result of a `Range` operation in a transaction."""

    header: Header
    kvs: tuple[KeyValue, ...]
    """The key-value pairs in the requested order; empty with `count_only`."""
    count: int
    """Number of keys in the range, or the limit + 1 if it exceeds the limit."""


@dataclass(frozen=True, slots=True)
class TxnResult:
    header: Header
    """Contains the transaction's revision, or the current revision if nothing changed."""
    succeeded: bool
    """Whether all comparisons were true."""
    results: tuple[TxnOperationResult, ...]
    """One result per executed operation, in order."""


TxnOperationResult = PutResult | DeleteResult | DeleteRangeResult | GetResult | RangeResult | TxnResult


def txn_request(
    compare: Sequence[Compare], success: Sequence[TxnOperation], failure: Sequence[TxnOperation]
) -> kv_pb2.TxnRequest:
    """Encodes a transaction."""
    return kv_pb2.TxnRequest(
        compares=[each.message for each in compare],
        success=list(map(_operation, success)),
        failure=list(map(_operation, failure)),
    )


def txn_result(header: Header, response: kv_pb2.TxnResponse) -> TxnResult:
    """Decodes a transaction's response."""
    results = tuple([_operation_result(header, each) for each in response.results])
    return TxnResult(header, response.succeeded, results)


def _operation(operation: TxnOperation) -> kv_pb2.TxnOperation:
    match operation:
        case Put():
            put = kv_pb2.PutRequest(
                key=operation.key,
                value=operation.value,
                return_previous=operation.return_previous,
                lease_id=operation.lease_id,
                ttl=ttl_of(operation.ttl_s),
                keep_expiry=operation.keep_expiry,
            )
            return kv_pb2.TxnOperation(put=put)
        case Delete():
            delete = kv_pb2.DeleteRequest(key=operation.key, return_previous=operation.return_previous)
            return kv_pb2.TxnOperation(delete=delete)
        case DeleteRange():
            delete_range = kv_pb2.DeleteRangeRequest(range=operation.keys.to_message(), limit=operation.limit)
            return kv_pb2.TxnOperation(delete_range=delete_range)
        case Get():
            return kv_pb2.TxnOperation(get=kv_pb2.GetRequest(key=operation.key))
        case Range():
            range_ = kv_pb2.RangeRequest(
                range=operation.keys.to_message(),
                page_size=operation.limit,
                reverse=operation.reverse,
                keys_only=operation.keys_only,
                count_only=operation.count_only,
            )
            return kv_pb2.TxnOperation(range=range_)
        case Txn():
            return kv_pb2.TxnOperation(
                txn=txn_request(operation.compare, operation.success, operation.failure)
            )
        case _:
            assert_never(operation)


def _operation_result(header: Header, result: kv_pb2.TxnResult) -> TxnOperationResult:
    match result.WhichOneof("result"):
        case "put":
            return PutResult.of(result.put, header)
        case "delete":
            return DeleteResult.of(result.delete, header)
        case "delete_range":
            return DeleteRangeResult.of(result.delete_range, header)
        case "get":
            return GetResult.of(result.get, header)
        case "range":
            return RangeResult(header, tuple(map(KeyValue.of, result.range.kvs)), result.range.count)
        case "txn":
            return txn_result(header, result.txn)
        case kind:
            raise ValueError(
                f"unknown transaction result kind {kind}: the node runs a newer version than this client"
            )

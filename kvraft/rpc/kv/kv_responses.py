"""Converts records and the results of commands on keys and leases to responses without a header."""

from __future__ import annotations

from typing import Any

from google.protobuf.message import Message

from kvraft.api.protowire import Writer
from kvraft.machine import fields
from kvraft.machine.records import KvRecord
from kvraft.machine.results import (
    BatchWriteResult,
    CompareAndSetResult,
    DeleteRangeResult,
    DeleteResult,
    GetResult,
    GrantLeaseResult,
    IncrementResult,
    PutResult,
    RangeResult,
    Result,
    RevokeLeaseResult,
    TouchResult,
    TxnOperationResult,
    TxnResult,
)
from kvraft.rpc.kv.key_values import key_value
from kvraft.v1 import kv_pb2, lease_pb2

_UINT64_VALUES = 1 << 64


def found(key: bytes, record: KvRecord | None) -> kv_pb2.KeyValue | None:
    """Like `key_value`, but returns None if the key does not exist."""
    return None if record is None else key_value(key, record)


def of_increment(result: IncrementResult) -> bytes:
    """Returns the encoded response to an increment."""
    writer = Writer()
    writer.integer(fields.IncrementResponse_value, result.value % _UINT64_VALUES)  # two's complement
    if result.expire_ms:
        writer.timestamp(fields.IncrementResponse_expire_time, result.expire_ms)
    return writer.take()


def of_result(request: Any, result: Result | TxnOperationResult, revision: int) -> Message:
    """Returns the response to a command, or to an operation of a transaction, that ran at `revision`."""
    match result:
        case PutResult(previous=previous):
            return kv_pb2.PutResponse(previous=found(request.key, previous))
        case DeleteResult(deleted=existed, previous=previous):
            return kv_pb2.DeleteResponse(deleted=existed, previous=found(request.key, previous))
        case DeleteRangeResult(deleted=count, more=more):
            return kv_pb2.DeleteRangeResponse(deleted=count, more=more)
        case CompareAndSetResult(succeeded=succeeded, current=current):
            return kv_pb2.CompareAndSetResponse(succeeded=succeeded, current=found(request.key, current))
        case TouchResult(record=record):
            return kv_pb2.TouchResponse(kv=found(request.key, record))
        case BatchWriteResult():
            return kv_pb2.BatchWriteResponse(existed=result.existed)
        case GetResult(record=record):
            return kv_pb2.GetResponse(kv=found(request.key, record))
        case RangeResult(rows=rows, count=count):
            return kv_pb2.RangeResponse(kvs=[key_value(key, record) for key, record in rows], count=count)
        case TxnResult():
            return _of_txn(request, result, revision)
        case GrantLeaseResult(lease_id=lease_id, ttl_ms=ttl_ms):
            lease = lease_pb2.Lease(
                lease_id=lease_id, ttl_ms=ttl_ms, remaining_ms=ttl_ms, create_revision=revision
            )
            return lease_pb2.GrantLeaseResponse(lease=lease)
        case RevokeLeaseResult(deleted=count):
            return lease_pb2.RevokeLeaseResponse(deleted=count)
        case _:
            raise AssertionError(f"{type(result).__name__} has no response")


def _of_txn(request: kv_pb2.TxnRequest, result: TxnResult, revision: int) -> kv_pb2.TxnResponse:
    """Returns the response of a transaction. It fits gRPC's limit, because the state machine refuses a
    transaction whose results exceed about 3 MiB."""
    response = kv_pb2.TxnResponse(succeeded=result.succeeded)
    operations = request.success if result.succeeded else request.failure
    for operation, each in zip(operations, result.results, strict=True):
        kind = operation.WhichOneof("operation")
        assert kind is not None
        getattr(response.results.add(), kind).CopyFrom(of_result(getattr(operation, kind), each, revision))
    return response

"""The fields of requests, mostly for keys, that decide where and whether they may be sent."""

from __future__ import annotations

from typing import Any

from kvraft.v1 import admin_pb2, kv_pb2, message_pb2, pipeline_pb2

LEVEL = 9
"""The feature level of the fields that a node of 0.9.0 would ignore."""
_PUTS = (kv_pb2.PutRequest, kv_pb2.CompareAndSetRequest, kv_pb2.PutOperation)
WITH_OWNER = frozenset(
    {
        *(kv_pb2.PutRequest, kv_pb2.GetRequest, kv_pb2.DeleteRequest, kv_pb2.CompareAndSetRequest),
        *(kv_pb2.RangeRequest, kv_pb2.StreamRangeRequest, kv_pb2.DeleteRangeRequest),
        *(kv_pb2.TouchRequest, kv_pb2.IncrementRequest, kv_pb2.BatchWriteRequest, kv_pb2.TxnRequest),
        pipeline_pb2.ReadBatch,
    }
)
"""The requests that have an `owner` field."""


def key_owner(request: Any) -> str:
    """Returns the owner of the keys that any request names, or an empty string."""
    return str(request.owner) if type(request) in WITH_OWNER else ""


def needs_level(request: Any) -> bool:
    """Returns whether any request, or a part of it, has a field of `LEVEL`."""
    kind = type(request)
    if kind in WITH_OWNER and request.HasField("owner"):
        return True
    if kind in _PUTS:
        return bool(request.keep_expiry or request.HasField("ttl"))
    if kind is kv_pb2.BatchWriteRequest:
        return any(needs_level(each.put) for each in request.operations)
    if kind is kv_pb2.TxnRequest:
        operations = (*request.success, *request.failure)
        return any(needs_level(part) for each in operations for _, part in each.ListFields())
    if kind is message_pb2.PurgeQueueRequest:
        return bool(request.before_seq or request.through_revision)
    if kind is admin_pb2.UpdateQuotasRequest:
        has_policy = request.HasField("evict_history") or request.HasField("history_retention")
        return bool(has_policy or request.backlog_jobs)
    return False

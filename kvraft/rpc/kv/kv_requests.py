"""Validates the requests of KvService, and converts them to log commands.

What passes is stored and applied on every node, so every rule of `kv.proto` is enforced here. An error names
the request's field.
"""

from __future__ import annotations

from typing import Any, NamedTuple

from google.protobuf.duration_pb2 import Duration

from kvraft.api.errors import RequestError
from kvraft.api.limits import (
    BOUND_BYTES_MAX,
    DELETE_RANGE_LIMIT_MAX,
    KEY_BYTES_MAX,
    KEY_TTL_MS_MAX,
    OWNED_KEY_BYTES_MAX,
    VALUE_BYTES_MAX,
)
from kvraft.api.operations import operations
from kvraft.api.protowire import Writer
from kvraft.internal.v1 import command_pb2
from kvraft.machine import features, fields
from kvraft.machine.keys import prefix_end
from kvraft.rpc.admission import policy
from kvraft.rpc.admission.calls import CALL
from kvraft.rpc.core.rules import (
    Write,
    check_not_empty,
    encoded_request_id,
    invalid,
    to_write,
    within,
)
from kvraft.rpc.validation import feature_level
from kvraft.rpc.validation.checks import check_user_id
from kvraft.v1 import kv_pb2, pipeline_pb2

_OPERATIONS = operations()
_PUTS = (kv_pb2.PutRequest, kv_pb2.PutOperation, kv_pb2.CompareAndSetRequest)
_UINT64_VALUES = 1 << 64


class Bounds(NamedTuple):
    """The keys in [start, end). An empty `end` is unbounded."""

    start: bytes
    end: bytes


def put_command(request: kv_pb2.PutRequest) -> Write:
    """Returns the command of Put."""
    key, value = request.key, request.value
    check_key("key", key)
    check_value("value", value)
    writer = Writer()
    start = writer.begin(fields.Command_put)
    write_put(writer, key, value)
    writer.integer(fields.PutCommand_return_previous, request.return_previous)
    writer.integer(fields.PutCommand_lease_id, request.lease_id)
    writer.integer(fields.PutCommand_ttl_ms, _check_lifetime(request))
    writer.integer(fields.PutCommand_keep_expiry, request.keep_expiry)
    writer.end(start)
    return Write(complete_command(writer.take(), request), True, 1)


def complete_command(command: bytes, request: Any) -> bytes:
    """Adds the owner and the request ID of a request to its encoded command. The ID must come last, because
    a retry is recognized by the bytes before it."""
    if request.HasField("owner"):
        owned = command_pb2.Command()
        owned.of_owner.owner_id = check_owner(request)
        owned.of_owner.command.MergeFromString(command)
        command = owned.SerializeToString()
    return command + encoded_request_id(request)


def check_owner(request: Any) -> str:
    """Validates a request's owner, and that its keys can have one. Returns it, or an empty string without
    one. A transaction's operations are checked as requests of their own."""
    if not request.HasField("owner"):
        return ""
    check_user_id("owner", owner_id := request.owner)
    feature_level.require(features.OWNED_KEYS, "owner")
    match request:
        case kv_pb2.BatchWriteRequest():
            for position, operation in enumerate(request.operations):
                kind = operation.WhichOneof("operation")
                _check_owned_part(f"operations[{position}].{kind}.", getattr(operation, kind))
        case pipeline_pb2.ReadBatch():
            for position, key in enumerate(request.keys):
                check_owned_key(f"keys[{position}]", key)
        case kv_pb2.RangeRequest() | kv_pb2.StreamRangeRequest() | kv_pb2.DeleteRangeRequest():
            check_owned_range(request.range)
        case kv_pb2.TxnRequest():
            pass
        case _:
            _check_owned_part("", request)
    return str(owner_id)


def _check_owned_part(path: str, part: Any) -> None:
    check_owned_key(f"{path}key", part.key)
    if isinstance(part, _PUTS) and part.lease_id:
        raise invalid(f"{path}lease_id", "must not be set for a key with an owner; use `ttl`")


def check_owned_key(field: str, key: bytes, bytes_max: int = OWNED_KEY_BYTES_MAX) -> None:
    """Raises RequestError if a key is too long to have an owner."""
    if len(key) > bytes_max:
        raise invalid(field, f"has {len(key):,} bytes; at most {bytes_max} are allowed with an owner")


def check_owned_range(key_range: kv_pb2.KeyRange) -> None:
    """Like `check_owned_key`, for a range. A bound may lie just after the longest key."""
    check_owned_key("range.prefix", key_range.prefix)
    check_owned_key("range.start", key_range.start, OWNED_KEY_BYTES_MAX + 1)
    check_owned_key("range.end", key_range.end, OWNED_KEY_BYTES_MAX + 1)


def _write(command: command_pb2.Command, request: Any, work: int) -> Write:
    encoded = complete_command(command.SerializeToString(), request)
    return Write(encoded, _OPERATIONS[type(request)].grows, work)


def write_put(writer: Writer, key: bytes, value: bytes) -> None:
    """Writes the first fields of a `PutCommand`."""
    writer.data(fields.PutCommand_key, key)
    if value:
        writer.data(fields.PutCommand_value, value)


def _check_lifetime(put: kv_pb2.PutRequest | kv_pb2.PutOperation | kv_pb2.CompareAndSetRequest) -> int:
    """Validates the fields that end a key's life. Returns the TTL in milliseconds, or 0 without one."""
    has_ttl = put.HasField("ttl")
    if not (has_ttl or put.keep_expiry):
        return 0
    field = "ttl" if has_ttl else "keep_expiry"
    if put.lease_id or (has_ttl and put.keep_expiry):
        raise invalid(
            field, f"must not be set together with `{'lease_id' if put.lease_id else 'keep_expiry'}`"
        )
    feature_level.require(features.EXPIRING_KEYS, field)
    return _check_ttl(put.ttl) if has_ttl else 0


def _check_ttl(ttl: Duration) -> int:
    """Validates a key's TTL, and returns it in milliseconds, rounded up."""
    seconds, nanos = ttl.seconds, ttl.nanos
    ttl_ms = seconds * 1_000 + (nanos + 999_999) // 1_000_000
    if not (0 <= nanos < 1_000_000_000 and 0 < ttl_ms <= KEY_TTL_MS_MAX):
        raise invalid("ttl", f"is {seconds + nanos / 1e9:,} s; 1 ms to 10 years are allowed")
    return ttl_ms


def touch_command(request: kv_pb2.TouchRequest) -> Write:
    """Returns the command of Touch."""
    check_key("key", request.key)
    if not request.HasField("ttl"):
        raise invalid("ttl", "is required")
    command = command_pb2.Command()
    command.touch.key, command.touch.ttl_ms = request.key, _check_ttl(request.ttl)
    return _write(command, request, work=1)


def increment_command(request: kv_pb2.IncrementRequest) -> Write:
    """Returns the command of Increment."""
    check_key("key", key := request.key)
    delta = request.delta if request.HasField("delta") else 1
    writer = Writer()
    start = writer.begin(fields.Command_increment)
    writer.data(fields.IncrementCommand_key, key)
    writer.integer(fields.IncrementCommand_delta, delta % _UINT64_VALUES)  # two's complement
    if request.HasField("ttl"):
        writer.integer(fields.IncrementCommand_ttl_ms, _check_ttl(request.ttl))
    writer.end(start)
    return Write(complete_command(writer.take(), request), True, 1)


def delete_command(request: kv_pb2.DeleteRequest) -> Write:
    """Returns the command of Delete."""
    check_key("key", request.key)
    command = command_pb2.Command(delete={"key": request.key, "return_previous": request.return_previous})
    return _write(command, request, work=1)


def delete_range_command(request: kv_pb2.DeleteRangeRequest) -> Write:
    """Returns the command of DeleteRange."""
    if not request.HasField("range"):
        raise invalid("range", "is not set; to delete every key, set it to an empty range")
    start, end = check_range(request.range)
    limit = request.limit or DELETE_RANGE_LIMIT_MAX
    if limit > DELETE_RANGE_LIMIT_MAX:
        raise invalid("limit", f"is {limit:,}; the maximum is {DELETE_RANGE_LIMIT_MAX:,} keys per request")
    command = command_pb2.Command(
        delete_range={"start": start, "end": end, "limit": limit, "audit": request.audit}
    )
    return _write(command, request, work=0)  # the node estimates it


def compact_command(request: kv_pb2.CompactRevisionsRequest) -> Write:
    """Returns the command of CompactRevisions."""
    if request.range.start or request.range.end:
        raise invalid("range", "must cover all keys")
    return to_write(
        command_pb2.Command(compact_revision=request.revision), request, request.request_id, work=1
    )


def compare_and_set_command(request: kv_pb2.CompareAndSetRequest) -> Write:
    """Returns the command of CompareAndSet."""
    check_key("key", request.key)
    update = request.WhichOneof("update")
    if update is None:
        raise invalid("update", "is not set; set either `value` or `delete`")
    if update == "value":
        check_value("value", request.value)
    elif not request.delete:
        raise invalid("delete", "is false; set it to true to delete the key, or set `value`")
    elif request.lease_id or request.keep_expiry or request.HasField("ttl"):
        field = "lease_id" if request.lease_id else "keep_expiry" if request.keep_expiry else "ttl"
        raise invalid(field, "must not be set together with `delete`")
    command = command_pb2.Command(
        compare_and_set={
            "key": request.key,
            "expected_revision": request.expected_revision,
            "value": request.value,
            "delete": request.delete,
            "lease_id": request.lease_id,
            "ttl_ms": _check_lifetime(request),
            "keep_expiry": request.keep_expiry,
        }
    )
    write = _write(command, request, work=1)
    # A conditional delete is allowed on a full disk.
    return write if update == "value" else write._replace(grows_state=False)


def batch_write_command(request: kv_pb2.BatchWriteRequest) -> Write:
    """Returns the command of BatchWrite. The loop takes about 1 us per operation, so its checks are inline
    and the puts and deletes are each admitted together."""
    check_not_empty("operations", request.operations)
    keys: list[bytes] = []
    values: list[bytes] = []
    deletes: list[int] = []
    lease_ids: list[int] = []
    ttls_ms = [0] * len(request.operations)
    kept: list[int] = []
    for position, operation in enumerate(request.operations):
        kind = operation.WhichOneof("operation")
        if kind == "put":
            put = operation.put
            key, value = put.key, put.value
            if not 0 < len(key) <= KEY_BYTES_MAX:
                check_key(f"operations[{position}].put.key", key)
            if len(value) > VALUE_BYTES_MAX:
                check_value(f"operations[{position}].put.value", value)
            lease_ids.append(put.lease_id)
            try:
                ttls_ms[position] = _check_lifetime(put)
            except RequestError as error:
                raise within(f"operations[{position}].put", error) from None
            if put.keep_expiry:
                kept.append(position)
        elif kind == "delete":
            key, value = operation.delete.key, b""
            if not 0 < len(key) <= KEY_BYTES_MAX:
                check_key(f"operations[{position}].delete.key", key)
            deletes.append(position)
            lease_ids.append(0)
        else:
            raise invalid(f"operations[{position}]", "is empty; set either `put` or `delete`")
        keys.append(key)
        values.append(value)
    call, count = CALL.get(), len(keys)
    if deletes:
        policy.admit(_OPERATIONS[kv_pb2.DeleteOperation], request, call, len(deletes))
    if len(deletes) < count:
        policy.admit(_OPERATIONS[kv_pb2.PutOperation], request, call, count - len(deletes))
    command = command_pb2.Command()
    batch = command.batch_write
    batch.keys.extend(keys)
    batch.values.extend(values)
    batch.deletes.extend(deletes)
    if any(lease_ids):
        batch.lease_ids.extend(lease_ids)
    if any(ttls_ms):
        batch.ttls_ms.extend(ttls_ms)
    batch.keep_expiry.extend(kept)
    return Write(
        complete_command(command.SerializeToString(), request), grows_state=len(deletes) < count, work=count
    )


def check_key(field: str, key: bytes) -> None:
    """Raises RequestError if a key is empty or too long."""
    if not 0 < len(key) <= KEY_BYTES_MAX:
        raise invalid(field, f"has {len(key):,} bytes; 1 to {KEY_BYTES_MAX} are allowed")


def check_value(field: str, value: bytes) -> None:
    """Raises RequestError if a value is too large."""
    if len(value) > VALUE_BYTES_MAX:
        raise invalid(field, f"has {len(value):,} bytes; at most {VALUE_BYTES_MAX:,} are allowed")


def check_range(key_range: kv_pb2.KeyRange) -> Bounds:
    """Validates a range, given as a prefix or as bounds, and returns its bounds. Raises RequestError."""
    start, end, prefix = key_range.start, key_range.end, key_range.prefix
    if prefix:
        if start or end:
            raise invalid("range.prefix", "is set together with `start` or `end`; set one or the other")
        if len(prefix) > KEY_BYTES_MAX:
            raise invalid("range.prefix", f"has {len(prefix):,} bytes; at most {KEY_BYTES_MAX} are allowed")
        return Bounds(prefix, prefix_end(prefix))
    for field, bound in (("range.start", start), ("range.end", end)):
        if len(bound) > BOUND_BYTES_MAX:
            raise invalid(field, f"has {len(bound):,} bytes; at most {BOUND_BYTES_MAX} are allowed")
    if end and start >= end:
        raise invalid("range.end", "must be greater than `start`")
    return Bounds(start, end)

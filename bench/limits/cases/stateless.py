"""Requests that are derived from the descriptors: the largest of the methods whose work depends on no state,
and requests past a limit."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from google.protobuf.descriptor import FieldDescriptor

from bench.limits.catalog import PAST_LIMIT, State
from bench.limits.cell import METHODS, Cell, Fields, RefusedError, request_of
from kvraft.api import limits
from kvraft.api.protowire import Writer
from kvraft.api.request_limits import items_max
from kvraft.v1 import operation_pb2

STATELESS = """
    RegisterClient UnregisterClient GetQuotas GetLifetimePolicy ConnectDevice Status FinalizeUpgrade
    AddMember UpdateMember PromoteMember ReseedMember RemoveMember TransferLeadership
    GetShardMap ListCells AddCell RejoinCell GetCellRestore DrainCell RemoveCell MoveShards AbortMove
    LabelCell LabelShards GetShardUsage HoldCells
"""
"""The copies that a change of members or cells starts are not work of the request."""
_TEXT_BYTES = 256
_NUMBER = (1 << 31) - 1
"""No member, cell or shard has it, so no call changes the cluster."""
_UNKNOWN_FIELD = 2_047


def _largest(message: Any) -> Fields:
    """Returns fields with every list at its limit. No text is an address that a node could connect to."""
    fields: Fields = {}
    for field in message.fields:
        if field.message_type is not None and field.message_type.GetOptions().map_entry:
            fields[field.name] = {str(each): "x" * _TEXT_BYTES for each in range(items_max(field))}
        else:
            fields[field.name] = [_value(field)] * items_max(field) if field.is_repeated else _value(field)
    return fields


def _value(field: Any) -> object:
    size_bytes = field.GetOptions().Extensions[operation_pb2.max_bytes] or _TEXT_BYTES
    match field.type:
        case FieldDescriptor.TYPE_MESSAGE:
            return _largest(field.message_type)
        case FieldDescriptor.TYPE_STRING:
            return "x" * size_bytes
        case FieldDescriptor.TYPE_BYTES:
            return bytes(size_bytes)
        case FieldDescriptor.TYPE_BOOL | FieldDescriptor.TYPE_ENUM:
            return 1
    return _NUMBER


def _delimited(number: int, data: bytes = b"") -> bytes:
    writer = Writer()
    writer.header(number, len(data))
    return writer.take() + data


def flood(number: int, size_bytes: int) -> bytes:
    """Returns a request that repeats an empty field."""
    return (entry := _delimited(number)) * (size_bytes // len(entry))


@State.of()
async def empty(_cell: Cell) -> None:
    """A new cluster."""


def _add_largest(method: str) -> None:
    async def call(cell: Cell) -> None:
        request = request_of(method, _largest(METHODS[method].input_type)).SerializeToString()
        padding = _delimited(_UNKNOWN_FIELD, bytes(limits.REQUEST_BYTES_MAX - len(request) - 6))
        try:
            await cell.call_encoded(method, request + padding)
        except RefusedError as refusal:
            if refusal.reason == "INTERNAL":
                raise

    empty.add(method, method, call)


def _add_refusal(method: str, name: str, request: Callable[[], bytes]) -> None:
    empty.add(f"{method}-{name}", method, lambda cell: cell.call_encoded(method, request()), PAST_LIMIT)


def _add_flood(method: str, name: str, number: int, size_bytes: int = limits.REQUEST_BYTES_MAX) -> None:
    _add_refusal(method, name, lambda: flood(number, size_bytes))


def _add_headers(method: str) -> None:
    request = request_of(method, {"key": b"k"}).SerializeToString()
    empty.add(
        f"{method}-too-many-headers",
        method,
        lambda cell: cell.call_encoded(method, request, headers=200),
        PAST_LIMIT,
    )


def _nested_transaction() -> bytes:
    request = b""
    for _ in range(5_000):
        request = _delimited(2, _delimited(6, request))  # `success`, and its `txn`
    return request


for _method in STATELESS.split():
    _add_largest(_method)
for _method, _descriptor in METHODS.items():
    for _field in _descriptor.input_type.fields:
        if _field.is_repeated and _method != "ConnectDevice":  # a node does not serve it
            _add_flood(_method, f"too-many-{_field.name}".replace("_", "-"), _field.number)
for _method in ("Get", "Put", "SendMessage", "Pipeline", "BatchCall", "Watch"):
    _add_flood(_method, "unknown-fields", _UNKNOWN_FIELD)
_add_headers("Get")
_add_headers("Put")
_add_flood("ReceiveMessages", "1-MB-of-commands", 1, 1_000_000)
_add_refusal("Txn", "too-deep", _nested_transaction)
_add_refusal("Put", "too-large", lambda: _delimited(1, b"k") + _delimited(2, bytes(limits.REQUEST_BYTES_MAX)))

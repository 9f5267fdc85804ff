"""Properties of every operation, read from the options defined in `protos/kvraft/v1/operation.proto`.

    of_rpc("/kvraft.v1.KvService/Put")     lookup by RPC path
    operations()[PutRequest]               lookup by request type

An RPC and the equivalent batched command share a request type, and therefore a row. Authorization, admission
control, routing, feature-level checks and client retries all use this table.
"""

from __future__ import annotations

import importlib
import pkgutil
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from functools import cache
from typing import Any

from google.protobuf import descriptor_pool, message_factory
from google.protobuf.descriptor import Descriptor, FieldDescriptor, FileDescriptor, MethodDescriptor
from google.protobuf.descriptor_pb2 import MethodOptions
from google.protobuf.message import Message

import kvraft.v1
from kvraft.v1 import operation_pb2

_OF_NODES = (operation_pb2.RESOURCE_NODE, operation_pb2.RESOURCE_STREAM)


def _is_audited(name: str, row: operation_pb2.Operation, *, changes_state: bool) -> bool:
    """Returns whether the node audits an operation: it changes the cluster, or reads all of its data."""
    if name in ("UpdateQuotas", "UpdateLifetimePolicy"):
        return False  # the command writes the entry, also if a Pipeline carries it
    operates = row.resource == operation_pb2.RESOURCE_CLUSTER and row.access == operation_pb2.ACCESS_ADMIN
    return row.resource == operation_pb2.RESOURCE_ALL_DATA or (operates and changes_state)


class MissingRowError(Exception):
    """An RPC has no `operation` option and must not be served."""


@dataclass(frozen=True, slots=True)
class Operation:
    """Properties of one operation."""

    name: str
    """Name of the RPC or its request message."""
    owners: tuple[str, ...]
    """Request fields that identify the owners of the data."""
    resource: operation_pb2.Resource
    access: operation_pb2.Access
    grows: bool
    """Whether it needs free disk space."""
    changes_state: bool
    """Whether an attempt without a response may have changed the state."""
    is_repeatable: bool
    """Whether the operation is idempotent."""
    is_limited: bool = False
    """Whether it counts against the rate limit. Keep-alives and operations that free space do not."""
    stores: bool = False
    """Whether it can add data, even if it may do so from the disk reserve."""
    is_audited: bool = False
    """Whether an audit entry is written before it runs. Changes of auth, quotas and policies, and
    erasures, write their own entry atomically with the change."""
    actors: tuple[str, ...] = ()
    """Request fields that identify the acting user."""
    parties: tuple[str, ...] = ()
    """Request fields that identify other users or groups whose data is read or changed."""
    since: int = 0
    """Minimum cluster feature level."""


def of_rpc(path: str) -> Operation:
    """Returns the row of the RPC with this path in HTTP/2: /package.Service/Method."""
    full_name = path.removeprefix("/").replace("/", ".")
    return _of_method(descriptor_pool.Default().FindMethodByName(full_name))


@cache
def operations() -> Mapping[type[Message], Operation]:
    """Returns the rows of the whole gRPC API. Raises MissingRowError."""
    return read(contract())


def carried(carrier: type[Message]) -> dict[str, type[Message]]:
    """Returns the messages that one can carry, such as the commands of `UserDataCommand`, by their fields."""
    descriptor: Any = carrier.DESCRIPTOR
    return {
        field.name: message_factory.GetMessageClass(field.message_type)
        for field in descriptor.fields
        if field.message_type is not None
    }


@cache
def names_of_rpcs() -> Mapping[str, str]:
    """Returns the RPC names by path."""
    return {path: method.name for path, method in rpcs().items()}


@cache
def rpcs() -> Mapping[str, MethodDescriptor]:
    """Returns the RPCs of the public gRPC API by path."""
    return {
        f"/{service.full_name}/{method.name}": method
        for file in contract()
        for service in file.services_by_name.values()
        for method in service.methods
    }


@cache
def contract() -> tuple[FileDescriptor, ...]:
    """Returns the file descriptors of the public gRPC API."""
    names = [module.name for module in pkgutil.iter_modules(kvraft.v1.__path__)]
    return tuple(
        importlib.import_module(f"kvraft.v1.{name}").DESCRIPTOR for name in names if name.endswith("_pb2")
    )


def read(files: Iterable[FileDescriptor]) -> dict[type[Message], Operation]:
    """Returns the rows of some files. Raises MissingRowError."""
    rows: dict[type[Message], Operation] = {}
    for file in files:
        for service in file.services_by_name.values():
            for method in service.methods:
                rows[message_factory.GetMessageClass(method.input_type)] = _of_method(method)
        for message in file.message_types_by_name.values():
            for carrier in (message, *message.nested_types):
                for field in carrier.fields:
                    part, row = field.message_type, _row(field.GetOptions(), operation_pb2.part)
                    if part is not None and row is not None:
                        rows[message_factory.GetMessageClass(part)] = _of_part(part, row)
    return rows


def _row(options: Any, extension: FieldDescriptor) -> operation_pb2.Operation | None:
    return options.Extensions[extension] if options.HasExtension(extension) else None


@cache
def _of_method(method: MethodDescriptor) -> Operation:
    row = _row(method.GetOptions(), operation_pb2.operation)
    if row is None:
        raise MissingRowError(f"{method.full_name} has no option (kvraft.v1.operation) in the contract")
    level = method.GetOptions().idempotency_level
    return _operation(
        method.name,
        row,
        changes_state=level != MethodOptions.NO_SIDE_EFFECTS,
        is_repeatable=level != MethodOptions.IDEMPOTENCY_UNKNOWN,
    )


def _of_part(part: Descriptor, row: operation_pb2.Operation) -> Operation:
    reads = row.access == operation_pb2.ACCESS_READ
    return _operation(part.name, row, changes_state=not reads, is_repeatable=reads)


def _operation(
    name: str, row: operation_pb2.Operation, *, changes_state: bool, is_repeatable: bool
) -> Operation:
    return Operation(
        name=name,
        owners=tuple(row.owner),
        resource=row.resource,
        access=row.access,
        grows=row.space == operation_pb2.SPACE_GROWS,
        changes_state=changes_state,
        is_repeatable=is_repeatable,
        is_limited=row.space != operation_pb2.SPACE_FREES and row.resource not in _OF_NODES,
        stores=row.space in (operation_pb2.SPACE_GROWS, operation_pb2.SPACE_PROTECTS),
        is_audited=_is_audited(name, row, changes_state=changes_state),
        actors=tuple(row.actor),
        parties=tuple(row.party),
        since=row.since,
    )

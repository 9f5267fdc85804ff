"""The table of operations, read from the contract (`protos/kvraft/v1/operation.proto` says what a row is).

    of_rpc("/kvraft.v1.KvService/Put")     one row, for a caller
    operations()[PutRequest]               every row, by the message that asks for the operation

An RPC and a command that travels with others ask by the same message, so they have the same row. There is no
other list of operations: who wants to know something of them all looks here.

    access                     who may ask: the door (`kvraft.rpc.gate`)
    resource                   what a node answers in whatever state it is: the door
    grows                      what a full disk forbids: the node
    changes_state,
    is_repeatable              what an attempt without an answer means: the client, and the door
    owners, actors             whose data it is, and who does it: for permissions and routes
    since                      which feature level brings it (`kvraft.node.levels`): the door
    name                       for people, and for labels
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


def _is_audited(row: operation_pb2.Operation, *, changes_state: bool) -> bool:
    """Returns whether a row is of what operates the cluster, or reads all of its data."""
    operates = row.resource == operation_pb2.RESOURCE_CLUSTER and row.access == operation_pb2.ACCESS_ADMIN
    return row.resource == operation_pb2.RESOURCE_ALL_DATA or (operates and changes_state)


class MissingRowError(Exception):
    """An RPC of which the contract does not say what it is: nothing may serve it."""


@dataclass(frozen=True, slots=True)
class Operation:
    """A row."""

    name: str
    """Of the RPC, or of the message that asks for it."""
    owners: tuple[str, ...]
    """The fields that name whose data it is about."""
    resource: operation_pb2.Resource
    access: operation_pb2.Access
    grows: bool
    """Whether it needs room on the disk."""
    changes_state: bool
    """Whether an attempt without an answer may have changed something."""
    is_repeatable: bool
    """Whether to ask again after such an attempt does no more than to ask once."""
    is_limited: bool = False
    """Whether it counts for how much a caller may ask for. What frees room, or keeps something alive, does
    not."""
    is_audited: bool = False
    """Whether an audit entry says who has asked, before it is done. (What changes rights or erases users
    leaves its own, with the change.)"""
    actors: tuple[str, ...] = ()
    """The fields that say on whose behalf it is done."""
    since: int = 0
    """The feature level of the cluster from which on it is let in."""


def of_rpc(path: str) -> Operation:
    """Returns the row of the RPC with this path in HTTP/2: /package.Service/Method."""
    full_name = path.removeprefix("/").replace("/", ".")
    return _of_method(descriptor_pool.Default().FindMethodByName(full_name))


@cache
def operations() -> Mapping[type[Message], Operation]:
    """Returns the rows of the whole contract. Raises MissingRowError."""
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
    """Returns the methods of the contract, by their paths."""
    return {
        f"/{service.full_name}/{method.name}": method.name
        for file in contract()
        for service in file.services_by_name.values()
        for method in service.methods
    }


def contract() -> list[FileDescriptor]:
    """Returns the files of the contract with clients."""
    names = [module.name for module in pkgutil.iter_modules(kvraft.v1.__path__)]
    return [
        importlib.import_module(f"kvraft.v1.{name}").DESCRIPTOR for name in names if name.endswith("_pb2")
    ]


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
        is_audited=_is_audited(row, changes_state=changes_state),
        actors=tuple(row.actor),
        since=row.since,
    )

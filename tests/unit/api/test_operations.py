"""Every operation of the contract has its row, and no row contradicts the contract."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory
from google.protobuf.descriptor import Descriptor, OneofDescriptor
from google.protobuf.message import Message

from kvraft.api.operations import MissingRowError, Operation, contract, of_rpc, operations, read
from kvraft.v1 import operation_pb2
from tests.support.contract import parts

ROWS = operations()
OWNERS = {
    "key",
    "keys",
    "range",
    "lease_id",
    "lease_ids",
    "client_id",
    "user_id",
    "user_ids",
    "group_id",
}
"""What data can belong to."""


def choices() -> Iterator[OneofDescriptor]:
    """The oneofs of the contract of which some field is an operation."""
    for file in contract():
        for message in file.message_types_by_name.values():
            for carrier in (message, *message.nested_types):
                for oneof in carrier.oneofs:
                    messages = [field.message_type for field in oneof.fields if field.message_type]
                    if any(message_factory.GetMessageClass(each) in ROWS for each in messages):
                        yield oneof


@pytest.mark.parametrize("oneof", [*choices()], ids=lambda oneof: oneof.full_name)
def test_every_command_variant_is_in_the_operation_table(oneof: OneofDescriptor) -> None:
    for field in oneof.fields:
        assert field.message_type is not None, f"{field.full_name} is no operation"
        is_operation = message_factory.GetMessageClass(field.message_type) in ROWS
        assert is_operation or any(parts(field.message_type)), f"{field.full_name} has no row"


@pytest.mark.parametrize(("message", "row"), [*ROWS.items()], ids=lambda each: getattr(each, "name", ""))
def test_operation_table_rows_are_consistent_with_their_messages(
    message: type[Message], row: Operation
) -> None:
    for owner in row.owners:
        holder: Descriptor | None = message.DESCRIPTOR
        *path, last = owner.split(".")
        for name in path:
            assert holder is not None
            holder = holder.fields_by_name[name].message_type
        assert holder is not None
        assert last in holder.fields_by_name
        assert last in OWNERS
    is_carrier = not row.access
    assert [bool(row.owners), bool(row.resource), is_carrier].count(True) == 1
    is_of_calls = row.name in ("BatchCall", "ConnectDevice", "Multiplex")  # of any methods, and so encoded
    assert not is_carrier or is_of_calls or any(parts(message.DESCRIPTOR)), "it carries no operations"
    is_part_of_backup = row.name == "HoldCells"  # changes no data, and needs the permission of Backup
    if row.access in (operation_pb2.ACCESS_READ, operation_pb2.ACCESS_WRITE) and not is_part_of_backup:
        assert row.changes_state == (row.access == operation_pb2.ACCESS_WRITE)


def test_every_data_write_declares_its_effect_on_disk_space() -> None:
    for file in contract():
        for service in file.services_by_name.values():
            for method in service.methods:
                said = method.GetOptions().Extensions[operation_pb2.operation]
                row = of_rpc(method.full_name)
                is_of_data = bool(row.access) and row.resource != operation_pb2.RESOURCE_NODE
                assert bool(said.space) == (is_of_data and row.changes_state), method.full_name


def test_rpc_missing_from_the_operation_table_is_refused() -> None:
    file = descriptor_pb2.FileDescriptorProto(name="new.proto", package="kvraft.v1", syntax="proto3")
    file.message_type.add(name="NewRequest")
    file.service.add(name="NewService").method.add(
        name="New", input_type=".kvraft.v1.NewRequest", output_type=".kvraft.v1.NewRequest"
    )
    pool = descriptor_pool.DescriptorPool()
    pool.Add(file)  # type: ignore[no-untyped-call]
    with pytest.raises(MissingRowError, match=r"kvraft.v1.NewService.New has no option"):
        read([pool.FindFileByName("new.proto")])

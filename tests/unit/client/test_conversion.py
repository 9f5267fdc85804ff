"""Conversion of protobuf messages and enums, by generated code and by field name."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import Any

import pytest
from google.protobuf.descriptor import EnumDescriptor

from kvraft.client import Header, ShardUsage, UnblockResult
from kvraft.client.cell_results import CellMember, CellState, MovePhase
from kvraft.client.cluster_results import AlarmKind, Role
from kvraft.client.conversion import convert
from kvraft.client.messaging.events import MembershipChange
from kvraft.client.messaging.push_results import PushState
from kvraft.client.shard_map import Cell, RegionRange, ShardMap
from kvraft.client.users.admin_results import AuditAction
from kvraft.client.users.contact_results import Contact
from kvraft.client.users.lookup import MessageOutcome
from kvraft.client.users.session_results import SessionEventKind
from kvraft.v1 import admin_pb2, cell_pb2, cluster_pb2, contact_pb2, message_pb2, push_pb2, session_pb2


def test_an_optional_field_is_none_only_if_it_is_not_set() -> None:
    assert convert(Contact, contact_pb2.Contact()).mute_until is None
    assert convert(Contact, contact_pb2.Contact(mute_until={})).mute_until == datetime(1970, 1, 1, tzinfo=UTC)


def test_a_given_field_replaces_that_of_the_message() -> None:
    message = contact_pb2.Contact(contact_id="bob", display_name="Bob")
    assert convert(Contact, message, display_name="Robert").display_name == "Robert"
    assert convert(Contact, message).display_name == "Bob"


def test_lists_and_nested_messages_become_plain_values() -> None:
    member = {"node_id": 1, "client_address": "a:1", "peer_address": "a:2"}
    message = cell_pb2.ShardMap(
        version=3,
        cells=[{"cell_id": 1, "state": cell_pb2.CELL_STATE_OPEN, "members": [member]}],
        owners=[1, 0],
        regions=[{"first_shard": 1, "shard_count": 2, "region": "eu"}],
    )
    cell = Cell(1, CellState.OPEN, (CellMember(1, "a:1", "a:2"),), "", 0)
    assert convert(ShardMap, message) == ShardMap(3, (cell,), (1, 0), (), (RegionRange(1, 2, "eu"),))


def test_an_enum_value_maps_to_the_member_of_the_same_name() -> None:
    assert CellState.of(cell_pb2.CELL_STATE_DRAINING) is CellState.DRAINING


def test_an_enum_value_of_a_newer_node_is_unknown() -> None:
    assert CellState.of(99) is CellState.UNKNOWN


def test_a_generated_class_has_none_only_for_a_field_that_is_not_set() -> None:
    assert Contact.of(contact_pb2.Contact()).mute_until is None
    assert Contact.of(contact_pb2.Contact(mute_until={})).mute_until == datetime(1970, 1, 1, tzinfo=UTC)


def test_a_duration_becomes_seconds() -> None:
    assert ShardUsage.of(cell_pb2.ShardUsage(period={"seconds": 2, "nanos": 500_000_000})).period_s == 2.5


def test_the_header_of_a_batch_replaces_that_of_the_response() -> None:
    response = contact_pb2.UnblockUserResponse(header={"revision": 3})
    assert UnblockResult.of(response).header.revision == 3
    assert UnblockResult.of(response, Header(1, 1, 1, 1, 7)).header.revision == 7


@pytest.mark.parametrize(
    ("enum_type", "descriptor"),
    [
        (AlarmKind, cluster_pb2.AlarmKind.DESCRIPTOR),
        (AuditAction, admin_pb2.AuditEntry.Action.DESCRIPTOR),
        (CellState, cell_pb2.CellState.DESCRIPTOR),
        (MembershipChange, message_pb2.MembershipChange.DESCRIPTOR),
        (MessageOutcome, admin_pb2.MessageOutcome.DESCRIPTOR),
        (MovePhase, cell_pb2.MovePhase.DESCRIPTOR),
        (PushState, push_pb2.PushState.DESCRIPTOR),
        (Role, cluster_pb2.Role.DESCRIPTOR),
        (SessionEventKind, session_pb2.SessionEvent.Kind.DESCRIPTOR),
    ],
)
def test_every_enum_value_has_a_member(enum_type: Any, descriptor: EnumDescriptor) -> None:
    prefix = descriptor.values[0].name.removesuffix("UNSPECIFIED")
    values = descriptor.values[1:]
    assert [prefix + enum_type.of(value.number).name for value in values] == [value.name for value in values]

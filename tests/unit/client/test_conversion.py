"""Conversion of protobuf messages to dataclasses by field name."""

from __future__ import annotations

from datetime import UTC, datetime
from enum import Enum

import pytest
from google.protobuf.descriptor import EnumDescriptor

from kvraft.client.cluster import AlarmKind, Role
from kvraft.client.conversion import convert, members_by_number
from kvraft.client.messaging.events import MembershipChange
from kvraft.client.messaging.push import PushState
from kvraft.client.shard_map import Cell, CellMember, CellState, MovePhase, RegionRange, ShardMap
from kvraft.client.users.admin import AuditAction
from kvraft.client.users.contacts import Contact
from kvraft.client.users.lookup import MessageOutcome
from kvraft.client.users.session_watch import SessionEventKind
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
    assert members_by_number(CellState, cell_pb2.CellState.DESCRIPTOR) == {
        cell_pb2.CELL_STATE_OPEN: CellState.OPEN,
        cell_pb2.CELL_STATE_DRAINING: CellState.DRAINING,
        cell_pb2.CELL_STATE_REMOVED: CellState.REMOVED,
    }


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
def test_every_enum_value_has_a_member(enum_type: type[Enum], descriptor: EnumDescriptor) -> None:
    members = members_by_number(enum_type, descriptor)
    assert [value.name for value in descriptor.values if value.number and value.number not in members] == []

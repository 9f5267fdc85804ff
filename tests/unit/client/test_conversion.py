"""Conversion of protobuf messages to dataclasses by field name."""

from __future__ import annotations

from datetime import UTC, datetime

from kvraft.client.conversion import convert
from kvraft.client.shard_map import Cell, CellMember, CellState, RegionRange, ShardMap
from kvraft.client.users.contacts import Contact
from kvraft.v1 import cell_pb2, contact_pb2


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

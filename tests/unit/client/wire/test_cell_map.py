"""The addresses of a shard map that may be contacted. These tests open no connection."""

from __future__ import annotations

from unittest.mock import Mock

import pytest

from kvraft.api.shards import SHARDS
from kvraft.client.wire.cell_map import may_contact
from kvraft.client.wire.cell_table import CellTable
from kvraft.client.wire.failover import Failover
from kvraft.v1 import cell_pb2

LOOPBACK, REMOTE, SOCKET = "127.0.0.1:7001", "192.0.2.1:7001", "unix:/run/kvraft.sock"


@pytest.mark.parametrize(
    ("address", "configured", "exposes_token", "is_allowed"),
    [
        (REMOTE, [LOOPBACK], False, True),
        (REMOTE, [LOOPBACK], True, False),
        (LOOPBACK, ["localhost:7011", SOCKET], True, True),
        (LOOPBACK, [REMOTE], False, False),
        (LOOPBACK, ["localhost:7011", REMOTE], False, False),
        (SOCKET, [SOCKET], False, False),
    ],
)
def test_advertised_addresses_are_filtered_before_use(
    address: str, configured: list[str], exposes_token: bool, is_allowed: bool
) -> None:
    assert may_contact(address, configured, exposes_token=exposes_token) == is_allowed


def test_a_client_ignores_the_loopback_addresses_of_a_remote_cluster() -> None:
    cells = [
        {"cell_id": cell_id, "members": [{"client_address": address}]}
        for cell_id, address in enumerate((REMOTE, LOOPBACK))
    ]
    table = CellTable(Failover(REMOTE, 1.0), Mock(writes=[], waiting=[]), lambda: None)
    table.use(cell_pb2.ShardMap(version=1, owners=[0] * SHARDS, cells=cells))
    assert table._addresses == {0: (REMOTE,), 1: ()}

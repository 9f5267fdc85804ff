"""Whose relayed calls a leader accepts."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from unittest.mock import AsyncMock, Mock

import pytest

from kvraft.internal.v1.cell_peer_pb2 import TunnelRequest
from kvraft.peers.cell_service import CellPeerServicer


@pytest.mark.parametrize(
    "wrong", [{}, {"follower_id": 9}, {"cluster_id": 8}, {"host": b"node3"}, {"leads": False}], ids=str
)
def test_only_a_leader_accepts_a_relayed_call_and_only_from_its_members(wrong: dict[str, object]) -> None:
    opening = {"follower_id": 2, "cluster_id": 7, **wrong}
    node = Mock(is_stopping=False, knows_all_committed=opening.pop("leads", True))
    node.members.member = {2: Mock(peer_address="node2:7002")}.get
    node.cells.endpoint.address_book.addresses_of = lambda member: member
    node.cells.on_tunnel = AsyncMock()
    names = {"x509_subject_alternative_name": [opening.pop("host", b"node2")]}

    async def frames() -> AsyncIterator[TunnelRequest]:
        yield TunnelRequest(opening=opening)

    servicer = CellPeerServicer(node, None, "test", None, None, cluster_id=7, has_tls=True)
    asyncio.run(servicer.Tunnel(frames(), Mock(write=AsyncMock(), auth_context=lambda: names)))
    assert node.cells.on_tunnel.called == (not wrong)

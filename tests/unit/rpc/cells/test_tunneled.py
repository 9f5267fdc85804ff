"""The serving end of a forwarded call."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from unittest.mock import AsyncMock, Mock

from kvraft.internal.v1.cell_peer_pb2 import TunnelRequest
from kvraft.rpc.cells import tunneled
from kvraft.rpc.cells.proxy import Proxy
from kvraft.v1 import message_pb2
from tests.unit.rpc.auth.test_end_users import clock, signed
from tests.unit.rpc.secured_port import secured_port

__all__ = ["clock"]
RECEIVE = message_pb2.DESCRIPTOR.services_by_name["MessageService"].methods_by_name["ReceiveMessages"]


def test_a_token_renewed_through_a_follower_reaches_the_cell_of_the_user() -> None:
    to_cell, node, renewed = Mock(), Mock(), signed()
    node.cells.proxied, node.cells.breaker.call = {"stream": 0}, AsyncMock(return_value=to_cell)
    opening = {"method": "/kvraft.v1.MessageService/ReceiveMessages", "token": signed(), "follower_id": 2}
    renewal = TunnelRequest(renewed_token=renewed, has_client_id=True)

    async def frames() -> AsyncIterator[TunnelRequest]:
        async with Proxy(node, Mock()).open(1, RECEIVE, None, needs_leader=True):
            yield renewal
        yield TunnelRequest(is_last=True)

    async def story() -> None:
        async with secured_port() as port:
            await tunneled.serve(port.port.gate, TunnelRequest(opening=opening), frames(), AsyncMock())

    asyncio.run(story())
    to_cell.put.assert_called_once_with(renewal)

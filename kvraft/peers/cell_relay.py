"""A follower passes the calls that only its leader serves on to it, for a cell that cannot reach the leader.

A call keeps its credentials, which the leader checks again. It loses `may_relay`, so it is relayed only once.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Coroutine
from contextlib import closing, suppress
from typing import Any, TypeVar

from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
from kvraft.internal.v1.cell_peer_pb2 import CellEnvelope, TunnelRequest, TunnelResponse
from kvraft.node.cells import answers
from kvraft.node.cells.tunnel import Tunnel, Write
from kvraft.node.serving import Serving
from kvraft.peers.cell_links import CellLinks
from kvraft.process.tasks import cancel_and_wait

T = TypeVar("T")
CHECK_S = 0.25


class Relay:
    """Relays authenticated calls."""

    def __init__(self, node: Serving, links: CellLinks) -> None:
        self._node = node
        self._links = links

    def takes(self, envelope: CellEnvelope) -> bool:
        """Returns whether a call that needs the leader is to be relayed."""
        node = self._node
        return envelope.may_relay and node.cells.is_sharded and node.leader_id not in (None, node.node_id)

    async def call(self, method: str, request: Any) -> Any:
        """Returns the leader's response to a unary call. Raises RequestError."""
        request.envelope.may_relay = False
        address = self._node.cells.endpoint.leader_address
        return await self._while_leader(address, self._links.call_node(address, method, request))

    async def tunnel(self, first: TunnelRequest, frames: AsyncIterator[TunnelRequest], write: Write) -> None:
        """Copies frames in both directions, until the call ends or the leader changes."""
        first.opening.envelope.may_relay = False
        cells = self._node.cells
        address = cells.endpoint.leader_address
        with closing(self._links.open_tunnel(cells.cell_id, address, first)) as tunnel:
            try:
                accepted = await self._while_leader(address, tunnel.read())
            except RequestError as error:
                answers.fill_error((accepted := TunnelResponse()).reply, error)
            await write(accepted)
            requests = asyncio.create_task(_copy_requests(frames, tunnel))
            try:
                with suppress(RequestError):  # the caller notices a missing status
                    await self._while_leader(address, _copy_responses(tunnel, write))
            finally:
                await cancel_and_wait(requests)

    async def _while_leader(self, address: str, call: Coroutine[Any, Any, T]) -> T:
        """Gives up on a node that no longer leads, because it may hang. Raises RequestError."""
        task = asyncio.create_task(call)
        try:
            while not (await asyncio.wait((task,), timeout=CHECK_S))[0]:
                if self._node.cells.endpoint.leader_address != address:
                    raise RequestError.of(Reason.NOT_LEADER)
            return task.result()
        finally:
            task.cancel()


async def _copy_requests(frames: AsyncIterator[TunnelRequest], tunnel: Tunnel) -> None:
    async for frame in frames:
        tunnel.put(frame)
        await tunnel.flush()


async def _copy_responses(tunnel: Tunnel, write: Write) -> None:
    """Raises RequestError when the tunnel has ended."""
    while True:
        await write(await tunnel.read())

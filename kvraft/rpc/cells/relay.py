"""Relays calls from the admin socket to other nodes, for which kvctl there has no certificate or token.

This grants no new authority: the socket's user can read this node's peer key, and may create a token. Still,
it covers only `kvraft.api.relay.METHODS` and this cluster's own addresses, and a call is relayed only once.
The other node admits and audits it as the principal `local`.
"""

from __future__ import annotations

from kvraft.api import errors, relay
from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
from kvraft.internal.v1.cell_peer_pb2 import TunnelRequest
from kvraft.machine.cells import directory
from kvraft.node.serving import Serving
from kvraft.rpc.admission.callers import credentials_of
from kvraft.rpc.admission.calls import CALL
from kvraft.rpc.admission.sending import send_held
from kvraft.rpc.core.context import Context
from kvraft.wire.status import from_status


async def serve(node: Serving, path: str, request: bytes, context: Context) -> None:
    """Passes on one request and its responses, unchanged. Raises RequestError."""
    address, _, name = path.removeprefix(relay.PREFIX).partition("/")
    if not credentials_of(context).is_local:
        raise RequestError.of(
            Reason.FORBIDDEN, "only the admin socket relays calls, and only without a token"
        )
    if f"/{name}" not in relay.METHODS:
        raise RequestError.of(Reason.FORBIDDEN, "the admin socket does not relay this method")
    call, (cell_id, peer_address) = CALL.get(), _find(node, address)
    opening = TunnelRequest.Opening(
        method=f"/{name}", connection=f"node {node.node_id} of cell {node.cells.cell_id}", is_local=True
    )
    first = TunnelRequest(opening=opening, request=request, is_last=True)
    tunnel = await node.cells.links.tunnel_to(cell_id, peer_address, first)
    try:
        while True:
            frame = await tunnel.read()
            if frame.HasField("response"):
                if not call.hold(len(frame.response)):
                    raise errors.overloaded(call.refusal())
                await send_held(context, frame.response)
            if frame.status:
                raise from_status(frame.status)
            if frame.HasField("status"):
                return
    finally:
        tunnel.close()


def _find(node: Serving, client_address: str) -> tuple[int, str]:
    """Returns the cell and the peer address of a node. Raises RequestError."""
    for member in map(node.cells.endpoint.address_book.addresses_of, node.members.records):
        if member.client_address == client_address:
            return node.cells.cell_id, member.peer_address
    for cell in directory.live_cells(node.cells.shard_map()):
        for listed in cell.members:
            if listed.client_address == client_address:
                return cell.cell_id, listed.peer_address
    raise RequestError.of(Reason.CONNECT_FAILED, "no member of this cluster has that client address")

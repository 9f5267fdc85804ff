"""The calling end of a call that is forwarded to another cell."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from typing import Any

from google.protobuf import message_factory
from google.protobuf.descriptor import MethodDescriptor
from google.protobuf.message import Message

from kvraft.api import errors
from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
from kvraft.internal.v1.cell_peer_pb2 import TunnelRequest
from kvraft.node.cells.tunnel import Tunnel
from kvraft.node.serving import Serving
from kvraft.rpc.admission.callers import credentials_of
from kvraft.rpc.admission.calls import CALL, Call
from kvraft.rpc.admission.gate import parents_in
from kvraft.rpc.core.header import ResponseHeaders
from kvraft.wire.status import from_status


class Forwarded:
    """A call that another cell has accepted."""

    def __init__(self, tunnel: Tunnel, method: MethodDescriptor, headers: ResponseHeaders | None) -> None:
        """Without `headers`, responses keep their own."""
        self._tunnel = tunnel
        self._decode = message_factory.GetMessageClass(method.output_type).FromString
        self._headers = headers

    async def send(self, request: bytes | None) -> None:
        """Sends a request, or half-closes the call if it is None. The caller must cancel it when the
        responses end."""
        self._tunnel.put(TunnelRequest(request=request, is_last=request is None))
        await self._tunnel.flush()

    async def responses(self) -> AsyncIterator[Any]:
        """Yields the responses, and None when the handler waits for requests. Raises RequestError."""
        while True:
            frame = await self._tunnel.read()
            if frame.wants_requests:
                yield None
            if frame.HasField("response"):
                yield self._localized(self._decode(frame.response))
            if frame.status:
                raise from_status(frame.status)
            if frame.HasField("status"):
                return

    def _localized(self, response: Any) -> Any:
        """Replaces the header with this node's, except for the revision: clients find their leader through
        it."""
        if self._headers and "header" in response.DESCRIPTOR.fields_by_name and response.HasField("header"):
            response.header.CopyFrom(self._headers.at(response.header.revision))
        return response


class Proxy:
    """Forwards the calls of one node's clients."""

    def __init__(self, node: Serving, headers: ResponseHeaders) -> None:
        self._node = node
        self._headers = headers
        self._streams: dict[Tunnel, Call] = {}

    @asynccontextmanager
    async def open(
        self,
        cell_id: int | None,
        method: MethodDescriptor,
        request: Message | None,
        *,
        needs_leader: bool = False,
    ) -> AsyncIterator[Forwarded]:
        """Starts a call for the current client, with its first request, if any. Without `cell_id`, it goes
        to this cell's leader. Raises RequestError."""
        call, cells = CALL.get(), self._node.cells
        first = TunnelRequest(
            opening=self._opening(call, method, needs_leader),
            request=None if request is None else request.SerializeToString(),
            is_last=not method.client_streaming,
        )
        if cell_id is None:
            tunnel = await self._tunnel_to_leader(first)
        else:
            cells.proxied["stream" if method.server_streaming or method.client_streaming else "read"] += 1
            tunnel = await cells.breaker.call(cell_id, lambda: cells.links.tunnel(cell_id, first))
        latest = call.latest

        def renew() -> None:
            """Passes the client's newer token on, so that the other cell does not end the stream when the old
            one expires."""
            if latest is not None and (token := latest.credentials.token) != first.opening.token:
                tunnel.put(TunnelRequest(renewed_token=token, has_client_id=latest.has_client_id))

        if latest is not None:
            latest.on_change.add(renew)
            renew()
        if call.is_stream and not needs_leader:
            self._streams[tunnel] = call
        try:
            yield Forwarded(tunnel, method, None if cell_id is None else self._headers)
        finally:
            self._streams.pop(tunnel, None)
            if latest is not None:
                latest.on_change.discard(renew)
            tunnel.close()

    async def _tunnel_to_leader(self, first: TunnelRequest) -> Tunnel:
        """Raises RequestError (NO_LEADER) after any refusal."""
        cells, own = self._node.cells, self._headers.at(0)
        first.opening.follower_id, first.opening.cluster_id = own.member_id, own.cluster_id
        if address := cells.endpoint.leader_address:
            with suppress(RequestError):
                return await cells.links.tunnel_to(cells.cell_id, address, first)
        raise RequestError.of(Reason.NO_LEADER, "this node cannot relay the call to a leader")

    def _opening(self, call: Call, method: MethodDescriptor, needs_leader: bool) -> TunnelRequest.Opening:
        """Describes the call and its client's credentials, which the other cell authenticates again."""
        assert call.context is not None
        credentials = call.credentials or credentials_of(call.context)
        return TunnelRequest.Opening(
            method=f"/{method.containing_service.full_name}/{method.name}",
            needs_leader=needs_leader,
            connection=f"{call.connection} at node {self._node.node_id} of cell {self._node.cells.cell_id}",
            token=credentials.token,
            certificate=credentials.certificate,
            is_local=credentials.is_local,
            trace_parents=parents_in(call.context),
        )

    def shut_down(self) -> None:
        """Ends the forwarded streams at shutdown. The node's hubs end only the streams that they serve."""
        for call in list(self._streams.values()):
            call.refuse(errors.shutting_down())

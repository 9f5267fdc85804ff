"""The peer port. It stays open while the node changes from one service to the next, so that no peer finds it
closed and no other process can bind it."""

from __future__ import annotations

from typing import Any

import grpc

from kvraft.internal.v1 import raft_pb2_grpc
from kvraft.peers import channels
from kvraft.tls.credentials import PortCredentials
from kvraft.wire import servers
from kvraft.wire.transports import TransportSetting


class PeerPort:
    """Closed until there is something to serve."""

    def __init__(
        self, address: str, credentials: PortCredentials | None, transport: TransportSetting = "auto"
    ) -> None:
        """Without credentials links are plaintext."""
        self._address = address
        self._credentials = credentials
        self._server = servers.server(channels.LIMITS, transport)
        self._service = _RaftService()
        self.migration = _Service()
        """The registration target for `MigrationService`, which is served alongside the Raft service."""
        self.cells = _Service()
        """The same for `CellPeerService`."""
        self._server.add_generic_rpc_handlers((self._service, self.migration, self.cells))
        self._is_open = False

    async def serve(self, service: raft_pb2_grpc.RaftServiceServicer) -> None:
        """Has `service` asked from now on, in place of the one before. Raises AddressError if the port, which
        opens with the first one, is taken."""
        self._service.replace(service)
        await self.open()

    async def open(self) -> None:
        """Starts listening, unless the port is open. Raises AddressError."""
        if not self._is_open:
            servers.listen(self._server, self._address, "peer", self._credentials)
            self._is_open = True
            await self._server.start()

    async def close(self) -> None:
        """Ends every call, if there are any."""
        await self._server.stop(None)


class _Service(grpc.GenericRpcHandler):
    """The service that was added last, as gRPC's generated code adds one to a server."""

    def __init__(self) -> None:
        self._handler: grpc.GenericRpcHandler | None = None

    def add_generic_rpc_handlers(self, handlers: tuple[grpc.GenericRpcHandler]) -> None:
        (self._handler,) = handlers

    def add_registered_method_handlers(self, _service: str, _handlers: dict[str, Any]) -> None:
        """The same again, for servers that look them up by name: those of asyncio do not."""

    def service(self, handler_call_details: grpc.HandlerCallDetails) -> Any:
        return None if self._handler is None else self._handler.service(handler_call_details)


class _RaftService(_Service):
    """Passes the frames of AppendEntries on as bytes, which `kvraft.peers.append_frames` decodes faster."""

    def __init__(self) -> None:
        super().__init__()
        self._append_entries: Any = None

    def replace(self, service: raft_pb2_grpc.RaftServiceServicer) -> None:
        """Serves `service` from now on."""
        raft_pb2_grpc.add_RaftServiceServicer_to_server(service, self)
        self._append_entries = grpc.stream_stream_rpc_method_handler(service.AppendEntries)

    def service(self, handler_call_details: grpc.HandlerCallDetails) -> Any:
        if handler_call_details.method == channels.APPEND_ENTRIES_PATH:
            return self._append_entries
        return super().service(handler_call_details)

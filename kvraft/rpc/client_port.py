"""Assembles the client port: all services of the public gRPC API, plus health checks and reflection."""

from __future__ import annotations

from collections.abc import Callable
from datetime import datetime
from functools import partial

from grpc_health.v1 import health_pb2, health_pb2_grpc
from grpc_health.v1.health import aio as health_aio

from kvraft.media.settings import MediaSettings
from kvraft.node.serving import Serving
from kvraft.rpc.admission.auditing import Auditor
from kvraft.rpc.admission.gate import Gate
from kvraft.rpc.auth.auth_service import AuthServicer
from kvraft.rpc.auth.authentication import Authority
from kvraft.rpc.batching.pipeline_service import PipelineServicer
from kvraft.rpc.batching.unary_batches import UnaryBatches
from kvraft.rpc.cells import relay, to_leader, tunneled
from kvraft.rpc.cells.router import Router
from kvraft.rpc.cluster.cell_service import CellServicer
from kvraft.rpc.cluster.cluster_service import ClusterServicer
from kvraft.rpc.commands.client_service import ClientServicer
from kvraft.rpc.commands.writes import Writes
from kvraft.rpc.core.header import ResponseHeaders
from kvraft.rpc.devices.host import DeviceHost
from kvraft.rpc.devices.service import DeviceServicer, GatewayServicer
from kvraft.rpc.kv.kv_service import KvServicer
from kvraft.rpc.kv.lease_service import LeaseServicer
from kvraft.rpc.reflection import add_reflection
from kvraft.rpc.registry import client_services, handlers
from kvraft.rpc.users.accounts.contact_service import ContactServicer
from kvraft.rpc.users.accounts.prekey_service import PrekeyServicer
from kvraft.rpc.users.accounts.settings_service import SettingsServicer
from kvraft.rpc.users.admin.admin_service import AdminServicer
from kvraft.rpc.users.delivery.message_service import MessageServicer
from kvraft.rpc.users.feeds.change_service import ChangeServicer
from kvraft.rpc.users.feeds.push_service import PushServicer
from kvraft.rpc.users.groups.group_service import GroupServicer
from kvraft.rpc.users.history.history_service import HistoryServicer
from kvraft.rpc.users.media.media_service import MediaServicer
from kvraft.rpc.users.sessions.session_service import SessionServicer
from kvraft.transport.interfaces import BatchingServer
from kvraft.wire.servers import Server


class ClientPort:
    """Registers the client services on a server, and reports their status to the health service."""

    def __init__(
        self,
        server: Server,
        *,
        node: Serving,
        headers: ResponseHeaders,
        cluster: ClusterServicer,
        backups_until: Callable[[datetime], datetime | None] = lambda _: None,
        media: MediaSettings | None = None,
        require_auth: bool = False,
        expects_auth: bool = False,
    ) -> None:
        """Registers the services on a server that has not started. `backups_until` maps the time of an
        erasure to the time when scheduled backups no longer contain the user. Raises MissingRowError or
        NotServedError if an RPC has no operation or no handler."""
        self.authority = Authority(node, is_required=require_auth, expects_auth=expects_auth)
        self.gate = Gate(
            server,
            authenticate=self.authority.authenticate,
            audit=Auditor(node),
            node_refusal=lambda: node.refusal or node.cells.refusal,
            level=lambda: node.feature_level if node.members.level else 0,
            on_storage_error=node.fail,
        )
        """Admission control for all calls of this port."""
        self.gate.calls.state = lambda: node.state
        self._router = router = Router(node, headers)
        node.cells.on_tunnel = partial(tunneled.serve, self.gate)
        self.gate.relay = partial(relay.serve, node)
        writes, write_quota = Writes(node, headers), self.authority.write_quota
        self.media = MediaServicer(node, headers, media or MediaSettings())
        servicers: dict[str, object] = {
            "KvService": KvServicer(node, headers, router),
            "ClientService": ClientServicer(node, headers),
            "PipelineService": PipelineServicer(node, headers, self.gate),
            "LeaseService": LeaseServicer(node, headers),
            "SessionService": SessionServicer(node, headers, router),
            "PrekeyService": PrekeyServicer(node, headers),
            "ContactService": ContactServicer(node, headers, writes),
            "GroupService": GroupServicer(node, headers),
            "MessageService": MessageServicer(node, headers, writes, router),
            "HistoryService": HistoryServicer(node, headers),
            "SettingsService": SettingsServicer(node, headers),
            "PushService": PushServicer(node, headers, writes),
            "ChangeService": ChangeServicer(node, headers),
            "MediaService": self.media,
            "AuthService": AuthServicer(node, headers, self.authority),
            "AdminService": AdminServicer(node, headers, write_quota, backups_until=backups_until),
            "CellService": CellServicer(node, headers),
            "ClusterService": cluster,
        }
        self._add_devices(node, headers, servicers)
        self._add(server, servicers, writes, UnaryBatches(node, headers, self.gate.calls, self.authority))

    def _add_devices(self, node: Serving, headers: ResponseHeaders, servicers: dict[str, object]) -> None:
        """Devices call the other services through the host, so it is created after them."""
        servicers["DeviceService"] = DeviceServicer()
        host = DeviceHost(node, headers, self.gate, self.authority, servicers, readers={})
        servicers["GatewayService"] = GatewayServicer(host)

    def _add(
        self, server: Server, servicers: dict[str, object], writes: Writes, batches: UnaryBatches
    ) -> None:
        """Registers each RPC with the gate. Batched RPCs keep that handler too, as their fallback."""
        for service in client_services():
            servicer = servicers.get(service.name)
            self.gate.add_registered_method_handlers(
                service.full_name, handlers(service, servicer, writes, partial(to_leader.wrap, self._router))
            )
            if isinstance(server, BatchingServer):
                server.add_unary_handlers(batches.handlers(service, servicer))
                server.admit_unbatched = batches.admit_unbatched
        self.service_names = tuple(self.gate.names)
        """The full names of kvraft's services. Taken before health and reflection are added to the gate."""
        self._health = health_aio.HealthServicer()
        health_pb2_grpc.add_HealthServicer_to_server(self._health, self.gate)
        add_reflection(self.gate)

    async def set_health(self, *, serving: bool) -> None:
        """Sets the health status of the server (the empty name) and of each service."""
        status = (
            health_pb2.HealthCheckResponse.SERVING if serving else health_pb2.HealthCheckResponse.NOT_SERVING
        )
        for service in ("", *self.service_names):
            await self._health.set(service, status)

    async def stop_serving(self) -> None:
        """Ends forwarded streams, and makes the health service report NOT_SERVING whatever is set later."""
        self._router.proxy.shut_down()
        await self._health.enter_graceful_shutdown()

"""The ASGI application: counts requests. `unary`, `relay`, `rest` or `sockets` answer them."""

from __future__ import annotations

import asyncio
import socket
import time
from collections.abc import Callable, Collection
from contextlib import suppress
from dataclasses import replace

import structlog
from starlette.requests import ClientDisconnect
from starlette.types import Receive, Scope, Send
from starlette.websockets import WebSocket

from kvraft.api.operations import names_of_rpcs
from kvraft.client.wire import tracing
from kvraft.gateway import metrics, relay, unary
from kvraft.gateway.calls import Headers, Shared
from kvraft.gateway.devices import endpoints
from kvraft.gateway.devices.connection import Devices
from kvraft.gateway.devices.outbox import Total
from kvraft.gateway.grpc_frames import is_grpc
from kvraft.gateway.hook.authorizer import Authorizer
from kvraft.gateway.identity import origin_refusal
from kvraft.gateway.memory_limit import MemoryLimit
from kvraft.gateway.open_streams import OpenStreams
from kvraft.gateway.refusals import problem_response
from kvraft.gateway.rest import Rest, let_in
from kvraft.gateway.settings import GatewaySettings
from kvraft.gateway.streaming import sockets
from kvraft.gateway.tickets import Tickets
from kvraft.proxy.auth_check import AuthCheck
from kvraft.proxy.backend import Backend
from kvraft.proxy.budget import Budget
from kvraft.proxy.policy import Policy, read_policy
from kvraft.proxy.problems import Problem, stopping
from kvraft.proxy.web import STOP_GRACE_S, links_of
from kvraft.transport.limits import HEADERS_MAX, TOO_MANY_HEADERS

_log = structlog.get_logger(__name__)


class Gateway:
    """Serves HTTP for one cluster."""

    def __init__(self, backend: Backend, settings: GatewaySettings) -> None:
        self.metrics_socket: socket.socket | None = None
        """Listens for Prometheus. Set it before the application starts."""
        self.on_started: Callable[[], None] = lambda: None
        """Runs on the event loop when the application starts."""
        self.check_config: Callable[[], None] = lambda: None
        """Raises ValueError if the configuration file no longer has the settings in use."""
        self._hook = None if settings.hook_url is None else Authorizer(settings)
        if self._hook is not None:  # without auth, every caller would be an exempt service
            settings = replace(settings, require_auth=True)
        self._backend = backend
        self._settings = settings
        self._auth_check = AuthCheck(backend, settings, self.let_go)
        self._streams = OpenStreams()
        self._meters = metrics.Meters()
        self._shared = Shared(
            backend,
            self._streams,
            budget=Budget(on_refusal=self.note_refusal),
            memory=MemoryLimit(settings.memory_max, self.note_refusal),
            hook=self._hook,
        )
        self._devices = Devices(self._shared, self._meters, Total())
        routes = Rest(self._shared, settings.origins, sse_online=settings.sse_online)
        rest = Tickets(self._shared, settings.origins, routes)
        self._rest = let_in(settings.origins, rest) if settings.origins else rest

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if scope["type"] == "lifespan":
            await self._live(receive, send)
            return
        try:
            if scope["type"] == "websocket":
                await self._serve_socket(scope, receive, send)
            elif b"traceparent" in (headers := dict(scope["headers"])):
                with tracing.passing_on(scope["headers"]):
                    await self._respond(scope, headers, receive, send)
            else:
                await self._respond(scope, headers, receive, send)
        except (OSError, ClientDisconnect):
            pass  # the caller has gone

    async def stop(self) -> None:
        """Ends what would go on until its callers leave. The server waits for the rest."""
        self._shared.slots.stop()
        with suppress(TimeoutError):
            async with asyncio.timeout(STOP_GRACE_S):
                await self._streams.end_all()

    def note_refusal(self) -> None:
        """Counts a refusal for the limit on connections or memory, together with those for lack of slots."""
        self._shared.slots.refused += 1

    def let_go(self) -> None:
        """Ends the open streams; their clients reconnect."""
        self._streams.end_present()

    async def close_sockets(self) -> None:
        """Closes the open WebSockets with a retry delay."""
        with suppress(TimeoutError):
            async with asyncio.timeout(STOP_GRACE_S):
                await self._streams.end_kinds("devices", "sockets")

    def reload(self) -> None:
        """Reads the policy and the hook's secrets again. An invalid file changes nothing."""
        if self._hook is not None:
            self._hook.reload()
        try:
            self._backend.follow(read_policy(self._settings.policy_file))
        except ValueError as error:
            _log.error("not reloaded", error=str(error))
        else:
            _log.info("reloaded")

    def reload_problem(self) -> str | None:
        """Returns why a reload cannot apply all files as they are now, if so."""
        try:
            read_policy(self._settings.policy_file)
            if self._hook is not None:
                self._hook.webhook.check_secrets()
            self.check_config()
        except ValueError as error:
            return str(error)
        return None

    async def _serve_socket(self, scope: Scope, receive: Receive, send: Send) -> None:
        refusal = _handshake_refusal(scope, self._settings.origins) or self._shared.memory_refusal()
        if refusal is not None:
            await WebSocket(scope, receive, send).send_denial_response(problem_response(refusal))
        elif scope["path"] == endpoints.SOCKET_PATH:
            await endpoints.serve_socket(self._devices, scope, receive, send)
        else:
            await sockets.serve(self._shared, WebSocket(scope, receive, send))

    async def _respond(self, scope: Scope, headers: Headers, receive: Receive, send: Send) -> None:
        """Answers a request, and counts it."""
        is_call = is_grpc(scope, headers)
        if len(scope["headers"]) > HEADERS_MAX:
            await _refuse_headers(scope, receive, send, is_call=is_call)
            return
        if is_call and scope["path"] == endpoints.GRPC_PATH:
            if (refusal := self._shared.memory_refusal()) is not None:
                await relay.refuse_unread(send, refusal)
            else:
                await endpoints.serve_grpc(self._devices, scope, receive, send)
            return
        rpc = unary.unary_methods().get(scope["path"])
        if rpc is None or not is_call or self._streams.is_stopping:
            await self._pass(scope, receive, metrics.Told(send), is_call=is_call)
            return
        began_s, code = time.perf_counter(), metrics.GONE
        try:
            code = await unary.serve(self._shared, rpc, headers, receive, send)
        finally:
            self._meters.note(rpc.method.name, code, time.perf_counter() - began_s)

    async def _pass(self, scope: Scope, receive: Receive, told: metrics.Told, *, is_call: bool) -> None:
        """Delegates a request, and counts it by its response status."""
        try:
            if not is_call:
                await self._rest(scope, receive, told)
            elif self._streams.is_stopping:
                await relay.refuse_unread(told, stopping())
            else:
                scope[metrics.METHOD] = names_of_rpcs().get(scope["path"], "")
                await relay.serve(self._shared, scope, receive, told)
        finally:
            self._meters.note(scope.get(metrics.METHOD, ""), told.code, told.after_s)

    async def _live(self, receive: Receive, send: Send) -> None:
        ended = asyncio.Event()
        self.on_started()
        await receive()
        async with asyncio.TaskGroup() as tasks:
            if self.metrics_socket is not None:
                seen = metrics.GatewaySample(
                    self._meters,
                    self._streams,
                    self._backend,
                    self._shared.slots,
                    links_of(self._settings),
                    self._shared.cells,
                    self._hook,
                )
                tasks.create_task(metrics.serve(self.metrics_socket, seen, self._shared.readiness, ended))
            starting = tasks.create_task(self._shared.readiness.wait_for_leader())
            async with self._auth_check.running():
                await send({"type": "lifespan.startup.complete"})
                await receive()
            ended.set()
            starting.cancel()
        await self._shared.cells.close()
        await self._backend.close()
        if self._hook is not None:
            await self._hook.webhook.close()
        await send({"type": "lifespan.shutdown.complete"})


async def _refuse_headers(scope: Scope, receive: Receive, send: Send, *, is_call: bool) -> None:
    """Refuses a request with too many headers as a node would. The web server's own refusal is not gRPC."""
    problem = Problem(431, "INVALID_ARGUMENT", TOO_MANY_HEADERS)
    if is_call:
        await relay.refuse_unread(send, problem)
    else:
        await problem_response(problem)(scope, receive, send)


def _handshake_refusal(scope: Scope, origins: Collection[str]) -> Problem | None:
    if scope["path"] not in (endpoints.SOCKET_PATH, sockets.PATH):
        return Problem(
            404, "NOT_FOUND", f"the WebSocket endpoints are {endpoints.SOCKET_PATH} and {sockets.PATH}"
        )
    return origin_refusal(scope, origins)


def application(settings: GatewaySettings, policy: Policy | None = None) -> Gateway:
    """Returns what serves HTTP, by default with the policy in its file. Raises ValueError, TlsError."""
    policy = policy or read_policy(settings.policy_file)
    cached = [prefix.encode() for prefix in settings.cached]
    backend = Backend(
        settings.endpoints, settings.tls, settings.timeout_s, policy, cached, insecure=settings.insecure
    )
    return Gateway(backend, settings)

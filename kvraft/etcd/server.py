"""The gRPC server: dispatch, authentication and error conversion."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager, suppress
from functools import partial
from typing import Any

import grpc.aio
import structlog
from google.protobuf import message_factory
from google.protobuf.descriptor import MethodDescriptor
from google.protobuf.message import Message
from grpc_health.v1 import health_pb2, health_pb2_grpc
from grpc_health.v1.health import aio as health_aio

from kvraft.api.authorization import token_in
from kvraft.api.limits import CLIENT_MESSAGE_BYTES_MAX
from kvraft.client.errors import KvraftError
from kvraft.etcd import auth, cluster, keys, leases, limits, ranges, recipes, watches
from kvraft.etcd.call import EtcdCall, Shared
from kvraft.etcd.errors import EtcdError, etcd_error_of
from kvraft.etcd.txn import txn
from kvraft.etcd.unsupported import Unsupported
from kvraft.etcd.v3 import election_pb2, lock_pb2, rpc_pb2
from kvraft.process import signals
from kvraft.process.tasks import until_set
from kvraft.proxy.auth_check import AuthCheck
from kvraft.proxy.backend import Backend, auth_disabled
from kvraft.tls.credentials import PortCredentials
from kvraft.tls.renewal import POLL_INTERVAL_S, renew
from kvraft.transport.limits import CLIENT_KEEPALIVE_TIMEOUT_S, Limits
from kvraft.wire.servers import listen, method_handler, server
from kvraft.wire.status import unexpected

_HANDLERS: dict[str, Callable[..., Awaitable[Any]]] = {
    "KV.Range": ranges.read,
    "KV.RangeStream": ranges.stream,
    "KV.Put": keys.put,
    "KV.DeleteRange": keys.delete_range,
    "KV.Txn": txn,
    "KV.Compact": keys.compact,
    "Watch.Watch": watches.watch,
    "Lease.LeaseGrant": leases.grant,
    "Lease.LeaseRevoke": leases.revoke,
    "Lease.LeaseKeepAlive": leases.keep_alive,
    "Lease.LeaseTimeToLive": leases.time_to_live,
    "Lease.LeaseLeases": leases.leases,
    "Cluster.MemberList": cluster.member_list,
    "Maintenance.Alarm": cluster.alarm,
    "Maintenance.Status": cluster.status,
    "Maintenance.Defragment": cluster.defragment,
    "Auth.AuthStatus": auth.status,
    "Auth.Authenticate": auth.authenticate,
    "Lock.Lock": recipes.lock,
    "Lock.Unlock": recipes.unlock,
    "Election.Campaign": recipes.campaign,
    "Election.Proclaim": recipes.proclaim,
    "Election.Leader": recipes.leader,
    "Election.Observe": recipes.observe,
    "Election.Resign": recipes.resign,
}
"""A handler takes the call and the request, or an iterator of requests. A server-streaming handler also takes
a function that sends a response."""
_QUEUED_RESPONSES_MAX = 16
"""The queue length at which a slow client applies backpressure to its stream's handler."""
_STOP_GRACE_S = 2.0
"""The shutdown timeout for calls in flight. Watches never finish on their own."""
_log = structlog.get_logger(__name__)

_Context = grpc.aio.ServicerContext[Any, Any]


class EtcdServer:
    """Serves etcd's protocol in front of a cluster."""

    def __init__(self, backend: Backend, advertised: Sequence[str], *, connections_max: int = 1_000) -> None:
        """`advertised`: the addresses that clients should connect to."""
        self._backend = backend
        self._shared = Shared()
        self._advertised = advertised
        self._server = server(
            Limits(
                message_bytes_max=CLIENT_MESSAGE_BYTES_MAX,
                sent_bytes_max=2 * limits.RESPONSE_BYTES_MAX,  # the handlers enforce the limit, with a reason
                connections_max=connections_max,
                keepalive_timeout_s=CLIENT_KEEPALIVE_TIMEOUT_S,
            )
        )
        served: list[grpc.GenericRpcHandler] = []
        for file in (rpc_pb2, lock_pb2, election_pb2):
            for service in file.DESCRIPTOR.services_by_name.values():
                handlers = {method.name: self._handler(method) for method in service.methods}
                served.append(grpc.method_handlers_generic_handler(service.full_name, handlers))
        self._server.add_generic_rpc_handlers((*served, Unsupported()))
        self._streams: set[asyncio.Timeout] = set()
        self._health = health_aio.HealthServicer()
        health_pb2_grpc.add_HealthServicer_to_server(self._health, self._server)

    async def run(self, address: str, credentials: PortCredentials | None, auth_check: AuthCheck) -> None:
        """Serves at an address until a signal, in plaintext without credentials. Raises AddressError."""
        loop, stopping = asyncio.get_running_loop(), asyncio.Event()
        signals.on_stop(lambda: loop.call_soon_threadsafe(stopping.set))
        async with self.serving(address, credentials), auth_check.running():
            _log.info("serving the etcd API", address=address)
            while not stopping.is_set():
                await until_set(stopping, POLL_INTERVAL_S)
                if credentials is not None:
                    renew("callers", credentials)

    @asynccontextmanager
    async def serving(self, address: str, credentials: PortCredentials | None = None) -> AsyncIterator[None]:
        """Serves at an address as long as the block runs. Raises AddressError."""
        listen(self._server, address, "etcd", credentials)
        await self._health.set("", health_pb2.HealthCheckResponse.SERVING)
        await self._server.start()
        try:
            yield
        finally:
            await self._health.enter_graceful_shutdown()
            await self._server.stop(_STOP_GRACE_S)
            await self._backend.close()

    def _handler(self, method: MethodDescriptor) -> grpc.RpcMethodHandler[Any, Any]:
        serve = _HANDLERS[f"{method.containing_service.name}.{method.name}"]
        parse = limits.request_parser(message_factory.GetMessageClass(method.input_type))

        async def handle(request: Any, context: _Context) -> Message | bytes | None:
            """Runs the handler. `request` is still encoded, and for a client stream an iterator."""
            response: Message | bytes | None = None
            try:
                request = _parsed(request, parse) if method.client_streaming else parse(request)
                call = await self._call(context)
                if method.server_streaming:
                    await self._stream(partial(serve, call, request), context)
                else:
                    response = await serve(call, request)
            except Exception as error:  # noqa: BLE001 - an unexpected one's text may hold keys or values
                status = _status_of(error, method.name)
                await context.abort(status.code, status.text)
            return response

        handler: Any = method_handler(method, handle)
        return handler._replace(request_deserializer=None, response_serializer=_encoded)  # type: ignore[no-any-return]

    async def _stream(self, serve: Any, context: _Context) -> None:
        """Sends the responses of a stream, until it ends or `end_streams` is called."""
        if len(self._streams) >= limits.STREAMS_MAX:
            raise limits.exceeded(f"a proxy has at most {limits.STREAMS_MAX:,} open streams; use another")
        deadline = asyncio.timeout(None)
        try:
            async with deadline:
                self._streams.add(deadline)
                await _send_all(serve, context)
        except TimeoutError:
            if deadline.expired():
                raise auth_disabled() from None
            raise
        finally:
            self._streams.discard(deadline)

    def end_streams(self) -> None:
        """Ends the open streams, because auth is required and disabled."""
        while self._streams:
            self._streams.pop().reschedule(0)

    async def _call(self, context: _Context) -> EtcdCall:
        """Returns a call with its caller's permissions. Raises Unauthenticated."""
        metadata = dict(context.invocation_metadata() or ())
        token = metadata.get("token") or token_in(str(metadata.get("authorization", "")))
        left_s = context.time_remaining()
        return EtcdCall(
            self._backend,
            self._shared,
            await self._backend.caller(str(token)),
            timeout_s=max(left_s, 0.001) if left_s else None,
            requires_leader=metadata.get("hasleader") == "true",
            advertised=self._advertised,
        )


async def _parsed(
    requests: AsyncIterator[bytes], parse: Callable[[bytes], Message]
) -> AsyncIterator[Message]:
    async for request in requests:
        yield parse(request)


def _encoded(response: Message | bytes) -> bytes:
    return response if isinstance(response, bytes) else response.SerializeToString()


async def _send_all(serve: Callable[..., Awaitable[None]], context: _Context) -> None:
    """Runs a server-streaming handler. One task writes all responses from a queue, so that a sender, such as
    a single watch, can be cancelled without interrupting a write."""
    outbox = asyncio.Queue[Message](_QUEUED_RESPONSES_MAX)

    async def write() -> None:
        with suppress(grpc.aio.InternalError):  # the call broke before gRPC cancelled its handler
            while True:
                await context.write(await outbox.get())
                outbox.task_done()

    async with asyncio.TaskGroup() as tasks:
        writing = tasks.create_task(write())
        await serve(outbox.put)
        await outbox.join()
        writing.cancel()


def _status_of(error: Exception, operation: str) -> EtcdError:
    """Returns the error for the caller, and logs unexpected exceptions."""
    while isinstance(error, ExceptionGroup):
        error = error.exceptions[0]
    if isinstance(error, EtcdError):
        return error
    if isinstance(error, KvraftError):
        return etcd_error_of(error)
    return EtcdError(grpc.StatusCode.INTERNAL, str(unexpected(error, operation)))

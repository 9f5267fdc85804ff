"""gRPC streams, passed to a node and back unchanged, unless a limit, the policy or the hook refuses.

It handles all that `unary` does not: the API's streams, reflection, health checks and unknown methods. A
stream is opened at an available node, and does not fail over: if that node exits or loses leadership, the
caller gets the same error as on a direct connection, and retries. Receive streams go to the leader.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import nullcontext
from functools import partial

import grpc
import grpc.aio
from starlette.requests import ClientDisconnect
from starlette.types import Message, Receive, Scope, Send

from kvraft.api import media_uris, traces
from kvraft.api.errors import RequestError
from kvraft.api.limits import CLIENT_MESSAGE_BYTES_MAX
from kvraft.api.operations import of_rpc, rpcs
from kvraft.api.reasons import LAST_TAG, UNREAD, Reason
from kvraft.api.request_limits import check_encoded
from kvraft.client.errors import Unavailable
from kvraft.client.wire import tracing
from kvraft.client.wire.endpoint import Endpoint
from kvraft.client.wire.failover import Failover
from kvraft.gateway import pipeline_policy
from kvraft.gateway.calls import Shared, timeout_of, token_of
from kvraft.gateway.grpc_frames import (
    HEADERS,
    START,
    Headers,
    framed,
    next_message,
    refuse,
    trailers,
    trailers_of,
)
from kvraft.gateway.hook import streams
from kvraft.gateway.metrics import METHOD
from kvraft.gateway.open_streams import until_disconnected
from kvraft.gateway.slots import Slot
from kvraft.proxy.admission import Kind
from kvraft.proxy.backend import Caller
from kvraft.proxy.budget import Upload
from kvraft.proxy.parsing import checked, decode
from kvraft.proxy.problems import as_node, stopping
from kvraft.proxy.routing import LeaderRoute, NodeRoute, attempts_on
from kvraft.v1.message_pb2 import ReceiveMessagesRequest
from kvraft.v1.pipeline_pb2 import PipelineResponse

_FOR_LEADER = {"/kvraft.v1.MessageService/ReceiveMessages"}
_UPLOAD = "/kvraft.v1.MediaService/UploadMedia"
_FOR_MEDIA = {_UPLOAD, "/kvraft.v1.MediaService/DownloadMedia"}
_HEALTH = "/grpc.health.v1.Health/"
_MULTIPLEX = "/kvraft.v1.GatewayService/Multiplex"
_PIPELINE = "/kvraft.v1.PipelineService/Pipeline"
_MONITORED = {
    _PIPELINE,
    "/kvraft.v1.KvService/Watch",
    "/kvraft.v1.LeaseService/KeepAliveLeases",
    "/kvraft.v1.SessionService/WatchPresence",
    "/kvraft.v1.SessionService/WatchSessions",
}
"""Long-lived streams, which end if their node stalls."""
_INTERIM = PipelineResponse(interim=True).SerializeToString()
"""The start of every interim response."""
_LOST = (grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.INTERNAL)
"""gRPC's own status codes for a broken connection."""
_NAMES_PEER = (grpc.StatusCode.DEADLINE_EXCEEDED, grpc.StatusCode.CANCELLED, grpc.StatusCode.UNKNOWN)
"""Codes for which gRPC's own message may contain the address of the node."""
_DETAILS = "grpc-status-details-bin"
"""The trailer with a node's error details."""
_ACCEPTED: Message = {**START, "headers": [*HEADERS, tuple(map(str.encode, media_uris.ACCEPTED))]}

Call = grpc.aio.StreamStreamCall[bytes, bytes]


async def serve(shared: Shared, scope: Scope, receive: Receive, send: Send) -> None:
    """Passes on one call, until it ends or the caller goes."""
    headers, path, relay = dict(scope["headers"]), scope["path"], None
    try:
        if path == _MULTIPLEX:  # its calls would bypass the policy
            raise RequestError(Reason.UNIMPLEMENTED, "only nodes serve Multiplex; devices use ConnectDevice")
        is_exempt = path.startswith(_HEALTH) or path in _FOR_MEDIA
        if not is_exempt and (refusal := shared.memory_refusal()) is not None:
            raise refusal
        token, timeout_s = token_of(headers), timeout_of(headers)
        caller = await shared.backend.caller(token, scope[METHOD])
        if (hook := shared.hook_for(token)) is not None:
            streams.check_path(path)
        with (
            caller.waiting(path=path) as node,
            shared.streams.open("grpc") as end,
            Slot(shared.slots) as slot,
        ):
            if not path.startswith(_HEALTH):
                timeout_s = await slot.acquire(token, path, Kind.SET_UP, timeout_s)
            leader = node.to_leader() if path in _FOR_LEADER else None
            route = leader or (node.for_media() if path in _FOR_MEDIA else node)
            endpoint, timeout_s = await _reached_within(timeout_s, route, node.failover)
            passed = list(traces.headers_of(parent).items()) if (parent := tracing.passed_on()) else []
            relay = _Relay(path, caller, endpoint.relay(path, passed, timeout_s), receive, send)
            if hook is not None and path == _PIPELINE:
                relay.hook = streams.PipelineWrites(hook, caller, token)
            end.add_done_callback(partial(_stop, relay))
            leaving = asyncio.create_task(_leave(leader, endpoint, relay)) if leader else None
            monitor = node.on_stall(endpoint.address, relay.abandon) if path in _MONITORED else nullcontext()
            try:
                with monitor, Upload(shared.budget, receive) as upload:
                    limit = shared.backend.policy.bytes_max(CLIENT_MESSAGE_BYTES_MAX)
                    read = partial(next_message, upload, headers, limit)
                    if leader and endpoint.is_relay:
                        read = partial(_read_relayed, read, leader)
                    await relay.run(read, slot.release)
            finally:
                if leaving is not None:
                    leaving.cancel()
            if relay.is_lost:
                route.leave(endpoint)  # so that the caller's retry finds another node
    except OSError:
        raise  # the caller has gone
    except Exception as error:  # noqa: BLE001 - `as_node` hides and logs unexpected errors
        await (refuse_unread(send, error) if relay is None else refuse(send, as_node(error, in_flight=True)))


async def refuse_unread(send: Send, error: Exception) -> None:
    """Refuses a call of which nothing was forwarded, so that clients know that a retry is safe."""
    refusal = as_node(error)
    refusal.metadata[UNREAD] = "true"
    await refuse(send, refusal)


def _stop(relay: _Relay, _: object) -> None:
    relay.end(stopping())


async def reached(route: LeaderRoute | NodeRoute, failover: Failover) -> Endpoint:
    """Returns a node that can be reached. Raises KvraftError."""
    attempts = attempts_on(route, failover)
    while not await (endpoint := await attempts.next()).is_reached(attempts.time_s):
        what = f"{endpoint.address} cannot be reached"
        attempts.failed(Unavailable(what, reason=Reason.CONNECT_FAILED.name))
    return endpoint


async def _reached_within(
    timeout_s: float | None, route: LeaderRoute | NodeRoute, failover: Failover
) -> tuple[Endpoint, float | None]:
    """Like `reached`, for a call that may have its own timeout. Also returns the rest of that."""
    if timeout_s is None:
        return await reached(route, failover), None
    clock = asyncio.get_running_loop().time
    due_s = clock() + timeout_s
    endpoint = await reached(route, failover.with_timeout(min(timeout_s, failover.timeout_s)))
    return endpoint, due_s - clock()


async def accepts_upload(call: Call) -> bool:
    """Waits for the response headers, and returns whether the node asks for the content of an upload."""
    return media_uris.ACCEPTED in tuple(await call.initial_metadata() or ())


async def _read_relayed(read: Callable[[], Awaitable[bytes | None]], leader: LeaderRoute) -> bytes | None:
    """Returns the next request of a receive stream that a follower relays."""
    if (request := await read()) is not None:
        leader.note_request(decode(ReceiveMessagesRequest, request))
    return request


async def _leave(leader: LeaderRoute, endpoint: Endpoint, relay: _Relay) -> None:
    """Ends a call once the route to the leader has changed."""
    await leader.wait_for_successor(endpoint)
    relay.end(RequestError.of(Reason.CONNECTION_LOST, "the route to the leader has changed"))


class _Relay:
    """A call of which one end is here, and one at a node."""

    def __init__(self, path: str, caller: Caller, call: Call, receive: Receive, send: Send) -> None:
        self._is_pipeline = path == _PIPELINE
        self._is_upload = path == _UPLOAD
        self._method = rpcs().get(path)
        self._writes = self._method is not None and of_rpc(path).changes_state
        self._unanswered = 0
        """Forwarded requests. Only a Pipeline has a final response for each request, which settles it."""
        self._has_started = False
        self._sending = asyncio.Lock()
        self._caller = caller
        self._call = call
        self._receive = receive
        self._send = send
        self._refusal: RequestError | None = None
        """The error to return if the gateway, not the node, ends the call."""
        self.hook: streams.PipelineWrites | None = None
        """Set for a Pipeline to which the authorization hook applies."""
        self.is_lost = False
        """Whether the node did not serve to the end: it died, stops, or knows no leader."""

    def end(self, error: Exception) -> None:
        """Ends the call with this error."""
        self._refusal = as_node(error, in_flight=self._writes and self._unanswered > 0)
        if self.hook is not None:
            self._refusal.metadata[LAST_TAG] = str(self.hook.last_tag)
        self._call.cancel()

    def abandon(self) -> None:
        """Ends the call because its node has stalled."""
        self.is_lost = True
        self.end(RequestError.of(Reason.CONNECTION_LOST, "the upstream node has stalled"))

    async def run(self, read: Callable[[], Awaitable[bytes | None]], on_open: Callable[[], None]) -> None:
        """Passes on both directions until the node has ended the call, or the caller has gone. `on_open` is
        called when the node has responded."""
        forwarding = asyncio.create_task(self._forward_requests(read))
        try:
            is_accepted = await accepts_upload(self._call)
            on_open()
            await self._emit(None, _ACCEPTED if is_accepted else START)
            end = await self._answer()
            forwarding.cancel()
            if end is not None:
                await self._send({"type": "http.response.body", "body": b""})
                await self._send({"type": "http.response.trailers", "headers": end})
        finally:
            self._call.cancel()
            forwarding.cancel()
            await asyncio.wait((forwarding,))

    async def _answer(self) -> Headers | None:
        """Relays the node's responses. Returns the final status, or None if the caller has disconnected."""
        try:
            while isinstance(message := await self._call.read(), bytes):
                await self._emit(message if self.hook is None else self.hook.with_refusals(message))
                self._unanswered -= self._is_pipeline and not message.startswith(_INTERIM)
        except grpc.aio.AioRpcError as status:
            self.is_lost = status.code() in _LOST
            return _told(status)
        except asyncio.CancelledError:
            task = asyncio.current_task()
            if task is None or task.cancelling():
                raise
            return None if self._refusal is None else trailers_of(self._refusal)
        return trailers(grpc.StatusCode.OK, "", await self._call.trailing_metadata())

    async def _forward_requests(self, read: Callable[[], Awaitable[bytes | None]]) -> None:
        """Relays the caller's requests with the node's backpressure, and waits for the caller to
        disconnect."""
        try:
            while (message := await read()) is not None:
                await self._forward(message)
                del message  # an idle stream must not keep it
            await self._call.done_writing()
            await until_disconnected(self._receive)
        except (grpc.aio.AioRpcError, grpc.aio.InternalError, asyncio.InvalidStateError):
            return  # the call has ended; the other direction reports its status
        except (ClientDisconnect, OSError):
            pass
        except Exception as error:  # noqa: BLE001 - `as_node` hides and logs unexpected errors
            self.end(error)
        self._call.cancel()

    async def _forward(self, message: bytes) -> None:
        if self._is_pipeline:
            if (refusal := await pipeline_policy.refusal(self._caller.allowance, message)) is not None:
                await self._emit(refusal)
                return
        elif self._method is not None:
            checked(check_encoded, self._method.input_type, message)
        if self.hook is not None:
            message = await self.hook.authorize(message)
        # gRPC replaces a refusal that crosses a write with an internal error, so the content has to wait.
        if self._is_upload and self._unanswered and not await accepts_upload(self._call):
            return
        self._unanswered += 1
        await self._call.write(message)

    async def _emit(self, message: bytes | None, start: Message = START) -> None:
        """Sends the response headers if they are still due, and a message. Both directions call it."""
        async with self._sending:
            if not self._has_started:
                self._has_started = True
                await self._send(start)
                if start is _ACCEPTED:  # h2corn holds the headers back until the body begins
                    await self._send({"type": "http.response.body", "body": b"", "more_body": True})
            if message is not None:
                await self._send({"type": "http.response.body", "body": framed(message), "more_body": True})


def _told(status: grpc.aio.AioRpcError) -> Headers:
    """Returns the trailers for the caller. Losing a node ends the call, not the caller's connection."""
    metadata = tuple(status.trailing_metadata())
    if not any(name == _DETAILS for name, _ in metadata):
        if status.code() in _LOST:
            return trailers_of(
                RequestError.of(Reason.CONNECTION_LOST, "the connection to the upstream node was lost")
            )
        if status.code() in _NAMES_PEER:
            return trailers(status.code(), status.code().value[1], ())
    return trailers(status.code(), status.details() or "", metadata)

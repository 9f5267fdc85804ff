"""Receiving over a WebSocket, for browsers and phones: `/v1/socket`.

It is ReceiveMessages in JSON, and what holds for a stream of a generated client holds here: a text is a
request or an answer, whoever opened the device's last session receives, and what is not acknowledged comes
again. The credentials are a header, or, as browsers cannot send one, the first text:
{"authorization": "Bearer ..."}. Sent again later, it refreshes the token without interrupting deliveries.
{"watchPresence": {...}} sets the socket's presence subscription (`presence`).
"""

from __future__ import annotations

import asyncio
import json
import re
from contextlib import aclosing, suppress

import grpc.aio
from starlette.websockets import WebSocket, WebSocketDisconnect, WebSocketState

from kvraft.api.authorization import token_in
from kvraft.api.reasons import Reason
from kvraft.client.errors import KvraftError
from kvraft.client.wire.attempts import is_retried
from kvraft.client.wire.endpoint import Endpoint
from kvraft.client.wire.method import Method
from kvraft.client.wire.status import error_from_status
from kvraft.gateway.calls import Shared, token_of
from kvraft.gateway.identity import subject_of
from kvraft.gateway.reading import read_off_loop
from kvraft.gateway.relay import Call, reached
from kvraft.gateway.slots import Slot, Slots
from kvraft.gateway.streaming import presence
from kvraft.gateway.transcoding import json_of
from kvraft.process.tasks import cancel_and_wait
from kvraft.proxy.admission import Kind
from kvraft.proxy.backend import Backend, Caller
from kvraft.proxy.callers import rpc_methods
from kvraft.proxy.parsing import invalid
from kvraft.proxy.pool import new_client_id
from kvraft.proxy.problems import Problem, problem_of, stopping
from kvraft.proxy.routing import LeaderRoute
from kvraft.v1 import auth_pb2, message_pb2, session_pb2

PATH = "/v1/socket"
_RECEIVE = rpc_methods()[message_pb2.ReceiveMessagesRequest]
_WHO_AM_I: Method[auth_pb2.WhoAmIResponse] = rpc_methods()[auth_pb2.WhoAmIRequest]
FIRST_S = 10.0
"""The timeout for the first message."""
_CODE = 4_000
"""A close code is this base plus the error's status."""
_AUTHORIZATION_CHARACTERS_MAX = 16 << 10
_WATCH_PRESENCE = re.compile(r'\{\s*"watchPresence"\s*:(.*)\}', re.DOTALL)


async def serve(shared: Shared, socket: WebSocket) -> None:
    """Answers until one side goes."""
    await socket.accept()
    receiver = _Receiver(shared.backend, socket)
    with shared.streams.open("sockets") as end, suppress(WebSocketDisconnect):
        try:
            await receiver.run(shared.slots, end)
        except (WebSocketDisconnect, OSError):
            return
        except Exception as error:  # noqa: BLE001 - `problem_of` logs unexpected errors
            problem = problem_of(error, in_flight=receiver.has_acknowledged)
            if socket.application_state is WebSocketState.CONNECTED:
                await socket.send_text(f'{{"problem":{problem.body.decode()}}}')
                await socket.close(_CODE + problem.status, problem.reason)


class _Receiver:
    """One socket and its stream at the leader."""

    _caller: Caller
    _leader: LeaderRoute
    _endpoint: Endpoint
    """The leader, with the socket's current token."""

    def __init__(self, backend: Backend, socket: WebSocket) -> None:
        self._backend = backend
        self._socket = socket
        self._client_id = new_client_id()
        self._subject: tuple[str, str] | None = None
        self._presence = _Presence(backend, socket)
        self.has_acknowledged = False
        """Whether an acknowledgement was forwarded, which may have been applied."""

    async def run(self, slots: Slots, end: asyncio.Future[None]) -> None:
        """Relays both directions. Always ends by raising the reason."""
        token, first = await _credentials(self._socket)
        self._caller = await self._backend.caller(token, _RECEIVE.name)
        with self._caller.waiting() as route, Slot(slots) as slot:
            await slot.acquire(token, PATH, Kind.SET_UP)
            self._leader = route.to_leader()
            pacing = route.failover.pacing()
            self._endpoint = await reached(self._leader, route.failover)
            try:
                await self._authenticate(token, pacing.left_s)
                slot.release()
                await self._relay(first, end)
            except grpc.aio.AioRpcError as status:
                raise await self._cause_of(status) from None
            finally:
                await self._presence.stop()

    async def _authenticate(self, token: str, timeout_s: float) -> auth_pb2.WhoAmIResponse:
        """Has the leader verify a token, and apply it to the open stream, which has the same client ID.
        Raises AioRpcError, Unauthenticated, Problem."""
        self._leader.headers = self._backend.headers(token, self._client_id)
        self._endpoint = self._leader.endpoint_at(self._endpoint)
        verified = await self._endpoint.unary(_WHO_AM_I, auth_pb2.WhoAmIRequest(), timeout_s)
        subject = subject_of(token, verified) if verified.enabled else None
        if subject is not None and self._subject not in (None, subject):
            raise Problem(403, "FORBIDDEN", "the new token is for another user or device; open a new socket")
        self._subject = subject
        await self._presence.authenticate(token)
        return verified

    async def _cause_of(self, status: grpc.aio.AioRpcError) -> KvraftError:
        """Returns why the stream ended. An expired or revoked token is reported as such."""
        error = self._error_of(status)
        if error.reason == Reason.RIGHTS_CHANGED.name:
            try:
                await self._endpoint.unary(_WHO_AM_I, auth_pb2.WhoAmIRequest(), self._backend.timeout_s)
            except grpc.aio.AioRpcError as refusal:
                return self._error_of(refusal)
        elif is_retried(error):
            self._leader.leave(self._endpoint)
        return error

    def _error_of(self, status: grpc.aio.AioRpcError) -> KvraftError:
        # `has_acknowledged` decides `applied`.
        return error_from_status(status, call=_RECEIVE.name, writes=False, endpoint=self._endpoint.address)

    async def _relay(self, first: str | None, end: asyncio.Future[None]) -> None:
        call = self._endpoint.relay(_RECEIVE.path, (), None)
        tasks = (
            asyncio.create_task(self._forward_responses(call)),
            asyncio.create_task(self._forward_requests(call, first)),
            asyncio.create_task(self._leader.wait_for_successor(self._endpoint)),
        )
        try:
            await asyncio.wait((*tasks, end), return_when=asyncio.FIRST_COMPLETED)
            for task in tasks:
                if task.done():
                    task.result()
        finally:
            call.cancel()
            await cancel_and_wait(*tasks)
        raise stopping() if end.done() else Problem(503, "CONNECTION_LOST", "the leader changed; reconnect")

    async def _forward_requests(self, call: Call, text: str | None) -> None:
        """Forwards requests at the pace of the node. Raises WebSocketDisconnect when the caller leaves."""
        while True:
            if text is not None and not await self._presence.handle(text):
                request = await read_off_loop(text, message_pb2.ReceiveMessagesRequest())
                self._leader.note_request(request)
                self.has_acknowledged |= any(each.HasField("acknowledge") for each in request.commands)
                for command in request.commands:
                    if command.HasField("attach"):
                        command.attach.silent_messages = True  # for nodes of 0.9.0
                # If the stream has ended, the other direction reports why.
                with suppress(grpc.aio.AioRpcError, asyncio.InvalidStateError):
                    await call.write(request.SerializeToString())
            token, text = _split(await _heard(self._socket))
            if token is not None:
                self._caller.allowance.take(_RECEIVE.name)
                await call.initial_metadata()  # the node must know the stream before it can refresh it
                verified = await self._authenticate(token, self._backend.timeout_s)
                expires = verified.HasField("expire_time")
                expiry = {"expireTime": verified.expire_time.ToJsonString()} if expires else {}
                await self._socket.send_json({"authorized": expiry})

    async def _forward_responses(self, call: Call) -> None:
        while isinstance(encoded := await call.read(), bytes):
            response = message_pb2.ReceiveMessagesResponse.FromString(encoded)
            for event in response.events:
                if event.HasField("closed"):
                    event.closed.ClearField("leader_address")
                    if event.closed.reason == Reason.NOT_LEADER.name:
                        self._leader.leave(self._endpoint)
            await self._socket.send_text(json_of(response).decode())


class _Presence:
    """The presence subscription of a socket. If it fails, messages are still delivered."""

    def __init__(self, backend: Backend, socket: WebSocket) -> None:
        self._backend = backend
        self._socket = socket
        self._token = ""
        self._request = session_pb2.WatchPresenceRequest()
        self._task: asyncio.Task[None] | None = None

    async def handle(self, text: str) -> bool:
        """Replaces the subscription and returns True if the message asks for that. Raises InvalidArgument."""
        if (found := _WATCH_PRESENCE.fullmatch(text.strip())) is None:
            return False
        self._request = await read_off_loop(found[1], session_pb2.WatchPresenceRequest())
        await self._restart()
        return True

    async def authenticate(self, token: str) -> None:
        """Continues with a new token."""
        self._token = token
        await self._restart()

    async def stop(self) -> None:
        """Ends the subscription, if there is one."""
        await cancel_and_wait(self._task)
        self._task = None

    async def _restart(self) -> None:
        await self.stop()
        if self._request.user_ids:
            self._task = asyncio.create_task(self._forward())

    async def _forward(self) -> None:
        try:
            caller = await self._backend.caller(self._token, presence.WATCH_PRESENCE.name)
            async with aclosing(presence.updates(caller, self._request)) as responses:
                async for response in responses:
                    await self._socket.send_text(f'{{"presence":{response.decode()}}}')
        except KvraftError as error:
            await self._socket.send_text(f'{{"presenceProblem":{problem_of(error).body.decode()}}}')


async def _credentials(socket: WebSocket) -> tuple[str, str | None]:
    """Returns the caller's token, and the first request if it had to be read to find the token."""
    authorization = socket.headers.get("authorization", "")
    # Browsers add a site's Basic credentials to the handshake; those are meant for a proxy.
    if authorization and not authorization.lower().startswith("basic "):
        return token_of(dict(socket.scope["headers"])), None
    try:
        async with asyncio.timeout(FIRST_S):
            token, first = _split(await _heard(socket))
    except TimeoutError:
        raise Problem(408, "DEADLINE_EXCEEDED", f"no message arrived within {FIRST_S:.0f} s") from None
    return token or "", first


def _split(text: str) -> tuple[str | None, str | None]:
    """Returns the token and the request in a message; either may be absent."""
    if len(text) <= _AUTHORIZATION_CHARACTERS_MAX and '"authorization"' in text:
        with suppress(ValueError, RecursionError):  # reported when the request is parsed
            members = json.loads(text)
            if isinstance(members, dict) and isinstance(found := members.pop("authorization", None), str):
                return token_in(found), json.dumps(members) if members else None
    return None, text


async def _heard(socket: WebSocket) -> str:
    """Returns the next text. Raises WebSocketDisconnect when the caller goes, and InvalidArgument."""
    message = await socket.receive()
    if message["type"] == "websocket.disconnect":
        raise WebSocketDisconnect(message.get("code", 1_000))
    text: str | None = message.get("text")
    if text is None:
        raise invalid("requests must be sent as text messages, not binary")
    return text

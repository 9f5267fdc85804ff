"""REST: routes an HTTP request, converts it to an RPC, and returns the response as JSON.

POST /kvraft.v1.KvService/Put              any unary RPC, in the Connect protocol (`connect`)
GET /v1/...  Accept: text/event-stream     server-sent events (`streams`)
/v1/users/U/media...  Tus-Resumable: 1.0.0 resumable uploads (`tus`)
/openapi.json                              the OpenAPI document
/v1/chat.js                                the chat SDK (`chat_module`)
/livez, /readyz                            health probes (`readiness`)
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, AsyncIterator, Sequence
from functools import partial

from google.protobuf.descriptor import MethodDescriptor
from google.protobuf.message import Message
from starlette.requests import ClientDisconnect, Request
from starlette.responses import Response, StreamingResponse
from starlette.types import ASGIApp, Receive, Scope, Send

from kvraft.api.operations import names_of_rpcs
from kvraft.client.errors import KvraftError
from kvraft.gateway import (
    chat_module,
    conditions,
    connect,
    media_download,
    media_upload,
    refusals,
    transcoding,
    tus,
)
from kvraft.gateway.calls import GatewayCall, Shared
from kvraft.gateway.devices.endpoints import SOCKET_PATH
from kvraft.gateway.grpc_frames import media_type_of
from kvraft.gateway.metrics import METHOD
from kvraft.gateway.openapi import DOCUMENT
from kvraft.gateway.reading import read_revision
from kvraft.gateway.routes import Route, Router
from kvraft.gateway.slots import Slot
from kvraft.gateway.streaming import reader_sessions, sockets, sse
from kvraft.gateway.unary import unary_methods
from kvraft.proxy.backend import Caller
from kvraft.proxy.budget import Upload
from kvraft.proxy.parsing import invalid
from kvraft.proxy.problems import Overloaded, Problem, method_not_allowed, problem_of, stopping
from kvraft.proxy.web import is_foreign
from kvraft.v1 import kv_pb2, media_pb2, message_pb2, session_pb2

LINES = "application/x-ndjson"
_PROTOCOLS = (
    "unsupported protocol: use gRPC (application/grpc over HTTP/2, with `te: trailers`) or, for unary "
    "methods, Connect (application/json or application/proto); gRPC-Web is not supported"
)


class Rest:
    """Serves the HTTP requests that are not gRPC."""

    def __init__(self, shared: Shared, origins: Sequence[str], *, sse_online: bool = False) -> None:
        """`origins` are allowed by CORS. `sse_online` is the default of the `online` parameter."""
        self._sse_online = sse_online
        self._shared = shared
        self._origins = origins
        self._router = Router()

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if self._shared.slots.admission.queued:
            unrefused = await refusals.refuse_early(self._shared.slots, self._router, scope, receive, send)
            if unrefused is None:
                return
            receive = unrefused
        request, media_type = Request(scope, receive), media_type_of(dict(scope["headers"])).decode("latin-1")
        is_connect = request.method == "POST" and media_type in connect.MEDIA_TYPES
        rpc = unary_methods().get(scope["path"]) if is_connect else None
        try:
            with Upload(self._shared.budget, receive) as upload, Slot(self._shared.slots) as slot:
                if rpc is None:
                    response = await self._answer(request, upload, slot)
                else:
                    call = self._begin(request, rpc.method, upload, slot)
                    response = await connect.answer(call, rpc, media_type)
        except ClientDisconnect:
            raise
        except Exception as error:  # noqa: BLE001 - `problem_of` hides and logs unexpected errors
            response = _refusal(request, problem_of(error)) if rpc is None else connect.error_response(error)
        if scope.get(METHOD) == "UploadMedia":
            response = media_upload.discarding_body(tus.with_version(request, response))
        await response(scope, receive, send)

    async def _answer(self, request: Request, upload: Upload, slot: Slot) -> ASGIApp:
        path = request.scope["raw_path"].decode("latin-1")
        if path == "/openapi.json":
            return Response(DOCUMENT.read_bytes(), media_type=transcoding.JSON)
        if path == chat_module.PATH:
            return chat_module.respond(request)
        if path in ("/livez", "/readyz"):
            if path == "/readyz":
                await self._shared.readiness.check()
            return Response("ok\n", media_type="text/plain")
        if path in (SOCKET_PATH, sockets.PATH):
            raise _not_upgraded(path, request.scope["http_version"])
        if (resumable := tus.match(request, path)) is not None:
            return await tus.answer(self._begin(request, tus.route().method, upload, slot), slot, resumable)
        route, variables = self._route(request.method, path)
        call, is_opaque = self._begin(request, route.method, upload, slot), transcoding.has_opaque_body(route)
        query, online = request.scope["query_string"], None
        is_event_stream = sse.EVENTS in request.headers.get("accept", "")
        if is_event_stream and route.method.name == "PullMessages":
            query, online = _split_online(query)
        transcode = partial(transcoding.request_of, route, variables, query)
        body = b"" if route.method.client_streaming else await call.read_http(is_opaque=is_opaque)
        is_stream = is_event_stream or route.method.name == "WatchPresence"
        target = request.scope["raw_path"] + query
        asked = await call.admit(body, transcode, target, is_json=not is_opaque, is_stream=is_stream)
        if isinstance(asked, media_pb2.UploadMediaRequest):
            slot.release()  # it proceeds at the client's pace
            return await media_upload.upload(call.caller, asked, request)
        if not (is_event_stream or route.method.server_streaming):
            return await _once(call, route, asked, request)
        try:
            return await self._open(call, route, asked, request, online=online)
        finally:
            slot.release()

    async def _open(
        self, call: GatewayCall, route: Route, asked: Message, request: Request, *, online: bool | None
    ) -> ASGIApp:
        """Returns a streamed response that has its first part."""
        is_event_stream = sse.EVENTS in request.headers.get("accept", "")
        if isinstance(asked, media_pb2.DownloadMediaRequest):
            return await media_download.download(call.caller, asked, request, call.timeout_s)
        if is_event_stream or isinstance(asked, session_pb2.WatchPresenceRequest):
            events, quiet_s = _events(call.caller, asked, request), None
            is_online = self._sse_online if online is None else online
            if is_online and isinstance(asked, message_pb2.PullMessagesRequest):
                events = reader_sessions.while_online(
                    self._shared.cells, call, asked, events, is_required=bool(online)
                )
                quiet_s = reader_sessions.PROBE_INTERVAL_S
            return await sse.Events(self._shared.streams, events, quiet_s).begin()
        return await _lines(call, route, asked)

    def _route(self, verb: str, path: str) -> tuple[Route, dict[str, bytes]]:
        """Returns the route and its path variables. Raises Problem."""
        found = self._router.find("GET" if verb == "HEAD" else verb, path)
        if isinstance(found, tuple):
            return found
        if path in names_of_rpcs() and verb == "POST":
            raise Problem(415, "UNIMPLEMENTED", _PROTOCOLS)
        if allowed := "POST" if path in names_of_rpcs() else ", ".join(found):
            raise method_not_allowed(path, allowed)
        raise Problem(
            404, "NOT_FOUND", f"no route matches {path}; see /openapi.json for the available routes"
        )

    def _begin(self, request: Request, method: MethodDescriptor, upload: Upload, slot: Slot) -> GatewayCall:
        """Starts a REST or Connect call. Raises Problem, KvraftError."""
        request.scope[METHOD] = method.name
        # An EventSource never reconnects after an error status, so it gets an empty stream instead.
        if self._shared.streams.is_stopping and sse.EVENTS not in request.headers.get("accept", ""):
            raise stopping()
        if "authorization" not in request.headers and is_foreign(request, self._origins):
            raise Problem(403, "FORBIDDEN", "this origin is not allowed; see --allow-origin")
        return GatewayCall(self._shared, method, dict(request.scope["headers"]), upload, slot)


def _not_upgraded(path: str, http_version: str) -> Problem:
    detail = (
        f"{path} is a WebSocket endpoint: connect with a WebSocket client. A reverse proxy must use HTTP/1.1 "
        "and forward the Upgrade and Connection headers"
    )
    if http_version != "1.1":  # 426 needs an Upgrade header, which no other version has
        return Problem(400, "UPGRADE_REQUIRED", detail)
    return Problem(426, "UPGRADE_REQUIRED", detail, headers={"Upgrade": "websocket", "Connection": "upgrade"})


def _refusal(request: Request, problem: Problem) -> Response:
    if isinstance(problem, Overloaded) and sse.EVENTS in request.headers.get("accept", ""):
        return sse.postponed(problem)
    return refusals.problem_response(problem)


async def _once(call: GatewayCall, route: Route, asked: Message, request: Request) -> Response:
    """Serves a unary call."""
    reads = route.verb == "GET"
    answer = await (call.invoke(asked) if reads else conditions.write(call, request, asked))
    body, media_type = transcoding.body_of(route, answer)
    etag = conditions.etag_of(answer)
    headers = {"Cache-Control": "private, no-cache" if reads and etag else "no-store"}
    if etag is not None:
        headers["ETag"] = etag
    if reads and conditions.is_not_modified(request, etag):
        return Response(status_code=304, headers=headers)
    return Response(body, headers=headers, media_type=media_type)


async def _lines(call: GatewayCall, route: Route, asked: Message) -> Response:
    """Streams one line per response. An error after the first response becomes the last line."""
    parts = call.caller.stream(asked, call.left_s())
    first = await anext(parts, None)

    async def told() -> AsyncIterator[bytes]:
        try:
            if first is not None:
                yield _line(route, first)
            async for part in parts:
                yield _line(route, part)
        except KvraftError as error:
            yield b'{"problem":' + problem_of(error).body + b"}\n"

    return StreamingResponse(told(), media_type=LINES)


def _line(route: Route, part: Message) -> bytes:
    if route.response_body:  # it has lines already
        return transcoding.body_of(route, part)[0]
    return transcoding.json_of(part) + b"\n"


def _split_online(query: bytes) -> tuple[bytes, bool | None]:
    """Returns a query without its `online` parameter, and that parameter. Raises InvalidArgument."""
    parts = query.split(b"&")
    found = [part for part in parts if part.partition(b"=")[0] == b"online"]
    if found not in ([], [b"online=true"], [b"online=false"]):
        raise invalid("online must be `true` or `false`, and given once")
    rest = b"&".join(part for part in parts if part not in found)
    return rest, found == [b"online=true"] if found else None


def _events(caller: Caller, asked: Message, request: Request) -> AsyncGenerator[bytes, None]:
    text = request.headers.get("last-event-id", "")
    last = read_revision("Last-Event-ID", text) if text else None
    match asked:
        case message_pb2.PullMessagesRequest():
            events = sse.messages(caller, asked, last)
        case kv_pb2.RangeRequest():
            _refuse_others("range", asked)
            events = sse.changes(caller, asked.range, last)
        case kv_pb2.GetRequest():
            _refuse_others("key", asked)
            events = sse.changes(caller, kv_pb2.KeyRange(start=asked.key, end=asked.key + b"\0"), last)
        case session_pb2.WatchPresenceRequest():
            events = sse.presence(caller, asked)
        case _:
            detail = "event streams are available only for messages, keys and /v1/presence:watch"
            raise Problem(406, "NOT_ACCEPTABLE", detail)
    return events


def _refuse_others(name: str, asked: Message) -> None:
    """Rejects fields other than the selection to watch, because an event stream has all its changes, in
    full."""
    for field, _ in asked.ListFields():
        if field.name != name:
            raise invalid(f"{field.json_name} is not supported for event streams; omit it")


def let_in(origins: Sequence[str], app: ASGIApp) -> ASGIApp:
    """Wraps `app` in CORS middleware that allows `origins`."""
    from starlette.middleware.cors import CORSMiddleware

    return CORSMiddleware(
        app,
        allow_origins=origins,
        allow_credentials="*" not in origins,
        allow_methods=["GET", "HEAD", "PUT", "POST", "DELETE", "PATCH"],
        allow_headers=["*"],  # the origin is trusted, and tracing and HTTP libraries add their own
        expose_headers=[
            "Accept-Ranges",
            "Content-Disposition",
            "Content-Range",
            "ETag",
            "Retry-After",
            *tus.RESPONSE_HEADERS,
            "WWW-Authenticate",
        ],
    )

"""REST: a request finds its route, becomes a message, is asked of the cluster, and its answer becomes JSON.

POST /kvraft.v1.KvService/Put              and all other unary calls, as Connect has them (`connect`)
GET /v1/...  Accept: text/event-stream     goes on until the caller leaves (`streams`)
/openapi.json                              what there is
/livez, /readyz                            whether this process answers; whether a node does, too
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from typing import Any

from google.protobuf.descriptor import MethodDescriptor
from google.protobuf.message import Message
from starlette.requests import ClientDisconnect, Request
from starlette.responses import Response, StreamingResponse
from starlette.types import ASGIApp, Receive, Scope, Send

from kvraft.client.errors import KvraftError
from kvraft.gateway import connect, streams, transcoding
from kvraft.gateway.backend import Backend, Caller
from kvraft.gateway.metrics import METHOD
from kvraft.gateway.open_streams import OpenStreams
from kvraft.gateway.openapi import DOCUMENT
from kvraft.gateway.problems import TYPE, Problem, problem_of
from kvraft.gateway.reading import invalid, read_revision
from kvraft.gateway.routes import Route, Router
from kvraft.gateway.unary import unary_methods
from kvraft.limits import REQUEST_BYTES_MAX
from kvraft.v1 import kv_pb2, message_pb2
from kvraft.web import body_of, is_foreign
from kvraft.wire.status import unexpected

LINES = "application/x-ndjson"


class Rest:
    """Answers what is no gRPC."""

    def __init__(self, backend: Backend, open_streams: OpenStreams, origins: Sequence[str]) -> None:
        """`origins`: of pages that may call."""
        self._backend = backend
        self._streams = open_streams
        self._origins = origins
        self._router = Router()

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        request = Request(scope, receive)
        try:
            response = await self._answer(request)
        except ClientDisconnect:
            raise
        except KvraftError as error:
            response = _told(problem_of(error))
        except Problem as problem:
            response = _told(problem)
        except Exception as error:  # noqa: BLE001 - whatever it is, its text must reach neither caller nor log
            unexpected(error, scope["method"])
            response = _told(
                Problem(500, "INTERNAL", "the gateway failed; its log says why", applied="unknown")
            )
        await response(scope, receive, send)

    async def _answer(self, request: Request) -> ASGIApp:
        path = request.scope["raw_path"].decode("ascii")
        if path == "/livez":
            return Response("ok\n", media_type="text/plain")
        if path == "/openapi.json":
            return Response(DOCUMENT.read_bytes(), media_type=transcoding.JSON)
        if self._streams.is_stopping:
            headers = {"Connection": "close"}
            raise Problem(503, "SHUTTING_DOWN", "this gateway is stopping; come again", headers=headers)
        if path == "/readyz":
            if await self._backend.is_connected():
                return Response("ok\n", media_type="text/plain")
            raise Problem(503, "CONNECT_FAILED", "no node can be reached")
        rpc = unary_methods().get(path)
        if rpc is not None and connect.speaks(request):
            caller, body = await self._enter(request, rpc.method)
            return await connect.answer(caller, rpc, request, body)
        found = self._router.find("GET" if request.method == "HEAD" else request.method, path)
        if not isinstance(found, tuple):
            if found:
                allowed = ", ".join(found)
                raise Problem(
                    405, "METHOD_NOT_ALLOWED", f"{path} takes {allowed}", headers={"Allow": allowed}
                )
            raise Problem(404, "NOT_FOUND", f"there is nothing at {path}; /openapi.json says what there is")
        route, variables = found
        caller, body = await self._enter(request, route.method)
        asked = transcoding.request_of(route, variables, request.scope["query_string"], body)
        _give_key(asked, request.headers.get("idempotency-key", ""))
        if streams.EVENTS in request.headers.get("accept", ""):
            return await _events(self._streams, caller, route, asked, request)
        if route.method.server_streaming:
            return await _lines(caller, route, asked)
        return await _once(caller, route, asked, request)

    async def _enter(self, request: Request, method: MethodDescriptor) -> tuple[Caller, bytes]:
        """Lets in a request for a method. Returns who asks, and the body. Raises Problem, KvraftError."""
        request.scope[METHOD] = method.name
        if "authorization" not in request.headers and is_foreign(request, self._origins):
            raise Problem(403, "FORBIDDEN", "a page of another origin asks: --allow-origin lets it")
        limit = self._backend.policy.bytes_max(REQUEST_BYTES_MAX)
        body = await body_of(request, limit)
        if body is None:
            raise Problem(413, "MESSAGE_TOO_LARGE", f"at most {limit:,} bytes are taken")
        return await self._backend.caller(_token(request), method.name), body


def _told(problem: Problem) -> Response:
    return Response(problem.body, problem.status, problem.headers, TYPE)


def _give_key(asked: Any, key: str) -> None:
    """Makes a write safe to repeat whose caller has given it a key. Raises Problem."""
    if key and "request_id" not in asked.DESCRIPTOR.fields_by_name:
        raise Problem(400, "INVALID_ARGUMENT", "Idempotency-Key is for writes; this can be repeated anyway")
    if key:
        asked.request_id.idempotency_key = key.strip('"').encode()


def _token(request: Request) -> str:
    scheme, _, token = request.headers.get("authorization", "").partition(" ")
    if scheme and scheme.lower() != "bearer":
        headers = {"WWW-Authenticate": "Bearer"}
        raise Problem(401, "CREDENTIALS_INVALID", f"{scheme} is not served: show a token", headers=headers)
    return token.strip()


async def _once(caller: Caller, route: Route, asked: Message, request: Request) -> Response:
    """Answers a call that has one answer. Of keys, the revision of a value is its ETag."""
    expected = _expected(request, asked)
    if expected is None:
        answer = await caller.call(route.method, asked)
    else:
        answer = await _conditionally(caller, asked, expected)
    body, media_type = transcoding.body_of(route, answer)
    headers = {"Cache-Control": "no-store"}
    if isinstance(answer, kv_pb2.GetResponse):
        tag = f'"{answer.kv.mod_revision}"'
        headers = {"Cache-Control": "private, no-cache", "ETag": tag}
        if tag in request.headers.get("if-none-match", ""):  # it may be one of several
            return Response(status_code=304, headers=headers)
    elif isinstance(answer, kv_pb2.PutResponse):
        headers["ETag"] = f'"{answer.header.revision}"'
    return Response(body, headers=headers, media_type=media_type)


def _expected(request: Request, asked: Message) -> int | None:
    """Returns the revision that a key must have to be written; 0: it must not exist; None: any. Raises
    InvalidArgument for conditions that are not served, as whoever sets one relies on it."""
    tag, other_tag = request.headers.get("if-match"), request.headers.get("if-none-match")
    if request.method in ("GET", "HEAD") or (tag is None and other_tag is None):
        return None
    if isinstance(asked, kv_pb2.PutRequest) and tag is None and other_tag == "*":
        return 0
    if isinstance(asked, (kv_pb2.PutRequest, kv_pb2.DeleteRequest)) and tag and other_tag is None:
        revision = read_revision("If-Match", tag.strip('"'))
        if revision:
            return revision
    raise invalid("conditions are `If-Match` with an ETag, for a key, and `If-None-Match: *`, for a new one")


async def _conditionally(caller: Caller, asked: Any, expected: int) -> Message:
    """Writes or deletes a key that has the expected revision. Raises Problem if it has another."""
    if asked.return_previous:
        raise invalid("return_previous goes without a condition: who knows the ETag knows the value")
    request = kv_pb2.CompareAndSetRequest(key=asked.key, expected_revision=expected)
    if asked.HasField("request_id"):
        request.request_id.CopyFrom(asked.request_id)
    deletes = isinstance(asked, kv_pb2.DeleteRequest)
    if deletes:
        request.delete = True
    else:
        request.value, request.lease_id = asked.value, asked.lease_id
    method = kv_pb2.DESCRIPTOR.services_by_name["KvService"].methods_by_name["CompareAndSet"]
    answer = await caller.call(method, request)
    assert isinstance(answer, kv_pb2.CompareAndSetResponse)
    if not answer.succeeded:
        headers = {"ETag": f'"{answer.current.mod_revision}"'} if answer.HasField("current") else {}
        what = f"the key holds {headers.get('ETag', 'nothing')}; read it again"
        raise Problem(412, "ETAG_MISMATCH", what, headers=headers)
    if deletes:
        return kv_pb2.DeleteResponse(header=answer.header, deleted=True)
    return kv_pb2.PutResponse(header=answer.header)


async def _lines(caller: Caller, route: Route, asked: Message) -> Response:
    """Answers with a line for each part. What fails after the first is told in the last line."""
    parts = caller.stream(route.method, asked)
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


async def _events(
    open_streams: OpenStreams, caller: Caller, route: Route, asked: Message, request: Request
) -> streams.Events:
    text = request.headers.get("last-event-id", "")
    last = read_revision("Last-Event-ID", text) if text else None
    match asked:
        case message_pb2.PullMessagesRequest():
            events = streams.messages(caller, route.method, asked, last)
        case kv_pb2.RangeRequest():
            _refuse_others("range", asked)
            events = streams.changes(caller, asked.range, last)
        case kv_pb2.GetRequest():
            _refuse_others("key", asked)
            events = streams.changes(caller, kv_pb2.KeyRange(start=asked.key, end=asked.key + b"\0"), last)
        case _:
            raise Problem(406, "NOT_ACCEPTABLE", "there are no events of this: ask for messages, or for keys")
    return await streams.Events(open_streams, events).begin()


def _refuse_others(name: str, asked: Message) -> None:
    """Refuses what says more than whose changes are asked for: events are of all of them, and whole."""
    for field, _ in asked.ListFields():
        if field.name != name:
            raise invalid(f"{field.json_name} is nothing that events heed: leave it out")


def let_in(origins: Sequence[str], app: ASGIApp) -> ASGIApp:
    """Returns what tells browsers whose pages may call `app`."""
    from starlette.middleware.cors import CORSMiddleware

    return CORSMiddleware(
        app,
        allow_origins=origins,
        allow_methods=["GET", "PUT", "POST", "DELETE", "PATCH"],
        allow_headers=[
            "Authorization",
            "Content-Type",
            "If-Match",
            "If-None-Match",
            "Last-Event-ID",
            "Idempotency-Key",
            "Connect-Protocol-Version",
            "Connect-Timeout-Ms",
            "traceparent",
            "tracestate",
        ],
        expose_headers=["ETag", "Retry-After"],
    )

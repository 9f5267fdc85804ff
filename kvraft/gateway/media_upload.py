"""POST /v1/users/{user_id}/media: streams the request body to a node, at the node's pace.

The body is read only after a node has accepted the upload. Until then, another node can be tried.
"""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
import secrets

import grpc.aio
from starlette.requests import Request
from starlette.responses import Response
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from kvraft.api.limits import MEDIA_BYTES_MAX
from kvraft.client.wire.endpoint import answer, failed
from kvraft.client.wire.status import error_of_attempt
from kvraft.gateway import media_headers, transcoding
from kvraft.gateway.relay import Call, accepts_upload
from kvraft.process.tasks import cancel_and_wait
from kvraft.proxy.backend import Caller
from kvraft.proxy.callers import rpc_methods
from kvraft.proxy.parsing import invalid
from kvraft.proxy.routing import attempts_on
from kvraft.v1 import media_pb2

CHUNK_BYTES = 256 << 10
_JOIN_S = 0.05
"""Pieces that arrive this soon after a write are joined into a whole chunk."""
_UNJOINED_BYTES = 64 << 10
"""The start of each burst is not joined. The node requires this much progress, and the rest may wait long."""
_ADMISSION_S = 12.0
"""A node may queue an upload for 10 s."""
_DISCARD_S, _DISCARD_GAP_S = 30.0, 2.0
_BODY_READ = "kvraft.body_read"
"""In the scope of a request whose body has ended."""
_METHOD = rpc_methods()[media_pb2.UploadMediaRequest]


async def upload(caller: Caller, first: media_pb2.UploadMediaRequest, request: Request) -> Response:
    """Serves an upload whose path and query are in `first`. Raises KvraftError."""
    _describe(first, request)
    body = transcoding.json_of(await relay(caller, first, request))
    return Response(body, headers={"Cache-Control": "no-store"}, media_type=transcoding.JSON)


async def relay(
    caller: Caller, first: media_pb2.UploadMediaRequest, request: Request
) -> media_pb2.UploadMediaResponse:
    """Calls UploadMedia, with the body if the node asks for it. Raises KvraftError."""
    if request.headers.get("content-encoding", "identity").lower() != "identity":
        raise invalid("an upload must not have a Content-Encoding; the body is stored as it is")
    with caller.waiting() as route:
        attempts = attempts_on(route.for_media(), route.failover)
        while True:
            endpoint = await attempts.next()
            call, is_accepted = endpoint.relay(_METHOD.path, (), None), False
            try:
                is_accepted = await answer(_offer(call, first), attempts.time_s + _ADMISSION_S)
                return await (_transfer(call, request, first) if is_accepted else _result(call))
            except grpc.aio.AioRpcError as status:
                error = error_of_attempt(status, _METHOD, endpoint.address)
                if is_accepted:
                    raise error from None  # the body cannot be read again
                attempts.failed(error)
            finally:
                call.cancel()


def discarding_body(response: ASGIApp) -> ASGIApp:
    """Returns a response that is sent at once, but ends only after the rest of the body has been discarded.

    Many HTTP/1.1 clients, browsers among them, read no response while they are blocked in a write."""

    async def respond(scope: Scope, receive: Receive, send: Send) -> None:
        async def send_unfinished(message: Message) -> None:
            await send({**message, "more_body": True} if "body" in message else message)

        await response(scope, receive, send_unfinished)
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(_DISCARD_S):
                while not scope.get(_BODY_READ):
                    async with asyncio.timeout(_DISCARD_GAP_S):
                        scope[_BODY_READ] = not (await receive()).get("more_body")
        await send({"type": "http.response.body", "body": b""})

    return respond


def _describe(first: media_pb2.UploadMediaRequest, request: Request) -> None:
    """Completes the first request from the headers. Raises InvalidArgument."""
    headers = request.headers
    if first.action or first.offset:
        raise invalid("action and offset are not supported over HTTP; use the tus protocol")
    length = headers.get("content-length", "")
    if not first.size_bytes:
        if not (length.isascii() and length.isdigit() and len(length) < 20):
            raise invalid("give the size of the file: Content-Length or `?sizeBytes=`")
        first.size_bytes = int(length)
    first.ClearField("data")
    first.sha256 = media_headers.sha256_of(first.sha256, headers)
    first.mime_type = first.mime_type or headers.get("content-type", "")
    first.media_id = first.media_id or new_media_id(request)


def new_media_id(request: Request) -> str:
    """Returns the ID of a file that has none. Every attempt must have the same one."""
    key = request.headers.get("idempotency-key", "").strip('"').encode() or secrets.token_bytes()
    return hashlib.sha256(key).hexdigest()[:32]


async def _offer(call: Call, first: media_pb2.UploadMediaRequest) -> bool:
    """Returns whether the node asks for the content. Otherwise the call has ended."""
    with contextlib.suppress(asyncio.InvalidStateError):
        await call.write(first.SerializeToString())
        if first.action not in (first.ACTION_UNSPECIFIED, first.ACTION_APPEND):
            await call.done_writing()
    return await accepts_upload(call)


async def _result(call: Call) -> media_pb2.UploadMediaResponse:
    raw = await call.read()
    if not isinstance(raw, bytes):
        raise failed(grpc.StatusCode.UNAVAILABLE, "the upload ended without a response")
    return media_pb2.UploadMediaResponse.FromString(raw)


async def _transfer(
    call: Call, request: Request, first: media_pb2.UploadMediaRequest
) -> media_pb2.UploadMediaResponse:
    sending = asyncio.create_task(_send(call, request, first))
    try:
        return await _result(call)
    finally:
        await cancel_and_wait(sending)


async def _send(call: Call, request: Request, first: media_pb2.UploadMediaRequest) -> None:
    """Forwards the body. The node reports one that is cut off or too long."""
    # Small pieces are joined, but a slow sender's progress must reach the node, and all of a resumable one's.
    size_bytes, joined_bytes = (MEDIA_BYTES_MAX, 1) if first.action else (first.size_bytes, CHUNK_BYTES // 16)
    join_s, clock = 0 if first.action else _JOIN_S, asyncio.get_running_loop().time
    pending, written_s, burst_bytes = bytearray(), clock(), 0
    while size_bytes >= 0 and not request.scope.get(_BODY_READ):
        event = await request.receive()
        request.scope[_BODY_READ] = not event.get("more_body")
        pending += event.get("body", b"")
        size_bytes -= len(event.get("body", b""))
        if clock() >= written_s + join_s:
            burst_bytes = 0
        while len(pending) >= (CHUNK_BYTES if join_s and burst_bytes >= _UNJOINED_BYTES else joined_bytes):
            burst_bytes += len(pending)
            await _write(call, pending)
            written_s = clock()
    if pending:
        await _write(call, pending)
    await call.done_writing()


async def _write(call: Call, pending: bytearray) -> None:
    chunk = media_pb2.UploadMediaRequest(data=bytes(pending[:CHUNK_BYTES]))
    del pending[:CHUNK_BYTES]
    await call.write(chunk.SerializeToString())

"""GET and HEAD /v1/users/{user_id}/media/{media_id}/content: streams a file or a range at the client's pace.

If the node fails, the download resumes on another one at the next byte.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import AsyncGenerator, Mapping
from contextlib import aclosing

import grpc.aio
import structlog
from starlette.requests import Request
from starlette.responses import Response
from starlette.types import ASGIApp, Receive, Scope, Send

from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
from kvraft.client.errors import DeadlineExceeded, KvraftError
from kvraft.client.wire.endpoint import answer
from kvraft.client.wire.status import error_of_attempt
from kvraft.gateway import conditions, media_headers
from kvraft.gateway.open_streams import until_disconnected
from kvraft.proxy.backend import Caller
from kvraft.proxy.callers import rpc_methods
from kvraft.proxy.parsing import invalid
from kvraft.proxy.routing import attempts_on
from kvraft.v1 import media_pb2

PATH = re.compile(r"/v1/users/[^/]+/media/[^/]+/content")
"""Of the raw path. A ticket can authenticate these requests."""
STALL_S = 60.0
"""A client that reads nothing for this long is disconnected. A paused player requests a new range later."""
_SEND_BYTES = 16 << 10
"""h2corn queues a fixed number of sends for a stalled client, whatever their size."""
_STORE_S = 12.0
"""Added to the timeout of each chunk, which may wait for a slot and for the object store."""
_DOWNLOAD = rpc_methods()[media_pb2.DownloadMediaRequest]

_log = structlog.get_logger(__name__)


async def download(
    caller: Caller, asked: media_pb2.DownloadMediaRequest, request: Request, timeout_s: float | None
) -> ASGIApp:
    """Returns the response. `timeout_s` is the caller's own, and applies until the first byte. Raises
    KvraftError and Problem for failures before that."""
    due_s = None if timeout_s is None else asyncio.get_running_loop().time() + timeout_s
    if asked.offset or asked.length:
        raise invalid("offset and length are not supported over HTTP; send a Range header")
    get = media_pb2.GetMediaRequest(
        user_id=asked.user_id,
        media_id=asked.media_id,
        viewer_id=asked.viewer_id,
        consistency=asked.consistency,
        min_revision=asked.min_revision,
    )
    found = await caller.call(get, timeout_s)
    assert isinstance(found, media_pb2.GetMediaResponse)
    headers, size_bytes = media_headers.of_download(found.media), found.media.ref.size_bytes
    if conditions.is_not_modified(request, headers["ETag"]):
        return Response(status_code=304, headers=headers)
    span = media_headers.range_of(request.headers, size_bytes, headers["ETag"])
    start, end = span or (0, size_bytes)
    headers["Content-Length"] = str(end - start)
    if span is not None:
        headers["Content-Range"] = f"bytes {start}-{end - 1}/{size_bytes}"
    status = 200 if span is None else 206
    if request.method == "HEAD" or not size_bytes:
        return Response(status_code=status, headers=headers)
    asked.offset, asked.length = start, end - start
    chunks = _chunks(caller, asked, found.media.ref.sha256)
    try:
        async with asyncio.timeout_at(due_s):
            return _Body(status, headers, await anext(chunks), chunks)
    except TimeoutError:
        raise DeadlineExceeded("the download did not begin in time", reason="DEADLINE_EXCEEDED") from None


async def _chunks(
    caller: Caller, asked: media_pb2.DownloadMediaRequest, sha256: bytes
) -> AsyncGenerator[bytes]:
    with caller.waiting() as route:
        attempts = attempts_on(route.for_media(), route.failover)
        while asked.length:
            endpoint = await attempts.next()
            sent = media_pb2.DownloadMediaRequest.FromString(asked.SerializeToString())
            call = endpoint.stream(_DOWNLOAD, sent)
            try:
                while asked.length:
                    part = await answer(call.read(), attempts.time_s + _STORE_S)
                    if not isinstance(part, media_pb2.DownloadMediaResponse) or (
                        part.HasField("media") and part.media.ref.sha256 != sha256
                    ):
                        raise RequestError.of(Reason.MEDIA_NOT_FOUND, "the file was replaced")
                    data = part.data
                    asked.offset += len(data)
                    asked.length -= len(data)
                    yield data
                    attempts.succeeded()
                await answer(call.read(), attempts.time_s)  # the end of the stream
            except grpc.aio.AioRpcError as status:
                attempts.failed(error_of_attempt(status, _DOWNLOAD, endpoint.address))
            finally:
                call.cancel()


class _Body:
    """A response that has its first chunk. A later failure leaves it shorter than its Content-Length."""

    def __init__(
        self, status: int, headers: Mapping[str, str], first: bytes, chunks: AsyncGenerator[bytes]
    ) -> None:
        raw = [(name.lower().encode(), value.encode()) for name, value in headers.items()]
        self._start = {"type": "http.response.start", "status": status, "headers": raw}
        self._first = first
        self._chunks = chunks

    async def __call__(self, _scope: Scope, receive: Receive, send: Send) -> None:
        async with aclosing(self._chunks):
            tasks = asyncio.create_task(self._send(send)), asyncio.create_task(until_disconnected(receive))
            try:
                done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
            finally:
                for task in tasks:
                    task.cancel()
                await asyncio.wait(tasks)
        done.pop().result()

    async def _send(self, send: Send) -> None:
        data: bytes | None = self._first
        try:
            await send(self._start)
            while data is not None:
                async with asyncio.timeout(STALL_S):
                    for start in range(0, len(data), _SEND_BYTES):
                        piece = data[start : start + _SEND_BYTES]
                        await send({"type": "http.response.body", "body": piece, "more_body": True})
                data = await anext(self._chunks, None)
            await send({"type": "http.response.body", "body": b""})
        except (KvraftError, RequestError) as error:
            _log.warning("media download cut off", reason=getattr(error.reason, "name", error.reason))
        except OSError:
            pass  # the client has gone or stalled

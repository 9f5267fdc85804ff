"""The upload stream. After a failure it starts again on another node; the media ID deduplicates it."""

from __future__ import annotations

import asyncio
import io
from contextlib import suppress

import grpc
from google.protobuf.message import Message

from kvraft.api.media_uris import ACCEPTED
from kvraft.client.errors import InvalidArgument
from kvraft.client.media.local import Content, Progress
from kvraft.client.wire.endpoint import answer
from kvraft.client.wire.failover import Failover
from kvraft.client.wire.method import rpc
from kvraft.client.wire.status import error_of_attempt
from kvraft.v1 import media_pb2

_UPLOAD = rpc(media_pb2.UploadMediaResponse)
_CHUNK_BYTES = 64 << 10
"""Each must be sent within the timeout."""
_BUFFERED_BYTES_MAX, _SLOW_BYTES_PER_S = 4 << 20, 16_000
"""After the last write, this much may still be in transit, with no sign of its progress."""
_RESTARTS_MAX = 3
"""Number of interrupted transfers after which the timeout is no longer renewed."""

_Call = grpc.aio.StreamUnaryCall


async def upload(
    failover: Failover, first: media_pb2.UploadMediaRequest, content: Content, progress: Progress
) -> media_pb2.UploadMediaResponse:
    """Sends the description `first`, then the content. Raises KvraftError or OSError."""
    attempts = failover.attempts()
    restarts = 0
    while True:
        endpoint = await attempts.next()
        call = endpoint.client_stream(_UPLOAD)
        is_accepted = False
        try:
            with suppress(asyncio.InvalidStateError):  # the call has ended, and its status is read below
                is_accepted = await answer(_begin(call, first), attempts.time_s)
                if is_accepted:
                    await _send(call, content, progress, failover.timeout_s)
            transit_s = min(content.size_bytes, _BUFFERED_BYTES_MAX) / _SLOW_BYTES_PER_S if is_accepted else 0
            response = await answer(call, failover.timeout_s + transit_s)
        except grpc.aio.AioRpcError as status:
            if is_accepted and restarts < _RESTARTS_MAX:
                restarts += 1
                attempts.succeeded()
            attempts.failed(error_of_attempt(status, _UPLOAD, endpoint.address))
        else:
            progress(content.size_bytes, content.size_bytes)
            return response
        finally:
            call.cancel()


async def check_size(failover: Failover, user_id: str, size_bytes: int) -> None:
    """Raises InvalidArgument (MEDIA_TOO_LARGE) if the cluster would refuse a file of this size, or another
    KvraftError. A node checks the size before the SHA-256, without which it reserves nothing."""
    request = media_pb2.UploadMediaRequest(user_id=user_id, size_bytes=size_bytes)
    try:
        await upload(failover, request, Content(io.BytesIO(), 0, 0, b""), lambda *_: None)
    except InvalidArgument as error:
        if error.reason == "MEDIA_TOO_LARGE":
            raise


async def _begin(call: _Call[Message, media_pb2.UploadMediaResponse], first: Message) -> bool:
    """Returns whether the node wants the content. If not, the call has ended with an error or a duplicate."""
    await call.write(first)
    return ACCEPTED in tuple(await call.initial_metadata())


async def _send(
    call: _Call[Message, media_pb2.UploadMediaResponse], content: Content, progress: Progress, step_s: float
) -> None:
    sent_bytes = 0
    async for chunk in content.chunks(_CHUNK_BYTES):
        progress(sent_bytes, content.size_bytes)
        await answer(call.write(media_pb2.UploadMediaRequest(data=chunk)), step_s)
        sent_bytes += len(chunk)
    await answer(call.done_writing(), step_s)

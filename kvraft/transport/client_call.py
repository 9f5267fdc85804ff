"""A call on a channel, with the parts of `grpc.aio`'s four call classes that a node uses."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterable, Awaitable, Callable, Generator, Iterable
from math import inf
from time import monotonic
from typing import Any, NoReturn

import grpc
import grpc.aio

from kvraft.transport import compression, fields
from kvraft.transport.connection import Connection
from kvraft.transport.fields import Pair, StatusError
from kvraft.transport.messages import EOF, Codec, Messages
from kvraft.transport.nghttp2 import Fields, ProtocolError

Requests = Iterable[Any] | AsyncIterable[Any]

_TIMEOUT_DIGITS_MAX = 99_999_999
_RESET_CODES = {
    fields.REFUSED_STREAM: grpc.StatusCode.UNAVAILABLE,
    fields.CANCEL: grpc.StatusCode.CANCELLED,
    fields.ENHANCE_YOUR_CALM: grpc.StatusCode.RESOURCE_EXHAUSTED,
    fields.INADEQUATE_SECURITY: grpc.StatusCode.PERMISSION_DENIED,
}
_HTTP_CODES = {
    b"400": grpc.StatusCode.INTERNAL,
    b"401": grpc.StatusCode.UNAUTHENTICATED,
    b"403": grpc.StatusCode.PERMISSION_DENIED,
    b"404": grpc.StatusCode.UNIMPLEMENTED,
    **dict.fromkeys((b"429", b"502", b"503", b"504"), grpc.StatusCode.UNAVAILABLE),
}
"""For a response without a gRPC status, such as a proxy's."""


class ClientCall(Messages):
    """Await it for a single response, or iterate it for a stream. Failures raise `grpc.aio.AioRpcError`.

    Invariants: the call has a stream only if `_is_attached`, and `_sender` is None once it has ended.
    """

    __slots__ = ("_deadline_s", "_error", "_has_headers", "_is_attached", "_sender", "_timer")
    SIDE = "CLIENT"

    def __init__(
        self,
        connect: Callable[[], Awaitable[Connection]],
        headers: list[Pair],
        requests: Requests,
        *,
        timeout_s: float | None,
        decode: Codec,
        encode: Codec,
    ) -> None:
        super().__init__(decode, encode)
        loop = asyncio.get_running_loop()
        self._is_attached = False
        self._has_headers = asyncio.Event()
        """Also set when the call ends without them."""
        self._error: StatusError | None = None
        """Why this side ended the call."""
        self._deadline_s = inf if timeout_s is None else monotonic() + timeout_s
        self._timer = None if timeout_s is None else loop.call_later(timeout_s, self._expire)
        self._sender: asyncio.Task[None] | None = loop.create_task(self._send(connect, headers, requests))

    async def _send(
        self,
        connect: Callable[[], Awaitable[Connection]],
        headers: list[Pair],
        requests: Requests,
    ) -> None:
        """Connects and sends the requests. It runs in its own task, so that responses can be read
        meanwhile."""
        try:
            connection = await connect()
            # After connecting, so that the server receives only the remaining time.
            if self._deadline_s < inf:
                headers.append((b"grpc-timeout", _timeout(self._deadline_s - monotonic())))
            self._attach(connection, connection.session.request(Fields(headers)))
            self._is_attached = True
            connection.flush_soon()
            if isinstance(requests, AsyncIterable):
                async for request in requests:
                    self._queue(request)
                    await self._drain()
            else:
                for request in requests:
                    self._queue(request)
                    await self._drain()
            self._stream.finish()
            connection.flush_soon()
        except (OSError, ProtocolError) as error:
            self._end(StatusError(grpc.StatusCode.UNAVAILABLE, str(error)))
        except Exception as error:  # noqa: BLE001 - reported to the caller
            self._end(StatusError(grpc.StatusCode.CANCELLED, f"cannot send a request: {error!r}"))

    def on_change(self) -> None:
        stream = self._stream
        if not self._has_headers.is_set() and stream.headers is not None:
            found = dict(fields.pairs_of(stream.headers))
            self._encoding = found.get(b"grpc-encoding", compression.IDENTITY)
            self._has_headers.set()
            if (status := found.get(b":status", b"")) != b"200" and b"grpc-status" not in found:
                code = _HTTP_CODES.get(status, grpc.StatusCode.UNKNOWN)
                self._end(
                    StatusError(code, f"the response has HTTP status {status.decode(errors='replace')}")
                )
        if stream.is_ended or stream.is_closed:
            if monotonic() >= self._deadline_s:
                self._expire()  # the server's reset at the deadline can overtake the timer
            self._stop_sending()
        super().on_change()

    def _expire(self) -> None:
        if self._sender is not None:
            self._end(StatusError(grpc.StatusCode.DEADLINE_EXCEEDED, "Deadline Exceeded"))

    def _stop_sending(self) -> None:
        """Releases everything but the messages that were received."""
        sender, self._sender = self._sender, None
        if sender is None:
            return
        sender.cancel()
        self._has_headers.set()
        if self._timer is not None:
            self._timer.cancel()
        if self._is_attached and not self._stream.is_closed:
            self._stream.reset(fields.NO_ERROR if self._stream.is_ended else fields.CANCEL)
            self._connection.flush_soon()

    def _end(self, error: StatusError) -> None:
        """Ends the call from this side, and wakes its reader. Later reads report the first error."""
        # A copy, because the traceback of a raised error would form a reference cycle with this call.
        self._error = self._error or StatusError(error.code, error.details)
        self._stop_sending()
        if self._reader is not None and not self._reader.done():
            self._reader.set_exception(error)

    def _fail(self, error: StatusError) -> NoReturn:
        self._end(error)
        raise grpc.aio.AioRpcError(error.code, grpc.aio.Metadata(), grpc.aio.Metadata(), error.details)

    def cancel(self) -> None:
        """Ends the call, unless it has ended."""
        if self._sender is not None:
            self._end(StatusError(grpc.StatusCode.CANCELLED, "the call was cancelled"))

    def try_write(self, message: Any, at_once: bool = False) -> bool:
        return self._is_attached and super().try_write(message, at_once)

    async def initial_metadata(self) -> grpc.aio.Metadata:
        """Waits for the response headers. They are empty if the call has failed."""
        await self._has_headers.wait()
        stream = self._stream if self._is_attached else None
        if stream is None or (stream.is_ended and stream.trailers is None):
            return grpc.aio.Metadata()
        return _metadata(stream.headers)

    def trailers(self) -> grpc.aio.Metadata:
        """Returns the trailing metadata of a call that the server has ended."""
        return _metadata(self._status_block())

    async def read(self) -> Any:
        try:
            await self._has_headers.wait()
            if self._error is not None:
                self._fail(StatusError(self._error.code, self._error.details))
            message = await self._read()
        except asyncio.CancelledError:
            self.cancel()
            raise
        if message is EOF:
            code, details = self._status()
            if code is not grpc.StatusCode.OK:
                raise grpc.aio.AioRpcError(code, grpc.aio.Metadata(), self.trailers(), details)
        return message

    def __await__(self) -> Generator[Any, None, Any]:
        return self._only_response().__await__()

    async def _only_response(self) -> Any:
        """Returns a unary response. It reads to the end, because an error status may follow the message."""
        response = await self.read()
        if response is EOF or await self.read() is not EOF:
            self._fail(StatusError(grpc.StatusCode.UNIMPLEMENTED, "expected exactly one response"))
        return response

    def _status_block(self) -> bytes | None:
        """Returns the header block with the status: the trailers, or the headers of a Trailers-Only
        response."""
        if not self._is_attached or not self._stream.is_ended:
            return None
        return self._stream.headers if self._stream.trailers is None else self._stream.trailers

    def _status(self) -> tuple[grpc.StatusCode, str]:
        """Returns the status of an ended call. The server's takes precedence over a later reset or
        disconnect."""
        if self._error is not None:
            return self._error.code, self._error.details
        if self._stream.is_ended:
            status = fields.decode_status(fields.pairs_of(self._status_block() or b""))
            return status or (grpc.StatusCode.UNKNOWN, "the response has no gRPC status")
        error_code = self._stream.error_code
        if self._connection.close_reason:
            return grpc.StatusCode.UNAVAILABLE, self._connection.close_reason
        code = _RESET_CODES.get(error_code, grpc.StatusCode.INTERNAL)
        return code, f"the stream was reset with HTTP/2 error code {error_code}"


def _metadata(block: bytes | None) -> grpc.aio.Metadata:
    try:
        return grpc.aio.Metadata(*fields.decode_metadata(fields.pairs_of(block or b"")))
    except StatusError:
        return grpc.aio.Metadata()


def _timeout(seconds: float) -> bytes:
    """Encodes `grpc-timeout`, which has at most 8 digits. It rounds up, so that the server never expires
    first."""
    milliseconds = max(0, int(seconds * 1_000)) + 1
    if milliseconds <= _TIMEOUT_DIGITS_MAX:
        return b"%dm" % milliseconds
    return b"%dS" % min(_TIMEOUT_DIGITS_MAX, milliseconds // 1_000 + 1)

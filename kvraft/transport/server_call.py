"""A call that a task serves, and its context: the parts of `grpc.aio.ServicerContext` that handlers use."""

from __future__ import annotations

import asyncio
import contextvars
import inspect
import traceback
from collections.abc import Iterable, Mapping
from contextlib import aclosing
from math import inf
from time import monotonic
from typing import Any, NoReturn

import grpc
import grpc.aio
import structlog

from kvraft.transport import fields
from kvraft.transport.connection import Connection
from kvraft.transport.fields import Metadata, Pair, StatusError
from kvraft.transport.interfaces import OnEnded
from kvraft.transport.limits import SMALL_MESSAGE_BYTES
from kvraft.transport.messages import EOF, Messages
from kvraft.transport.nghttp2 import Fields, Stream
from kvraft.transport.request_head import RequestHead

REFUSAL_DELAY_S = 0.02
"""Lets a client finish its first write before its stream is refused. If the two cross, `grpc.aio` replaces
the status with an internal error, and the caller loses the reason and whether anything was applied."""

_log = structlog.get_logger(__name__)


class ServerCall(Messages):
    """Cancels its handler when the client cancels, the deadline passes or the connection ends."""

    __slots__ = (
        "_auth_context",
        "_code",
        "_details",
        "_has_headers",
        "_has_status",
        "_head",
        "_peer",
        "_task",
        "_trailers",
    )
    SIDE = "SERVER"

    def __init__(
        self, head: RequestHead, handler: Any, peer: str, auth_context: Mapping[str, Iterable[bytes]]
    ) -> None:
        super().__init__(handler.request_deserializer, handler.response_serializer)
        self._head = head
        self._peer = peer
        self._auth_context = auth_context
        self._encoding = head.encoding
        self._has_headers = self._has_status = False
        self._code, self._details = grpc.StatusCode.OK, ""
        self._trailers: tuple[Pair, ...] = ()
        self._task: asyncio.Task[None] | None = None

    def start(self, connection: Connection, stream: Stream, handler: Any) -> asyncio.Task[None]:
        """Runs the handler in a task, which lasts until a large response is sent."""
        self._attach(connection, stream)
        self._task = task = connection.loop.create_task(self._run(handler), context=contextvars.Context())
        task.add_done_callback(self._on_done)
        return task

    async def _run(self, handler: Any) -> None:
        """Runs the handler and sends its status. An unexpected exception becomes UNKNOWN."""
        try:
            await self._serve(handler)
        except grpc.aio.AbortError:
            pass
        except Exception as error:  # noqa: BLE001 - its text may contain user data, so it is not passed on
            if self._code is grpc.StatusCode.OK:
                self._code, self._details = grpc.StatusCode.UNKNOWN, "unexpected error in the handler"
                frames = [f"{f.filename}:{f.lineno}" for f in traceback.extract_tb(error.__traceback__)]
                name = type(error).__name__
                _log.error("handler failed", method=self._head.method, error=name, frames=frames)
        self._finish()
        await self._drain()

    async def _serve(self, handler: Any) -> None:
        """Calls a handler of any of the four kinds, and sends the responses that it yields or returns."""
        request = self if handler.request_streaming else await self.read()
        if request is EOF:
            await self.abort(grpc.StatusCode.UNIMPLEMENTED, "the call has no request message")
        behavior = (
            handler.stream_unary or handler.stream_stream or handler.unary_unary or handler.unary_stream
        )
        result = behavior(request, self)
        if inspect.isasyncgen(result):
            async with aclosing(result):
                async for response in result:
                    await self.write(response)
            return
        response = await result
        if not handler.response_streaming and self._code is grpc.StatusCode.OK:
            self._send(response)

    def _on_done(self, task: asyncio.Task[None]) -> None:
        """Cleans up after the task. It is a callback, because a task that is cancelled before its first step
        runs no `finally`."""
        self._task = None
        self._end_upload()
        if task.cancelled():
            self.terminate(grpc.StatusCode.CANCELLED, "the handler was cancelled")

    def report(self, on_ended: OnEnded, task: asyncio.Task[None]) -> None:
        """Passes on the status of a finished task. A deadline counts as a cancellation."""
        code = grpc.StatusCode.CANCELLED if task.cancelled() else self._code
        on_ended(code, dict(fields.decode_metadata(self._trailers)))

    def on_change(self) -> None:
        # Before the reader wakes, so that the handler sees a cancellation and not the end of its input.
        if self._stream.is_closed and not self._has_status:
            self._cancel_handler()
        super().on_change()

    def _cancel_handler(self) -> None:
        task, self._task = self._task, None
        if task is not None:
            task.cancel()

    def terminate(self, code: grpc.StatusCode, details: str) -> None:
        """Ends the call now and cancels its handler. A status cannot overtake unsent messages, so a stream
        that has some is reset."""
        if self._stream.unsent_bytes:
            self._connection.flush()
        if self._stream.unsent_bytes:
            self._stream.reset(fields.CANCEL)
            self._connection.flush_soon()
        else:
            self._code, self._details, self._trailers = code, details, ()
            self._finish()
        self._cancel_handler()

    def _fail(self, error: StatusError) -> NoReturn:
        self.terminate(error.code, error.details)
        raise asyncio.CancelledError

    def _send(self, response: Any) -> None:
        if self._stream.is_finished:
            raise asyncio.CancelledError
        self._send_headers(())
        self._queue(response)

    def _send_headers(self, metadata: Metadata) -> None:
        if self._has_headers:
            return
        # First, so that invalid metadata raises while a Trailers-Only response is still possible.
        extra = list(fields.encode_metadata(metadata))
        self._has_headers = True
        headers = Fields((*fields.RESPONSE_PAIRS, *extra)) if extra else fields.RESPONSE_HEADERS
        self._stream.send_headers(headers)

    def _finish(self) -> None:
        """Queues the status after the messages, once. Without earlier headers, the response is
        Trailers-Only."""
        if self._stream.is_finished:
            return
        if self._has_headers and self._code is grpc.StatusCode.OK and not self._trailers:
            trailers = fields.OK_TRAILERS
        else:
            headers = () if self._has_headers else fields.RESPONSE_PAIRS
            trailers = Fields((*headers, *fields.encode_status(self._code, self._details), *self._trailers))
        self._has_status = True
        self._stream.finish(trailers)
        self._connection.flush_soon()

    # --- the context --------------------------------------------------------------------------

    def peer(self) -> str:
        return self._peer

    def auth_context(self) -> Mapping[str, Iterable[bytes]]:
        return self._auth_context

    def invocation_metadata(self) -> Metadata:
        return self._head.invocation_metadata

    def time_remaining(self) -> float | None:
        return None if self._stream.deadline_s == inf else max(0.0, self._stream.deadline_s - monotonic())

    async def read(self) -> Any:
        message = EOF if self._stream.is_finished else await self._read()
        if self._stream.is_finished:
            raise asyncio.CancelledError  # a cancelled upload must not look complete
        return message

    async def write(self, response: Any) -> None:
        self._send(response)
        # The stream has the encoded copy, and a slow reader may keep this frame alive for long.
        del response
        await self._drain()

    def try_write(self, message: Any, at_once: bool = False) -> bool:
        return self._has_headers and super().try_write(message, at_once)

    def try_queue(self, response: Any) -> bool:
        """Like `write`, but returns False instead of waiting. The calls of a connection share one flush."""
        if self._stream.is_finished or self._stream.unsent_bytes > SMALL_MESSAGE_BYTES:
            return False
        self._send(response)
        return True

    async def send_initial_metadata(self, metadata: Metadata) -> None:
        self._send_headers(metadata)
        self._connection.flush_soon()

    async def abort(self, code: grpc.StatusCode, details: str = "", trailers: Metadata = ()) -> NoReturn:
        if not self._has_headers and not self._stream.is_ended:
            await asyncio.sleep(REFUSAL_DELAY_S)
        if trailers:
            self.set_trailing_metadata(trailers)
        self._code, self._details = code, details
        self._finish()
        raise grpc.aio.AbortError

    def set_code(self, code: grpc.StatusCode) -> None:
        self._code = code

    def set_details(self, details: str) -> None:
        self._details = details

    def set_trailing_metadata(self, metadata: Metadata) -> None:
        """Raises ValueError for invalid metadata, while the call can still fail with a status."""
        self._trailers = tuple(fields.encode_metadata(metadata))

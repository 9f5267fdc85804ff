"""The messages of one call, in both directions.

Backpressure is end to end. A stream's window opens only as its reader takes messages, and a large write
returns only when the peer's window and the socket have taken it.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any, NoReturn

import grpc
import grpc.aio
from google.protobuf.message import DecodeError

from kvraft.transport import compression
from kvraft.transport.connection import Connection
from kvraft.transport.fields import StatusError
from kvraft.transport.interfaces import DirectStream
from kvraft.transport.limits import SMALL_MESSAGE_BYTES
from kvraft.transport.nghttp2 import Stream

Codec = Callable[[Any], Any] | None
"""A serializer or deserializer; None passes bytes through."""

PREFIX_BYTES = 5
READS_PER_YIELD = 8
"""A reader that finds messages waiting lets other tasks run after this many."""
EOF: Any = grpc.aio.EOF


class Messages:
    """The base of server and client calls, and a `DirectStream`. One task at a time may read.

    Invariant: a call returns its upload admission and its window growth when its stream closes, at the
    latest. Both budgets are shared, so a leak would starve other calls.
    """

    __slots__ = (
        "_connection",
        "_consumer",
        "_decode",
        "_encode",
        "_encoding",
        "_is_pushing",
        "_is_uploading",
        "_reader",
        "_reads",
        "_stream",
        "_window_bytes",
        "_writers",
        "was_compressed",
    )
    SIDE = ""
    """The prefix of grpcio's size errors, by which released clients recognize them."""

    def __init__(self, decode: Codec, encode: Codec) -> None:
        self._decode = decode
        self._encode = encode
        self._encoding = compression.IDENTITY
        """The `grpc-encoding` of received messages."""
        self._reader: asyncio.Future[None] | None = None
        self._writers: list[asyncio.Future[None]] = []
        self._consumer: Callable[[Any], None] | None = None
        self._reads = self._window_bytes = 0  # the window is 0 until it is first resized
        self._is_pushing = self._is_uploading = False
        self.was_compressed = False
        """Whether the last message was received compressed."""

    def _attach(self, connection: Connection, stream: Stream) -> None:
        self._connection = connection
        self._stream = stream
        stream.owner = self

    def _fail(self, error: StatusError) -> NoReturn:
        """Ends the call because of an invalid message, and raises what its user expects."""
        raise NotImplementedError

    async def read(self) -> Any:
        """Returns the next message, or `grpc.aio.EOF`."""
        raise NotImplementedError

    def on_change(self) -> None:
        """Called by the connection when the stream has received something, drained or closed."""
        stream, reader = self._stream, self._reader
        if self._writers and not stream.unsent_bytes:
            for writer in self._writers:
                if not writer.done():
                    writer.set_result(None)
            self._writers.clear()
        elif self._writers:
            stream.reports_drain = True  # more may have been queued since it drained
        if reader is not None and not reader.done() and not self._is_pushing:
            try:
                if self._consumer is not None:
                    self._is_pushing = True  # a consumer that writes causes a nested call
                    self._push(self._consumer)
                if self._is_readable() and not reader.done():
                    reader.set_result(None)
            except Exception as error:  # noqa: BLE001 - raised in the reading task
                if not reader.done():
                    reader.set_exception(error)
                del reader  # the traceback holds this frame, which would form a cycle
            self._is_pushing = False
        if stream.is_closed:
            stream.owner = None
            self._end_upload()
            if self._window_bytes:
                self._connection.windows.release(self._window_bytes)
                self._window_bytes = 0

    # --- reading ------------------------------------------------------------------------------

    def __aiter__(self) -> Messages:
        return self

    async def __anext__(self) -> Any:
        message = await self.read()
        if message is EOF:
            raise StopAsyncIteration
        return message

    async def read_each(self, on_message: Callable[[Any], None]) -> None:
        """See `DirectStream`."""
        self._consumer = on_message
        try:
            async for message in self:
                on_message(message)
        finally:
            self._consumer = None

    async def _read(self) -> Any:
        """Returns the next message or EOF, and fails the call at an invalid one."""
        try:
            return await self._next()
        except StatusError as error:
            error.__traceback__ = None  # its frames hold the message
            self._fail(error)
        except DecodeError:
            self._fail(StatusError(grpc.StatusCode.INTERNAL, "cannot decode a message"))

    async def _next(self) -> Any:
        """Waits for the next message, and decodes it. Raises StatusError, DecodeError."""
        stream = self._stream
        self._reads += 1
        if self._reads % READS_PER_YIELD == 0:
            await asyncio.sleep(0)
        while not self._is_readable():
            self._reads = 0
            self._reader = self._connection.loop.create_future()
            try:
                await self._reader
            finally:
                self._reader = None
        flag = stream.next_flag
        message = await self._take_compressed() if flag == 1 else self._take()
        if message is None:
            if stream.received_bytes and stream.is_ended:
                raise StatusError(grpc.StatusCode.INTERNAL, "the stream ended in the middle of a message")
            return EOF
        if flag > 1:
            raise StatusError(grpc.StatusCode.INTERNAL, f"a message has the invalid compression flag {flag}")
        self.was_compressed = flag == 1
        return message if self._decode is None else self._decode(message)

    async def _take_compressed(self) -> bytes | None:
        """A connection inflates one message at a time. The others wait in their streams, where they count
        against the limits."""
        connection = self._connection
        async with connection.inflating:
            if (message := self._take()) is not None:
                message = await compression.decompress(
                    message, self._encoding, connection.limits.message_bytes_max
                )
                self._check_size("Received", len(message))
        return message

    def _push(self, consumer: Callable[[Any], None]) -> None:
        """Delivers complete messages, and leaves anything unusual to the reading task."""
        stream, decode = self._stream, self._decode
        size_max = self._connection.limits.message_bytes_max + PREFIX_BYTES
        while 0 < stream.next_size <= size_max and not stream.next_flag:
            if (message := self._take()) is None:
                return
            consumer(message if decode is None else decode(message))

    def _take(self) -> bytes | None:
        """Removes the next message if it is complete, which lets another upload begin."""
        message = self._stream.take_message()
        if self._is_uploading and message is not None:
            self._end_upload()
        return message

    def _is_readable(self) -> bool:
        """Returns whether a read would return now. If not, opens the window for the next message."""
        stream, connection = self._stream, self._connection
        size, received = stream.next_size, stream.received_bytes
        # Checks the announced size, so that the window never opens for an oversized message.
        if size:
            self._check_size("Received", size - PREFIX_BYTES)
        if 0 < size <= received or stream.is_ended or stream.is_closed:
            return True
        initial = connection.limits.window_bytes
        window = self._window_bytes or initial
        available = stream.window_bytes
        granted = received + available
        if size > initial:
            self._is_uploading = True
            if not connection.uploads.admit(self, size):
                return False
            granted -= size  # an admitted message does not count against the window
        # Window updates are batched, unless the next message cannot complete without one.
        if available >= 0 and (window - granted >= initial // 2 or received + available < size):
            window = self._window_bytes = connection.windows.resize(
                stream, window, connection.round_trip_s, granted_bytes=granted
            )
            stream.open_window(window - granted)
            connection.flush_soon()
        return False

    def _end_upload(self) -> None:
        if self._is_uploading:
            self._is_uploading = False
            self._connection.uploads.release(self)

    def _check_size(self, verb: str, size_bytes: int) -> None:
        limits = self._connection.limits
        size_max = (verb == "Sent" and limits.sent_bytes_max) or limits.message_bytes_max
        if size_bytes > size_max:
            details = f"{self.SIDE}: {verb} message larger than max ({size_bytes} vs. {size_max})"
            raise StatusError(grpc.StatusCode.RESOURCE_EXHAUSTED, details)

    # --- writing ------------------------------------------------------------------------------

    def try_write(self, message: Any, at_once: bool = False) -> bool:
        """See `DirectStream`."""
        stream = self._stream
        if stream.is_finished or stream.unsent_bytes > SMALL_MESSAGE_BYTES:
            return False
        data = message if self._encode is None else self._encode(message)
        if len(data) > self._connection.limits.message_bytes_max:
            return False  # `write` checks it
        stream.send_message(data)
        self._connection.flush(at_once)
        return True

    def _queue(self, message: Any) -> None:
        """Encodes a message, and schedules a flush. The caller applies backpressure with `_drain`."""
        data = message if self._encode is None else self._encode(message)
        try:
            self._check_size("Sent", len(data))
        except StatusError as error:
            self._fail(error)
        self._stream.send_message(data)
        self._connection.flush_soon()

    async def _drain(self) -> None:
        """Waits while the stream has much unsent output, so that a slow reader slows down the writer."""
        while self._stream.unsent_bytes > SMALL_MESSAGE_BYTES:
            self._stream.reports_drain = True
            self._writers.append(self._connection.loop.create_future())
            await self._writers[-1]


DirectStream.register(Messages)  # a compiled class cannot inherit from it

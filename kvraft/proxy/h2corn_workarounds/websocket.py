"""A WebSocket for an ASGI application, on the protocol implementation of the `websockets` library.

h2corn's own stops decoding after a fragment that is not the last, until more input arrives. Its ping timeout
also cuts a slow link on which the ping waits behind other data.

The library is pure Python, so the common case bypasses it: a message in one frame. It still handles
fragments, control frames and every violation.

Its supported interface cannot report a frame boundary, unmask in C or free a parser. This module uses
internals for that, so `pyproject.toml` bounds the version, and `test_websockets_library.py` checks them.
"""

from __future__ import annotations

import asyncio
import logging
import math
import struct
from collections.abc import Callable
from http import HTTPStatus
from typing import Protocol

import structlog
from starlette.types import ASGIApp, Message, Scope
from websockets import protocol
from websockets.frames import BINARY, CLOSE, CONT, PONG, TEXT, CloseCode, Frame
from websockets.utils import accept_key

from kvraft.api.limits import REQUEST_BYTES_MAX

try:
    from websockets.speedups import apply_mask
except ImportError:  # it was installed without its C extension
    from websockets.utils import apply_mask

PING_INTERVAL_S = 15.0
"""Proxies commonly close a connection that is idle for 30 or 60 seconds."""
SILENT_INTERVALS_MAX = 2
"""The intervals without input after a ping, before the connection is dropped."""
BYTES_PER_INTERVAL = 240_000
"""What a link of 128 kbit/s carries. A ping gets more time for the data ahead of it."""
EXTENSION = "kvraft.websocket"
"""The key in `scope["extensions"]` of the `WebSocket`, for `is_writable`, `write` and `take_binary`."""
_BUFFERED_BYTES_MAX = 8 << 20
"""At most this much is assumed to be ahead of a ping, in the buffers of the kernel and of proxies."""
_QUEUED_BYTES_MAX = 64 << 10
"""Reading stops when this much waits for the application."""
_MESSAGE_OVERHEAD_BYTES = 256
_SLICE_BYTES, _FRAMES_PER_TURN = 4 << 10, 128
"""A flood of tiny frames must not delay other connections."""
_OFFERS_MAX = 16
"""Of the messages in one slice, for the same reason."""
_WHOLE_TEXT, _WHOLE_BINARY = 0x81, 0x82
"""The first byte of a frame with FIN and no reserved bit."""
_MASKED, _LENGTH_16, _LENGTH_64 = 0x80, 126, 127
"""In the second byte."""
_HEAD, _HEAD_16, _HEAD_64 = (struct.Struct(each).pack for each in (">BB", ">BBH", ">BBQ"))

_log = structlog.get_logger(__name__)
_library_log = logging.Logger(__name__, logging.ERROR)  # its debug level would show tokens


class Link(Protocol):
    """The connection below a WebSocket."""

    is_congested: bool

    def write(self, data: bytes) -> None: ...

    def set_reading(self, is_wanted: bool) -> None: ...

    def close(self) -> None: ...

    def abort(self) -> None: ...


class _Protocol(protocol.Protocol):
    is_between_messages = True
    """Whether it holds no part of a frame or of a message."""

    def receive_data(self, data: bytes | bytearray) -> None:
        self.is_between_messages = False
        super().receive_data(data)

    def recv_frame(self, frame: Frame) -> None:
        if frame.opcode is CLOSE:  # allowed between fragments (RFC 6455, 5.4), where the library refuses it
            self.current_size = None
        super().recv_frame(frame)
        self.is_between_messages = self.current_size is None and not self.reader.buffer


class WebSocket:
    """Begins with a valid handshake request, which the application accepts or denies."""

    __slots__ = (
        "_disconnect",
        "_fragments",
        "_has_eof",
        "_input",
        "_intervals_left",
        "_is_text",
        "_key",
        "_link",
        "_loop",
        "_messages",
        "_protocol",
        "_queued_bytes",
        "_readable",
        "_sent_bytes",
        "_timer",
        "_turn",
        "_writers",
        "take_binary",
    )

    def __init__(self, link: Link, key: bytes) -> None:
        self._link = link
        self._loop = asyncio.get_running_loop()  # a system call before Python 3.12
        self._key: bytes | None = key
        """None after the handshake."""
        self._protocol = _Protocol(protocol.SERVER, max_size=REQUEST_BYTES_MAX, logger=_library_log)
        self._input = bytearray()
        """Not parsed yet. Nothing is read from the network while there is some."""
        self._turn: asyncio.Handle | None = None
        self._has_eof = self._is_text = False
        self._queued_bytes = 0
        self._fragments = bytearray()
        self._messages: list[Message] = [{"type": "websocket.connect"}]
        self._disconnect: Message | None = None
        self._readable: asyncio.Future[None] | None = None
        self._writers: list[asyncio.Future[None]] = []
        self._timer: asyncio.TimerHandle | None = None
        self._sent_bytes = 0
        """The bytes sent since the last ping."""
        self._intervals_left = 0
        """The intervals until the pong is overdue; 0 if none is expected."""
        self.take_binary: Callable[[bytes], bool] | None = None
        """Is offered binary messages while the application waits for one, and returns whether it has handled
        one. That costs far less than waking the application."""

    async def run(self, app: ASGIApp, scope: Scope) -> None:
        """Runs the application, and then closes the connection."""
        code = CloseCode.INTERNAL_ERROR
        scope["extensions"] = {**scope.get("extensions", {}), EXTENSION: self}
        try:
            await app(scope, self._receive, self._send)
            code = CloseCode.NORMAL_CLOSURE
        except Exception:  # noqa: BLE001 - nothing else reports it
            if self._disconnect is None:
                _log.exception("WebSocket failed")
        finally:
            self._close(code, "")

    # --- from the connection ---

    def feed(self, data: bytes) -> None:
        if self._intervals_left:  # the pong may be behind this data
            self._intervals_left = max(self._intervals_left, SILENT_INTERVALS_MAX)
        if len(data) <= _SLICE_BYTES and not self._input and self._can_parse():
            self._parse(data)
        else:
            self._input += data
            self._link.set_reading(False)
            self._schedule()

    def feed_eof(self) -> bool:
        """Returns whether the connection must stay open, for the input before its end."""
        self._has_eof = True
        if not self._input:
            self._end(CloseCode.NO_STATUS_RCVD)  # the process has exited, which is not a lost network
        return self._disconnect is None

    def on_congestion(self) -> None:
        if not self._link.is_congested:
            self._wake_writers()
            self._flush()

    def drop(self) -> None:
        self._end(CloseCode.ABNORMAL_CLOSURE)

    def go_away(self) -> None:
        self._close(CloseCode.GOING_AWAY, "")

    # --- input ---

    def _can_parse(self) -> bool:
        return self._queued_bytes < _QUEUED_BYTES_MAX and self._key is None and self._disconnect is None

    def _schedule(self) -> None:
        if self._input and self._turn is None and self._can_parse():
            self._turn = self._loop.call_soon(self._parse_input)

    def _parse_input(self) -> None:
        self._turn, frames = None, 0
        while self._input and self._can_parse() and frames < _FRAMES_PER_TURN:
            data = bytes(self._input[:_SLICE_BYTES])
            del self._input[:_SLICE_BYTES]
            frames += self._parse(data)
        if self._input:
            self._schedule()
        elif not self._has_eof:
            self._link.set_reading(True)
        elif not self.feed_eof():
            self._link.close()

    def _parse(self, data: bytes) -> int:
        """Returns the number of frames."""
        count = at = 0
        while len(data) - at > 1 and self._protocol.is_between_messages:
            first, length, start = data[at], data[at + 1] - _MASKED, at + 6
            if first not in (_WHOLE_BINARY, _WHOLE_TEXT) or not 0 <= length <= _LENGTH_16:
                break
            if length == _LENGTH_16:
                length, start = int.from_bytes(data[at + 2 : at + 4]), at + 8
            if start + length > len(data):
                break
            count, at = count + 1, start + length
            message = apply_mask(data[start:at], data[start - 4 : start])
            if first == _WHOLE_BINARY and count <= _OFFERS_MAX and self._offer(message):
                continue
            if not self._on_message(message, first == _WHOLE_TEXT):
                self._finish()
                return count
        return count + self._parse_any(data[at:]) if at < len(data) else count

    def _offer(self, message: bytes) -> bool:
        """Returns whether a message was taken. It cannot overtake another, which would wake the reader."""
        return self.take_binary is not None and self._readable is not None and self.take_binary(message)

    def _parse_any(self, data: bytes) -> int:
        self._protocol.receive_data(data)
        frames = self._protocol.events_received()
        for frame in frames:
            assert isinstance(frame, Frame)
            if frame.opcode in (TEXT, BINARY, CONT):
                if not self._on_data(frame):
                    break
            elif frame.opcode is PONG:
                self._intervals_left = 0
        if self._protocol.eof_sent:
            self._finish()
        elif self._link.is_congested:  # only the latest ping needs a pong (RFC 6455, 5.5.3)
            del self._protocol.writes[:-1]
        else:
            self._flush()
        return len(frames)

    def _on_data(self, frame: Frame) -> bool:
        """Returns False if the frame has failed the connection."""
        if frame.opcode is not CONT:
            self._is_text = frame.opcode is TEXT
        data = frame.data
        if self._fragments or not frame.fin:
            self._fragments += data
            if not frame.fin:
                return True
            data, self._fragments = self._fragments, bytearray()
        return self._on_message(bytes(data), self._is_text)

    def _on_message(self, data: bytes, is_text: bool) -> bool:
        """Returns False if the message has failed the connection."""
        if not is_text:
            self._messages.append({"type": "websocket.receive", "bytes": data})
        else:
            try:
                self._messages.append({"type": "websocket.receive", "text": str(data, "utf-8")})
            except UnicodeDecodeError:
                # The parser is ahead, and may have prepared replies to later frames.
                self._protocol = _Protocol(protocol.SERVER, logger=_library_log)
                self._protocol.fail(CloseCode.INVALID_DATA, "a text message is not valid UTF-8")
                return False
        self._queued_bytes += len(data) + _MESSAGE_OVERHEAD_BYTES
        self._wake_reader()
        return True

    async def _receive(self) -> Message:
        while not self._messages:
            if self._disconnect is not None:
                return self._disconnect
            self._readable = self._loop.create_future()
            await self._readable
        if len(self._messages) == 1:
            self._queued_bytes = 0
            if self._input:
                self._schedule()
        return self._messages.pop(0)

    def _wake_reader(self) -> None:
        readable, self._readable = self._readable, None
        if readable is not None and not readable.done():
            readable.set_result(None)

    # --- output ---

    @property
    def is_writable(self) -> bool:
        """Whether the connection is open and has room."""
        return self._disconnect is None and not self._link.is_congested

    def write(self, message: bytes | str) -> None:
        """Sends a message without waiting, so that its sender needs no task."""
        first, data = (
            (_WHOLE_TEXT, message.encode()) if isinstance(message, str) else (_WHOLE_BINARY, message)
        )
        self._sent_bytes += (length := len(data))
        if length < _LENGTH_16:
            self._link.write(_HEAD(first, length) + data)
        elif length < 1 << 16:
            self._link.write(_HEAD_16(first, _LENGTH_16, length) + data)
        else:
            self._link.write(_HEAD_64(first, _LENGTH_64, length) + data)

    async def _send(self, message: Message) -> None:
        """Returns when the connection has room for more. Raises OSError if it has ended."""
        if self._disconnect is not None:
            raise ConnectionResetError
        kind = message["type"]
        if kind == "websocket.send":
            self.write(message["text"] if (data := message.get("bytes")) is None else data)
            if self._link.is_congested:
                self._writers.append(self._loop.create_future())
                await self._writers[-1]
        elif kind == "websocket.accept":
            self._accept(message.get("subprotocol"))
        elif kind == "websocket.close":
            self._close(message.get("code", CloseCode.NORMAL_CLOSURE), message.get("reason") or "")
        elif kind == "websocket.http.response.start":
            self._respond(HTTPStatus(message["status"]), [*message["headers"], (b"connection", b"close")])
        else:
            self._link.write(message.get("body", b""))
            if not message.get("more_body"):
                self._link.close()

    def _accept(self, subprotocol: str | None) -> None:
        assert self._key is not None
        headers = [(b"Connection", b"Upgrade"), (b"Upgrade", b"websocket")]
        headers.append((b"Sec-WebSocket-Accept", accept_key(self._key.decode()).encode()))
        if subprotocol is not None:
            headers.append((b"Sec-WebSocket-Protocol", subprotocol.encode()))
        self._respond(HTTPStatus.SWITCHING_PROTOCOLS, headers)
        self._key = None
        self._timer = self._loop.call_later(PING_INTERVAL_S, self._on_interval)
        self._schedule()

    def _respond(self, status: HTTPStatus, headers: list[tuple[bytes, bytes]]) -> None:
        lines = b"".join(b"%b: %b\r\n" % header for header in headers)
        self._link.write(b"HTTP/1.1 %d %b\r\n%b\r\n" % (status, status.phrase.encode(), lines))

    def _flush(self) -> None:
        if data := b"".join(self._protocol.data_to_send()):
            self._link.write(data)

    def _wake_writers(self) -> None:
        while self._writers:
            if not (writer := self._writers.pop()).done():
                writer.set_result(None)

    def _on_interval(self) -> None:
        self._timer = self._loop.call_later(PING_INTERVAL_S, self._on_interval)
        if not self._intervals_left:
            ahead = math.ceil(min(self._sent_bytes, _BUFFERED_BYTES_MAX) / BYTES_PER_INTERVAL)
            self._intervals_left, self._sent_bytes = max(SILENT_INTERVALS_MAX, 1 + ahead), 0
            self._protocol.send_ping(b"")
            self._flush()
        elif not self._input:  # otherwise the pong may have arrived
            self._intervals_left -= 1
            if not self._intervals_left:
                self.drop()
                self._link.abort()

    # --- ending ---

    def _close(self, code: int, reason: str) -> None:
        if self._disconnect is None:
            if self._key is None:
                self._protocol.send_close(code, reason)
            else:
                self._respond(HTTPStatus.FORBIDDEN, [(b"content-length", b"0"), (b"connection", b"close")])
            self._finish()

    def _finish(self) -> None:
        self._flush()
        close = self._protocol.close_rcvd or self._protocol.close_sent
        self._end(CloseCode.ABNORMAL_CLOSURE if close is None else close.code)
        self._link.close()

    def _end(self, code: int) -> None:
        if self._disconnect is None:
            self._disconnect = {"type": "websocket.disconnect", "code": code}
            if self._timer is not None:
                self._timer.cancel()
            self.take_binary = None
            self._input.clear()
            self._fragments.clear()
            self._protocol.parser.close()  # a reference cycle, which would hold an incomplete frame
            self._wake_reader()
            self._wake_writers()

"""Fragmented messages of WebSockets over HTTP/2 (RFC 8441), which h2corn serves.

h2corn stops decoding after a fragment that is not the last, until more input arrives. So each fragment is
marked as a whole binary message on its way to h2corn, and the messages are joined behind it. That changes one
byte and no length, which leaves flow control intact.
"""

from __future__ import annotations

import struct
from contextlib import suppress

from starlette.types import ASGIApp, Message, Receive, Scope, Send
from websockets.frames import BINARY, CONT, TEXT, CloseCode

from kvraft.api.limits import REQUEST_BYTES_MAX
from kvraft.proxy.h2corn_workarounds.connect_headers import ConnectHeaders

PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
FRAME_BYTES_MAX = 64 << 10
STREAMS_PER_CONNECTION = 1_024
"""The same limit as a node's."""
_EARLY_FRAMES_MAX = 1_024
"""The limit before the application takes a stream. A correct client waits for the response first."""
_STREAM_FIELD = b"kvraft-stream"
"""A header that tells the application its stream ID, which ASGI lacks."""

_HEAD = struct.Struct("!IBI")
"""An HTTP/2 frame header: the length with the type, the flags, and the stream ID."""
_DATA, _HEADERS, _CONTINUATION = 0, 1, 9
_END_HEADERS, _PADDED, _PRIORITY = 0x04, 0x08, 0x20
_STREAM_ID = 0x7FFF_FFFF

_FIN, _MASKED, _LENGTH = 0x80, 0x80, 0x7F
_EXTENDED_LENGTH_BYTES = {126: 2, 127: 8}
_WHOLE = (_FIN | TEXT, _FIN | BINARY)
_FRAGMENTS = (TEXT, BINARY, CONT, _FIN | CONT)
"""First bytes of WebSocket frames. h2corn refuses a data frame with any other."""


class Http2Fragments:
    """The WebSockets of one connection."""

    __slots__ = ("_block", "_headers", "_input", "_is_http2", "_open", "_preface", "_waiting")

    def __init__(self) -> None:
        self._preface = PREFACE
        """The part of the connection preface that has not arrived yet."""
        self._is_http2 = True
        self._input = bytearray()
        """An incomplete frame."""
        self._block = bytearray()
        self._headers = ConnectHeaders()
        self._waiting: dict[int, _Stream] = {}
        """Streams that await the application, oldest first. Those that h2corn refuses never reach it."""
        self._open: dict[int, _Stream] = {}

    def note_response(self, data: bytes) -> None:
        """Takes h2corn's next bytes. After `Upgrade: h2c`, the caller's preface follows the status 101."""
        if self._preface and data.startswith(b"HTTP/1.1 101 "):
            self._preface, self._is_http2 = PREFACE, True

    def rewrite(self, data: bytes) -> bytes:
        """Takes the caller's next bytes, and returns those for h2corn."""
        preface = data[: len(self._preface)]
        if not (self._is_http2 and self._preface.startswith(preface)):
            self._is_http2 = False
            return data
        self._preface = self._preface[len(preface) :]
        frames = self._input
        frames += data[len(preface) :]
        output: list[bytes | bytearray] = [preface]
        copied = start = 0
        while start + _HEAD.size <= len(frames):
            first, flags, stream_id = _HEAD.unpack_from(frames, start)
            kind, end = first & 0xFF, start + _HEAD.size + (first >> 8)
            if first >> 8 > FRAME_BYTES_MAX:  # h2corn ends the connection
                self._is_http2, start = False, len(frames)
            if end > len(frames) or not self._is_http2:
                break
            if kind == _DATA:
                if self._open or self._waiting:
                    self._on_data(stream_id & _STREAM_ID, *_content(frames, start, end, flags & _PADDED))
            elif kind in (_HEADERS, _CONTINUATION) and self._ends_handshake(kind, flags, start, end):
                frames[start + 4] &= ~_END_HEADERS
                output += frames[copied:end], self._begin(stream_id & _STREAM_ID)
                copied = end
            start = end
        output.append(frames[copied:start])
        del frames[:start]
        return b"".join(output)

    def _ends_handshake(self, kind: int, flags: int, start: int, end: int) -> bool:
        start, end = _content(self._input, start, end, flags if kind == _HEADERS else 0)
        self._block += self._input[start:end]
        if not flags & _END_HEADERS:
            return False
        block, self._block = self._block, bytearray()
        return self._headers.has_protocol(block)

    def _begin(self, stream_id: int) -> bytes:
        """Returns a last frame for the header block. Its field does not enter the dynamic table."""
        if len(self._waiting) >= STREAMS_PER_CONNECTION:
            del self._waiting[next(iter(self._waiting))]
        self._waiting[stream_id] = _Stream()
        field = b"\0%c%b\x0a%010d" % (len(_STREAM_FIELD), _STREAM_FIELD, stream_id)
        return _HEAD.pack(len(field) << 8 | _CONTINUATION, _END_HEADERS, stream_id) + field

    def _on_data(self, stream_id: int, start: int, end: int) -> None:
        if (stream := self._open.get(stream_id) or self._waiting.get(stream_id)) is not None:
            stream.rewrite(self._input, start, end)
            if len(stream.firsts) > _EARLY_FRAMES_MAX:
                self._waiting.pop(stream_id, None)

    async def serve(self, app: ASGIApp, scope: Scope, receive: Receive, send: Send) -> None:
        """Runs the application for a WebSocket."""
        if self._preface:  # after `Upgrade: h2c`, the caller did not wait for the status 101
            await app(scope, receive, send)
            return
        stream_id = int(dict(scope["headers"])[_STREAM_FIELD])  # ours follows any of the caller
        if (stream := self._waiting.pop(stream_id, None)) is None:
            await send({"type": "websocket.close"})
            return
        self._open[stream_id] = stream
        try:
            await app(scope, _Messages(stream.firsts, receive, send).receive, send)
        finally:
            del self._open[stream_id]


def _content(frames: bytearray, start: int, end: int, flags: int) -> tuple[int, int]:
    """Returns the bounds of a frame's data or header block."""
    start += _HEAD.size
    if flags & _PADDED and start < end:
        start, end = start + 1, max(start, end - frames[start])
    return start + (5 if flags & _PRIORITY else 0), end


class _Stream:
    """The input of a WebSocket before h2corn."""

    __slots__ = ("_head", "_skipped", "firsts")

    def __init__(self) -> None:
        self.firsts = bytearray()
        """The original first byte of each data frame that the application has not received."""
        self._head = bytearray()
        """What has arrived of a frame, up to the end of its length."""
        self._skipped = 0
        """The number of bytes that precede the next frame."""

    def rewrite(self, data: bytearray, start: int, end: int) -> None:
        head, at = self._head, start + self._skipped
        while at < end:
            head.append(byte := data[at])
            if len(head) == 1:
                if byte in _WHOLE:
                    self.firsts.append(byte)
                elif byte in _FRAGMENTS:
                    self.firsts.append(byte)
                    data[at] = _FIN | BINARY
            elif len(head) == 2 + _EXTENDED_LENGTH_BYTES.get(length := head[1] & _LENGTH, 0):
                at += (4 if head[1] & _MASKED else 0) + (int.from_bytes(head[2:]) if head[2:] else length)
                head.clear()
            at += 1
        self._skipped = at - max(start, end)


class _Messages:
    """The input of a WebSocket behind h2corn."""

    __slots__ = ("_disconnect", "_firsts", "_fragments", "_opcode", "_receive", "_send")

    def __init__(self, firsts: bytearray, receive: Receive, send: Send) -> None:
        self._firsts, self._receive, self._send = firsts, receive, send
        self._opcode = 0
        """The opcode of the incomplete message, or 0."""
        self._fragments = bytearray()
        self._disconnect: Message | None = None

    async def receive(self) -> Message:
        while self._disconnect is None:
            event = await self._receive()
            if event["type"] != "websocket.receive":
                return event
            first = self._firsts[0]
            del self._firsts[0]
            if (first & ~_FIN == CONT) != bool(self._opcode):
                return await self._fail(CloseCode.PROTOCOL_ERROR, "a fragment is out of sequence")
            if first in _WHOLE:
                return event
            self._opcode = self._opcode or first
            self._fragments += event["bytes"]
            if len(self._fragments) > REQUEST_BYTES_MAX:
                return await self._fail(CloseCode.MESSAGE_TOO_BIG, "a message is too large")
            if first & _FIN:
                return await self._joined()
        return self._disconnect

    async def _joined(self) -> Message:
        opcode, data = self._opcode, self._fragments
        self._opcode, self._fragments = 0, bytearray()
        if opcode == BINARY:
            return {"type": "websocket.receive", "bytes": bytes(data)}
        try:
            return {"type": "websocket.receive", "text": data.decode()}
        except UnicodeDecodeError:
            return await self._fail(CloseCode.INVALID_DATA, "a text message is not valid UTF-8")

    async def _fail(self, code: CloseCode, reason: str) -> Message:
        self._disconnect = {"type": "websocket.disconnect", "code": code.value}
        with suppress(OSError):
            await self._send({"type": "websocket.close", "code": code.value, "reason": reason})
        return self._disconnect

"""gRPC over ASGI: a message is five bytes and what they announce, and a status comes behind the last."""

from __future__ import annotations

import base64
import struct
import zlib
from collections.abc import Iterable, Iterator, Mapping
from urllib.parse import quote

import grpc
from starlette.types import Send

from kvraft.errors import RequestError
from kvraft.reasons import Reason
from kvraft.wire.status import to_status

MEDIA_TYPE = b"application/grpc"
_PREFIX = struct.Struct(">?I")
"""Whether it is compressed, and the length of the message behind it."""
PREFIX_BYTES = _PREFIX.size
_TIMEOUT_LENGTH_MAX = 9
_TIMEOUT_S_MAX = 365 * 24 * 3_600.0
"""A caller may name ten thousand years, which gRPC would take for a time that has passed."""
_UNITS_S = {b"H": 3_600.0, b"M": 60.0, b"S": 1.0, b"m": 1e-3, b"u": 1e-6, b"n": 1e-9}
_ENCODINGS = (b"gzip", b"deflate")
_ANY_ZLIB = zlib.MAX_WBITS | 32
"""Of either of them: zlib looks at the first bytes."""
HEADERS = [(b"content-type", MEDIA_TYPE), (b"grpc-accept-encoding", b"identity,deflate,gzip")]
START = {"type": "http.response.start", "status": 200, "headers": HEADERS, "trailers": True}
"""Of an answer that ends with a status."""

Headers = list[tuple[bytes, bytes]]


def is_grpc(headers: Mapping[bytes, bytes]) -> bool:
    """Returns whether a request speaks gRPC."""
    return headers.get(b"content-type", b"").startswith(MEDIA_TYPE)


def timeout_s(headers: Mapping[bytes, bytes]) -> float | None:
    """Returns how long the caller waits; None: as long as it takes."""
    text = headers.get(b"grpc-timeout", b"")
    unit_s = _UNITS_S.get(text[-1:])
    if unit_s is None or len(text) > _TIMEOUT_LENGTH_MAX or not text[:-1].isdigit():
        return None
    return min(max(0.001, int(text[:-1]) * unit_s), _TIMEOUT_S_MAX)


def framed(message: bytes) -> bytes:
    """Returns a message as it travels."""
    return _PREFIX.pack(False, len(message)) + message


class Frames:
    """The messages in what comes piece by piece."""

    def __init__(self, headers: Mapping[bytes, bytes], size_bytes_max: int) -> None:
        """`size_bytes_max`: of a message, as it was before it was compressed."""
        self._size_bytes_max = size_bytes_max
        self._encoding = headers.get(b"grpc-encoding", b"identity")
        self._pieces = bytearray()

    @property
    def is_amid(self) -> bool:
        """Whether a message has begun that is not whole."""
        return bool(self._pieces)

    def feed(self, piece: bytes) -> Iterator[bytes]:
        """Yields the messages that are whole now. Raises RequestError."""
        pieces = self._pieces
        pieces += piece
        while len(pieces) >= PREFIX_BYTES:
            is_compressed, size_bytes = _PREFIX.unpack_from(pieces)
            if size_bytes > self._size_bytes_max:
                raise too_large(self._size_bytes_max)
            end = PREFIX_BYTES + size_bytes
            if len(pieces) < end:
                return
            message = bytes(memoryview(pieces)[PREFIX_BYTES:end])
            del pieces[:end]
            yield self._inflated(message) if is_compressed else message

    def _inflated(self, data: bytes) -> bytes:
        if self._encoding not in _ENCODINGS:
            what = (
                f"grpc-encoding is {self._encoding.decode('latin-1')}; gzip, deflate and identity are served"
            )
            raise RequestError.of(Reason.UNIMPLEMENTED, what)
        inflating = zlib.decompressobj(_ANY_ZLIB)
        try:
            message = inflating.decompress(data, self._size_bytes_max)
        except zlib.error:
            message = b""
        if inflating.unconsumed_tail:
            raise too_large(self._size_bytes_max)
        if not inflating.eof:
            raise RequestError(Reason.INVALID_ARGUMENT, "a message is not compressed as it says")
        return message


def only_message(body: bytes, headers: Mapping[bytes, bytes], size_bytes_max: int) -> bytes:
    """Returns the message of a body that has to have one. Raises RequestError."""
    if len(body) >= PREFIX_BYTES and _PREFIX.unpack_from(body) == (False, len(body) - PREFIX_BYTES):
        return body[PREFIX_BYTES:]
    frames = Frames(headers, size_bytes_max)
    messages = list(frames.feed(body))
    if len(messages) != 1 or frames.is_amid:
        raise RequestError(Reason.INVALID_ARGUMENT, "the call has not one whole message; nothing was applied")
    return messages[0]


def too_large(size_bytes_max: int) -> RequestError:
    """Returns the refusal of a message."""
    return RequestError.of(Reason.MESSAGE_TOO_LARGE, f"at most {size_bytes_max:,} bytes are taken")


async def refuse(send: Send, error: RequestError) -> None:
    """Answers a call with a failure and nothing else."""
    # With nothing behind them they are headers and trailers in one.
    await send({"type": "http.response.start", "status": 200, "headers": [*HEADERS, *trailers_of(error)]})
    await send({"type": "http.response.body", "body": b""})


def trailers_of(error: RequestError) -> Headers:
    """Returns a failure as it stands behind the last message."""
    status = to_status(error)
    return trailers(status.code, status.details, status.trailing_metadata or ())


def trailers(code: grpc.StatusCode, details: str, metadata: Iterable[tuple[str, str | bytes]]) -> Headers:
    """Returns a status as it stands behind the last message."""
    headers: Headers = [(b"grpc-status", b"%d" % code.value[0])]
    if details:
        headers.append((b"grpc-message", quote(details, safe=" !#$&'()*+,/:;=?@[]~").encode()))
    for name, value in metadata:
        told = base64.b64encode(value).rstrip(b"=") if isinstance(value, bytes) else value.encode()
        headers.append((name.encode(), told))
    return headers

"""gRPC metadata and status as HTTP/2 header fields."""

from __future__ import annotations

import base64
from collections.abc import Iterable, Iterator
from urllib.parse import quote, unquote_to_bytes

import grpc

from kvraft.api.copyable import Copyable
from kvraft.transport.nghttp2 import Fields

Metadata = Iterable[tuple[str, str | bytes]]
Pair = tuple[bytes, bytes]

NO_ERROR, PROTOCOL_ERROR, REFUSED_STREAM, CANCEL, ENHANCE_YOUR_CALM, INADEQUATE_SECURITY = 0, 1, 7, 8, 11, 12
"""HTTP/2 error codes."""

CONTENT_TYPE = (b"content-type", b"application/grpc")
ACCEPT_ENCODING = (b"grpc-accept-encoding", b"identity, deflate, gzip")
RESPONSE_PAIRS = ((b":status", b"200"), CONTENT_TYPE, ACCEPT_ENCODING)
RESPONSE_HEADERS = Fields(RESPONSE_PAIRS)
OK_TRAILERS = Fields(((b"grpc-status", b"0"),))

_RESERVED = frozenset(
    (
        b"content-type",
        b"te",
        b"grpc-accept-encoding",
        b"grpc-encoding",
        b"grpc-message",
        b"grpc-status",
        b"grpc-timeout",
    )
)
_PRINTABLE = "".join(chr(code) for code in range(0x21, 0x7F) if chr(code) != "%")
_CODES = {b"%d" % code.value[0]: code for code in grpc.StatusCode}


class StatusError(Copyable):
    """The transport ends a call with this status."""

    def __init__(self, code: grpc.StatusCode, details: str) -> None:
        super().__init__(details)
        self.code = code
        self.details = details


def pairs_of(block: bytes) -> list[Pair]:
    """Splits a header block of the binding."""
    parts = block.split(b"\0")
    return list(zip(parts[0::2], parts[1::2], strict=False))


def decode_metadata(pairs: Iterable[Pair]) -> Iterator[tuple[str, str | bytes]]:
    """Yields the application's fields. Raises StatusError."""
    for name, value in pairs:
        if name.startswith(b":") or name in _RESERVED:
            continue
        key = name.decode(errors="replace")
        if not name.endswith(b"-bin"):
            yield key, value.decode(errors="replace")
            continue
        for part in value.split(b","):
            digits = part.strip().rstrip(b"=")
            try:
                yield key, base64.b64decode(digits + b"=" * (-len(digits) % 4), validate=True)
            except ValueError:
                raise StatusError(grpc.StatusCode.INTERNAL, "binary metadata is not valid base64") from None


def encode_metadata(metadata: Metadata) -> Iterator[Pair]:
    """Yields header fields. Raises ValueError for text that a field cannot carry."""
    for key, value in metadata:
        data = value.encode() if isinstance(value, str) else value
        if key.endswith("-bin"):
            data = base64.b64encode(data).rstrip(b"=")
        elif not (data.isascii() and data.decode().isprintable()):
            raise ValueError(f"the value of the metadata {key!r} is not printable ASCII")
        yield key.encode(), data


def encode_status(code: grpc.StatusCode, details: str, metadata: Metadata = ()) -> Iterator[Pair]:
    """Yields the trailers of a status."""
    yield b"grpc-status", b"%d" % code.value[0]
    if details:
        # HTTP/2 forbids whitespace at either end of a value.
        safe = _PRINTABLE if details != details.strip() else f"{_PRINTABLE} "
        yield b"grpc-message", quote(details, safe=safe, errors="replace").encode()
    yield from encode_metadata(metadata)


def status_only(code: grpc.StatusCode, details: str, metadata: Metadata = ()) -> Fields:
    """Returns a response without messages, which gRPC calls Trailers-Only."""
    return Fields((*RESPONSE_PAIRS, *encode_status(code, details, metadata)))


def decode_status(pairs: Iterable[Pair]) -> tuple[grpc.StatusCode, str] | None:
    """Returns the status in trailers, if they have one."""
    found = dict(pairs)
    if b"grpc-status" not in found:
        return None
    details = unquote_to_bytes(found.get(b"grpc-message", b"")).decode(errors="replace")
    return _CODES.get(found[b"grpc-status"], grpc.StatusCode.UNKNOWN), details

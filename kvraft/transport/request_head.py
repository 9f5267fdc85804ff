"""Request headers. Most calls repeat those of an earlier call, so they are parsed once."""

from __future__ import annotations

import re

import grpc

from kvraft.transport import compression, fields
from kvraft.transport.fields import StatusError
from kvraft.transport.interfaces import UnaryHandler
from kvraft.transport.limits import HEADERS_MAX
from kvraft.transport.nghttp2 import Fields

CACHE_BYTES_MAX = 2 << 20
_ENTRY_OVERHEAD_BYTES, _FIELD_OVERHEAD_BYTES = 512, 200
_GRPC_CONTENT_TYPE = re.compile(rb"application/grpc([+;].*)?", re.IGNORECASE)


class RequestHead(grpc.HandlerCallDetails):
    """The headers of a request, except its timeout."""

    def __init__(self, block: bytes, unary_handlers: dict[str, UnaryHandler]) -> None:
        pairs = fields.pairs_of(block)
        found = dict(pairs)
        self.method = found.get(b":path", b"").decode(errors="replace")
        self.invocation_metadata: tuple[tuple[str, str | bytes], ...] = ()
        self.encoding = found.get(b"grpc-encoding", compression.IDENTITY)
        self.refusal = _refusal(found, self.encoding)
        """The whole response, if the request is not valid gRPC."""
        try:
            self.invocation_metadata = tuple(fields.decode_metadata(pairs))
        except StatusError as error:
            self.refusal = fields.status_only(error.code, error.details)
        # The ordinary handler refuses a call with too many headers.
        is_batchable = not self.refusal and len(self.invocation_metadata) <= HEADERS_MAX
        self.unary_handler = unary_handlers.get(self.method) if is_batchable else None


def _refusal(found: dict[bytes, bytes], encoding: bytes) -> Fields | None:
    """Returns the error response for headers that are not valid gRPC, or None."""
    if found.get(b":method") != b"POST":
        return _http_error(b"405", "this port serves gRPC, which requires the method POST")
    if not _GRPC_CONTENT_TYPE.fullmatch(found.get(b"content-type", b"")):
        return _http_error(b"415", "this port serves gRPC, which requires content-type application/grpc")
    # The binding removes a valid timeout, which differs in each call and would defeat the cache.
    if b"grpc-timeout" in found:
        return fields.status_only(grpc.StatusCode.INTERNAL, "the grpc-timeout header is malformed")
    if encoding != compression.IDENTITY and encoding not in compression.WINDOW_BITS:
        return fields.status_only(grpc.StatusCode.UNIMPLEMENTED, "grpc-encoding must be gzip or deflate")
    return None


def _http_error(status: bytes, details: str) -> Fields:
    """Returns an HTTP error, because a client that does not speak gRPC would take status 200 for success."""
    return Fields(
        ((b":status", status), fields.CONTENT_TYPE, *fields.encode_status(grpc.StatusCode.INTERNAL, details))
    )


class RequestHeads(dict[bytes, RequestHead]):
    """A bounded cache by header block, which parses a block that is missing."""

    def __init__(self, unary_handlers: dict[str, UnaryHandler]) -> None:
        super().__init__()
        self._unary_handlers = unary_handlers
        self._size_bytes = 0

    def __missing__(self, block: bytes) -> RequestHead:
        head = RequestHead(block, self._unary_handlers)
        cost = 2 * len(block) + _ENTRY_OVERHEAD_BYTES + _FIELD_OVERHEAD_BYTES * len(head.invocation_metadata)
        self._size_bytes += cost
        if self._size_bytes > CACHE_BYTES_MAX:
            self.clear()
            self._size_bytes = cost
        self[block] = head
        return head

"""The limits of one etcd proxy process."""

from __future__ import annotations

from collections.abc import Callable

import grpc
from google.protobuf.message import Message

from kvraft.api import request_limits
from kvraft.api.errors import RequestError
from kvraft.api.limits import REQUEST_BYTES_MAX, REQUEST_VALUES_MAX
from kvraft.etcd.errors import ErrorKind, EtcdError
from kvraft.etcd.v3 import rpc_pb2

WATCHES_MAX = 50_000
"""As many as a node accepts from one connection."""
STREAMS_MAX = 25_000
"""Open streams of all kinds: about two for each connection that the proxy accepts by default."""
RESPONSE_BYTES_MAX = 128 << 20
"""The data that the proxy collects for one response."""


class Budget:
    """The size of one response so far."""

    __slots__ = ("size_bytes",)

    def __init__(self) -> None:
        self.size_bytes = 0

    def add(self, size_bytes: int) -> None:
        """Raises EtcdError if the response becomes too large."""
        self.size_bytes += size_bytes
        if self.size_bytes > RESPONSE_BYTES_MAX:
            raise exceeded(f"a response has at most {RESPONSE_BYTES_MAX >> 20} MiB; request fewer keys")


def request_parser(kind: type[Message]) -> Callable[[bytes], Message]:
    """Like `request_limits.parser`, but the function raises EtcdError."""
    parse = request_limits.parser(kind)

    def parse_request(data: bytes) -> Message:
        try:
            return parse(data)
        except RequestError as error:
            if kind is rpc_pb2.TxnRequest and error.field and len(data) <= REQUEST_BYTES_MAX:
                raise EtcdError.of(ErrorKind.TOO_MANY_OPERATIONS) from None
            if error.field or len(data) > REQUEST_VALUES_MAX:
                raise EtcdError.of(ErrorKind.TOO_LARGE) from None
            raise EtcdError(grpc.StatusCode.INVALID_ARGUMENT, str(error)) from None

    return parse_request


def exceeded(limit: str) -> EtcdError:
    """Returns the error for a limit that etcd does not have."""
    return EtcdError(grpc.StatusCode.RESOURCE_EXHAUSTED, f"kvraft: {limit}")

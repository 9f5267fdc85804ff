"""Complete unary calls from one read of a socket. Implements `kvraft.transport.interfaces.UnaryCalls`."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import lru_cache
from typing import Protocol

import grpc

from kvraft.transport import fields
from kvraft.transport.fields import OK_TRAILERS, RESPONSE_HEADERS
from kvraft.transport.nghttp2 import Fields, Stream
from kvraft.transport.request_head import RequestHead


class Origin(Protocol):
    """The connection of the calls."""

    peer: str

    def auth_context(self) -> Mapping[str, Iterable[bytes]]: ...

    def start_task(self, stream: Stream, head: RequestHead) -> None: ...

    def flush_responses(self) -> None: ...


class UnaryGroup:
    """Calls with the same connection and headers."""

    __slots__ = ("_head", "_origin", "requests")

    def __init__(self, origin: Origin, head: RequestHead, requests: list[tuple[Stream, bytes]]) -> None:
        self._origin = origin
        self._head = head
        self.requests = requests

    def peer(self) -> str:
        return self._origin.peer

    def auth_context(self) -> Mapping[str, Iterable[bytes]]:
        return self._origin.auth_context()

    def invocation_metadata(self) -> Sequence[tuple[str, str | bytes]]:
        return self._head.invocation_metadata

    def respond(self, stream: Stream, response: bytes) -> bool:
        return stream.respond(RESPONSE_HEADERS, response, OK_TRAILERS)

    def fail(self, stream: Stream, status: grpc.Status) -> bool:
        if stream.is_finished:
            return False
        stream.finish(_encoded(status))
        return True

    def fail_all(self, requests: list[tuple[Stream, bytes]], status: grpc.Status) -> None:
        encoded = _encoded(status)
        for stream, _ in requests:
            stream.finish(encoded)
        self.flush()

    def when_sent(self, stream: Stream, callback: Callable[[], None]) -> None:
        if stream.unsent_bytes:
            stream.owner, stream.reports_drain = _UntilSent(stream, callback), True
        else:
            callback()

    def serve_in_task(self, stream: Stream) -> None:
        if not stream.is_finished:
            self._origin.start_task(stream, self._head)

    def flush(self) -> None:
        self._origin.flush_responses()


@lru_cache(maxsize=32)  # under overload, the refusals differ only in their retry delay
def _encoded(status: grpc.Status) -> Fields:
    return fields.status_only(status.code, status.details, status.trailing_metadata)


class _UntilSent:
    """Owns a stream without a task, and calls back once its response has been sent or discarded."""

    __slots__ = ("_callback", "_stream")

    def __init__(self, stream: Stream, callback: Callable[[], None]) -> None:
        self._stream = stream
        self._callback = callback

    def on_change(self) -> None:
        if not self._stream.unsent_bytes:
            self._stream.owner = None
            self._callback()

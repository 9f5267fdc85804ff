"""What this transport offers beyond `grpc.aio`. Importable without the binding."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import TYPE_CHECKING, Any, Protocol, TypeAlias

from kvraft.tls.files import Pem

if TYPE_CHECKING:
    import grpc

    from kvraft.transport.nghttp2 import Stream


class DirectStream(ABC):
    """A call whose messages can bypass tasks and queues."""

    __slots__ = ()

    @abstractmethod
    def try_write(self, message: Any, at_once: bool = False) -> bool:
        """Writes a message to the socket. Returns False, and sends nothing, under backpressure. With
        `at_once`, it is not merged with the later writes of this iteration of the event loop."""

    @abstractmethod
    async def read_each(self, on_message: Callable[[Any], None]) -> None:
        """Calls `on_message` for each message as the socket is read, until the stream ends. Raises what
        reading or `on_message` raises."""


class UnaryCalls(Protocol):
    """Complete unary calls with the same connection, method and metadata.

    Each must be ended with `respond` or `fail`, followed by `flush`, or be given to `serve_in_task`."""

    @property
    def requests(self) -> list[tuple[Stream, bytes]]:
        """The stream and the serialized request of each call. `Stream.is_finished` means that the call was
        cancelled or has expired."""
        ...

    def peer(self) -> str: ...

    def auth_context(self) -> Mapping[str, Iterable[bytes]]: ...

    def invocation_metadata(self) -> Sequence[tuple[str, str | bytes]]: ...

    def respond(self, stream: Stream, response: bytes) -> bool:
        """Returns False if the caller no longer waits."""
        ...

    def fail(self, stream: Stream, status: grpc.Status) -> bool:
        """Returns False if the caller no longer waits."""
        ...

    def fail_all(self, requests: list[tuple[Stream, bytes]], status: grpc.Status) -> None:
        """Fails some of `requests` alike, and flushes."""
        ...

    def when_sent(self, stream: Stream, callback: Callable[[], None]) -> None:
        """Calls back once the transport has released the response."""
        ...

    def serve_in_task(self, stream: Stream) -> None:
        """Passes a call to the method's ordinary handler."""
        ...

    def flush(self) -> None: ...


UnaryHandler = Callable[[UnaryCalls], None]
OnEnded = Callable[["grpc.StatusCode", Mapping[str, str | bytes]], None]
Admission: TypeAlias = "grpc.Status | OnEnded | None"
AdmitUnbatched = Callable[[str, str, "Stream"], Admission]
PemSource = Callable[[], Pem]
"""Returns the current TLS files. Called for each new connection."""


class BatchingServer(ABC):
    """A server that can pass unary calls on without a task for each."""

    on_expired_certificate: Callable[[str], None] | None = None
    """Receives the address of each client whose handshake fails for that reason. grpcio cannot report it."""
    admit_unbatched: AdmitUnbatched | None = None
    """Receives the path, the peer and the stream of each call that its unary handler does not get. It returns
    a refusal, or a callback for the call's code and trailing metadata."""

    @abstractmethod
    def add_port(self, address: str, tls: PemSource | None) -> int:
        """Binds an address and returns its port; 0 for a Unix socket. Raises OSError."""

    @abstractmethod
    def add_unary_handlers(self, handlers: Mapping[str, UnaryHandler]) -> None:
        """Registers handlers by path. The method's ordinary handler still serves requests that are large,
        compressed or slow to arrive."""

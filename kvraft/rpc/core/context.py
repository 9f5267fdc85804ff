"""The interface that handlers need from the server of a call. Both transports implement it."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any, NoReturn, Protocol


class CallerContext(Protocol):
    """The origin of a call."""

    def peer(self) -> str:
        """Returns the remote address of the connection."""
        ...

    def auth_context(self) -> Mapping[str, Iterable[bytes]]:
        """Returns the TLS properties of the connection."""
        ...

    def invocation_metadata(self) -> Iterable[tuple[str, str | bytes]] | None:
        """Returns the request headers."""
        ...


class UnaryContext(CallerContext, Protocol):
    """A call with one request and one response, sent directly or inside a BatchCall."""

    async def read(self) -> object:
        """Returns the next request, or an end-of-stream marker."""
        ...

    def time_remaining(self) -> float | None:
        """Returns the seconds until the call's deadline, if it has one."""
        ...

    async def abort(self, code: Any, details: str, trailers: Any, /) -> NoReturn:
        """Ends the call with an error status."""
        ...


class Context(UnaryContext, Protocol):
    """A call that can also stream responses."""

    async def write(self, response: Any, /) -> None:
        """Sends a message, which may already be serialized."""
        ...

    async def send_initial_metadata(self, headers: tuple[tuple[str, str], ...], /) -> None:
        """Sends the response headers."""
        ...

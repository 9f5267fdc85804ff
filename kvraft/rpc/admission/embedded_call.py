"""A unary call that a stream carries: one of a BatchCall, or of a device."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Mapping
from contextlib import suppress
from typing import Any, NoReturn

import grpc.aio

from kvraft.rpc.core.context import CallerContext, UnaryContext
from kvraft.wire.status import DETAILS_TRAILER


class EmbeddedCall:
    """The `UnaryContext` of such a call, with the origin and credentials of the stream."""

    __slots__ = ("_context", "_request", "_trace_parent", "has_failed", "result")

    def __init__(self, context: CallerContext, request: bytes, trace_parent: str = "") -> None:
        self._context = context
        self._request = request
        self._trace_parent = trace_parent
        self.result = b""
        """The encoded response, or the encoded `google.rpc.Status` if it has failed."""
        self.has_failed = False

    async def run(self, handler: Callable[[Any, UnaryContext], Awaitable[bytes]]) -> None:
        """Runs a handler of `Gate.unary`, in a task of its own."""
        with suppress(grpc.aio.AbortError):
            self.result = await handler(None, self)

    def peer(self) -> str:
        return self._context.peer()

    def auth_context(self) -> Mapping[str, Iterable[bytes]]:
        return self._context.auth_context()

    def invocation_metadata(self) -> Iterable[tuple[str, str | bytes]]:
        shared = self._context.invocation_metadata() or ()
        return (*shared, ("traceparent", self._trace_parent)) if self._trace_parent else shared

    def time_remaining(self) -> float | None:
        """Returns None: the stream ends the call, or sets the deadline of its task."""
        return None

    async def read(self) -> bytes:
        return self._request

    async def abort(self, _code: grpc.StatusCode, _text: str, trailers: Iterable[Any]) -> NoReturn:
        self.result, self.has_failed = dict(trailers)[DETAILS_TRAILER], True
        raise grpc.aio.AbortError

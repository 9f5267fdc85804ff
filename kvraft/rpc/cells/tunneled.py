"""The serving end of a forwarded call. It passes the gate like the call of a directly connected client."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Iterable, Mapping
from typing import Any, NoReturn

from kvraft.internal.v1.cell_peer_pb2 import TunnelRequest, TunnelResponse
from kvraft.node.cells.tunnel import Write
from kvraft.rpc.admission.callers import LatestCredentials, credentials_of, credentials_of_token
from kvraft.rpc.admission.calls import CALL
from kvraft.rpc.admission.gate import Gate
from kvraft.transport.listeners import LOCAL
from kvraft.wire.status import DETAILS_TRAILER


class _AbortedError(Exception):
    """Ends a handler. Its argument is the encoded status."""


class _Context:
    """Implements `kvraft.rpc.core.context.Context`, and iterates over the decoded requests."""

    def __init__(
        self, first: TunnelRequest, frames: AsyncIterator[TunnelRequest], write: Write, handler: Any
    ) -> None:
        self._opening = first.opening
        self.is_from_other_cell = not first.opening.follower_id
        self._first = first.request if first.HasField("request") else None
        self._has_ended = first.is_last
        self._frames = frames
        self._write = write
        self._decode: Callable[[bytes], Any] = handler.request_deserializer
        self._encode: Callable[[Any], bytes] = handler.response_serializer
        self._requests = asyncio.Queue[bytes | None](1)
        self._reader: asyncio.Task[None] | None = None
        self._has_requested = False

    def peer(self) -> str:
        """Returns the original connection, so that limits apply per client. The admin socket keeps its
        prefix."""
        return f"{LOCAL if self._opening.is_local else 'tunnel:'}{self._opening.connection}"

    def auth_context(self) -> Mapping[str, Iterable[bytes]]:
        name = self._opening.certificate
        return {"x509_common_name": [name.encode()]} if name else {}

    def invocation_metadata(self) -> Iterable[tuple[str, str | bytes]]:
        headers = [("traceparent", parent) for parent in self._opening.trace_parents]
        token = self._opening.token
        return [("authorization", f"Bearer {token}"), *headers] if token else headers

    def time_remaining(self) -> float | None:
        """Returns None: the other node cancels the call at its deadline."""
        return None

    async def read(self) -> bytes | None:
        """Returns the next request; None at the end. The first may have arrived with the opening frame."""
        if self._first is not None:
            request, self._first = self._first, None
            return request
        if self._has_ended:
            return None
        await self._request_more()
        taken = await self._requests.get()
        self._has_ended = taken is None
        return taken

    def __aiter__(self) -> AsyncIterator[Any]:
        return self

    async def __anext__(self) -> Any:
        if (request := await self.read()) is None:
            raise StopAsyncIteration
        return self._decode(request)

    async def send_initial_metadata(self, _headers: tuple[tuple[str, str], ...], /) -> None:
        self._start_reading()
        if not self._has_ended:
            await self._request_more()  # now, because a later write could overlap with a response

    async def write(self, response: Any, /) -> None:
        await self._write(TunnelResponse(response=self._encode(response)))

    async def abort(self, _code: Any, _details: str, trailers: Any, /) -> NoReturn:
        raise _AbortedError(dict(trailers)[DETAILS_TRAILER])

    def close(self) -> None:
        if self._reader is not None:
            self._reader.cancel()

    async def _request_more(self) -> None:
        """Tells the forwarding node, once, to send further requests. From then on it cannot retry the
        call."""
        if not self._has_requested:
            self._has_requested = True
            self._start_reading()
            await self._write(TunnelResponse(wants_requests=True))

    def _start_reading(self) -> None:
        if self._reader is None:
            call = CALL.get()
            call.latest = LatestCredentials(credentials_of(self), has_client_id=False)
            self._reader = asyncio.create_task(self._read_frames(call.latest))

    async def _read_frames(self, latest: LatestCredentials) -> None:
        """Queues the tunnel's requests, and applies the tokens that the client has renewed."""
        async for frame in self._frames:
            if frame.renewed_token:
                latest.credentials = credentials_of_token(frame.renewed_token)
                latest.has_client_id = frame.has_client_id
                for on_change in latest.on_change:  # a follower's call may continue to another cell
                    on_change()
            if frame.HasField("request"):
                await self._requests.put(frame.request)
            if frame.is_last:
                await self._requests.put(None)


def is_tunneled() -> bool:
    """Returns whether another cell has forwarded the current call, which must not be forwarded again."""
    call = CALL.get(None)
    return call is not None and isinstance(call.context, _Context) and call.context.is_from_other_cell


async def serve(gate: Gate, first: TunnelRequest, frames: AsyncIterator[TunnelRequest], write: Write) -> None:
    """Runs a forwarded call, and sends its final status. With `gate` bound, it is a
    `kvraft.node.cells.tunnel.Handler`."""
    handler = gate.handler(first.opening.method)
    context, last = _Context(first, frames, write, handler), TunnelResponse(status=b"")
    try:
        if handler.response_streaming:
            await handler.stream_stream(context, context)
        else:
            last.response = await handler.stream_unary(None, context)
    except _AbortedError as aborted:
        (last.status,) = aborted.args
    finally:
        context.close()
    await write(last)

"""A minimal HTTP server that idle connections cannot exhaust: one request per connection, each with a
timeout, and a new caller never waits for silent ones.

uvicorn has no timeout for reading a request, and stops responding at its connection limit. Thirty silent
connections would make a supervisor consider the node dead.
"""

from __future__ import annotations

import asyncio
import contextlib
import socket
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass
from urllib.parse import parse_qsl, urlsplit

import h11

CONNECTIONS_MAX = 64
REQUEST_TIMEOUT_S = 5.0
"""The timeout for reading a request, and for writing its response."""
REQUEST_BYTES_MAX = 16 << 10


@dataclass(frozen=True, slots=True)
class Request:
    """An HTTP request."""

    method: str
    """GET or PUT; HEAD is answered as GET is."""
    path: str
    query: Mapping[str, str]
    accept: str
    """The Accept header."""
    caller: str
    """The IP address."""


@dataclass(frozen=True, slots=True)
class Response:
    """An HTTP response."""

    body: str | bytes
    status: int = 200
    content_type: str = "text/plain; charset=utf-8"


Answer = Callable[[Request], Awaitable[Response]]


class HttpServer:
    """Serves the requests of one listening socket."""

    def __init__(self, answer: Answer) -> None:
        self._answer = answer
        self._connections: dict[asyncio.Task[None], None] = {}
        """The oldest first."""

    async def serve(self, listening: socket.socket, until: asyncio.Event) -> None:
        """Answers until the event is set."""
        server = await asyncio.start_server(self._connected, sock=listening, limit=REQUEST_BYTES_MAX)
        async with server:
            await until.wait()
            for connection in self._connections:
                connection.cancel()

    async def _connected(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        task = asyncio.current_task()
        assert task is not None
        if len(self._connections) >= CONNECTIONS_MAX:
            next(iter(self._connections)).cancel()
        self._connections[task] = None
        try:
            with contextlib.suppress(OSError, TimeoutError, asyncio.CancelledError):
                await self._exchange(reader, writer)
        finally:
            del self._connections[task]
            writer.transport.abort()

    async def _exchange(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        connection = h11.Connection(h11.SERVER, max_incomplete_event_size=REQUEST_BYTES_MAX)
        is_head = False
        try:
            async with asyncio.timeout(REQUEST_TIMEOUT_S):
                asked = await _read(connection, reader)
        except h11.RemoteProtocolError as error:
            response = Response(f"{error}\n", status=error.error_status_hint)
        else:
            if asked is None:
                return
            is_head = asked.method == b"HEAD"
            response = await self._answer_to(asked, writer.get_extra_info("peername")[0])
        writer.write(_encoded(connection, response, is_head=is_head))
        async with asyncio.timeout(REQUEST_TIMEOUT_S):
            await writer.drain()
            writer.write_eof()
            await reader.read()  # until the caller has taken it, too

    async def _answer_to(self, asked: h11.Request, caller: str) -> Response:
        if asked.method not in (b"GET", b"HEAD", b"PUT"):
            return Response("only GET and PUT are served\n", status=405)
        target = urlsplit(asked.target.decode("ascii"))
        accept = next((value for name, value in asked.headers if name == b"accept"), b"")
        query = dict(parse_qsl(target.query, keep_blank_values=True))
        method = "PUT" if asked.method == b"PUT" else "GET"
        return await self._answer(Request(method, target.path, query, accept.decode("latin-1"), caller))


async def _read(connection: h11.Connection, reader: asyncio.StreamReader) -> h11.Request | None:
    """Returns a whole request; None: the caller went. Raises h11.RemoteProtocolError."""
    request: h11.Request | None = None
    while True:
        event = connection.next_event()
        if event is h11.NEED_DATA:
            connection.receive_data(await reader.read(REQUEST_BYTES_MAX))
        elif isinstance(event, h11.Request):
            request = event
        elif isinstance(event, h11.EndOfMessage):
            return request
        elif not isinstance(event, h11.Data):
            return None


def _encoded(connection: h11.Connection, response: Response, *, is_head: bool) -> bytes:
    body = response.body.encode() if isinstance(response.body, str) else response.body
    headers = [
        ("Content-Type", response.content_type),
        ("Content-Length", str(len(body))),
        ("Connection", "close"),
    ]
    events: list[h11.Event] = [h11.Response(status_code=response.status, headers=headers)]
    if not is_head:
        events.append(h11.Data(data=body))
    return b"".join(connection.send(event) or b"" for event in [*events, h11.EndOfMessage()])

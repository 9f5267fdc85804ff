"""The server of `kvraft gateway` and `kvraft console`: HTTP/1.1, HTTP/2 and WebSockets on one port.

`h2corn_workarounds.relay` accepts the connections and terminates TLS. h2corn serves HTTP behind it.
"""

from __future__ import annotations

import asyncio
import socket
import ssl
import sys
from collections.abc import AsyncIterator, Iterator
from contextlib import (
    AbstractAsyncContextManager,
    AsyncExitStack,
    ExitStack,
    asynccontextmanager,
    contextmanager,
)
from functools import partial
from tempfile import TemporaryDirectory
from typing import Protocol

import structlog
import uvloop
from starlette.responses import PlainTextResponse
from starlette.types import ASGIApp, Message

from kvraft.api import addresses
from kvraft.process import descriptors, exit_codes, reload_socket, signals
from kvraft.process.heap import collect_rarely
from kvraft.process.supervisor import Supervisor
from kvraft.process.usage import refuse
from kvraft.proxy.h2corn_workarounds.relay import FIRST_BYTE_S, HEAD_BYTES_MAX, Connection, Connections
from kvraft.proxy.h2corn_workarounds.startup import Config, Server
from kvraft.proxy.h2corn_workarounds.tls import context_of
from kvraft.proxy.web import STOP_GRACE_S, WebSettings
from kvraft.tls.files import TlsError, WatchedFiles
from kvraft.tls.renewal import until_renewed

_BACKLOG = 1_024
_STREAMS_PER_CONNECTION = 1_024
"""The same limit as a node's."""
_FLUSH_S = 1.0
"""For the last bytes of responses, after the HTTP server has stopped."""
_FULL = PlainTextResponse("too many connections\n", 503, {"Retry-After": "5"})
_GOAWAY_S = 0.5
"""Time for clients to receive GOAWAY, so that they reconnect to the next server."""
_KEEPALIVE = {"TCP_KEEPIDLE": 10, "TCP_KEEPINTVL": 5, "TCP_KEEPCNT": 2, "TCP_USER_TIMEOUT": 65_000}
"""End a connection whose network has vanished. Keepalive covers only idle ones; the user timeout, in
milliseconds without progress, covers those with data in flight. It also ends those whose client has paused,
so it must exceed the 60 s that a download allows. macOS lacks some of these options."""

_log = structlog.get_logger(__name__)


class Control(Protocol):
    """The application's hooks for shutdown, draining and reload."""

    async def stop(self) -> None:
        """Ends the open-ended streams, for which a shutdown cannot wait."""

    def let_go(self) -> None:
        """Ends the same streams, and keeps serving."""

    async def close_sockets(self) -> None:
        """Closes the open WebSockets with a retry delay."""

    def reload(self) -> None:
        """Handles SIGHUP."""

    def reload_problem(self) -> str | None:
        """Returns why a reload cannot apply all files as they are now, if so."""


def serve(
    app: ASGIApp,
    settings: WebSettings,
    control: Control | None = None,
    listening: socket.socket | None = None,
    when_full: ASGIApp = _FULL,
) -> None:
    """Serves until a signal; exits if it cannot. `listening` replaces `settings.listen`.
    `when_full` responds on the connections over the limit."""
    try:
        watched = WatchedFiles(settings.server_tls)
        listening = listening or addresses.listen(settings.listen)
    except TlsError as error:
        refuse(str(error))
    except addresses.AddressError as error:
        refuse(str(error), exit_codes.ADDRESS_IN_USE)
    collect_rarely()
    try:
        uvloop.run(
            _serve(
                app, serving(app, when_full, settings, listening, watched, control=control), settings, control
            )
        )
    except* TlsError as errors:
        refuse(str(errors.exceptions[0]))


def _detect_dead_peers(listening: socket.socket) -> None:
    listening.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)  # its connections inherit it
    for name, value in _KEEPALIVE.items():
        if hasattr(socket, name):
            listening.setsockopt(socket.IPPROTO_TCP, getattr(socket, name), value)


def _files_for_callers() -> int:
    """Raises the open file limit, and reserves a part of it, mainly for the connections to the nodes."""
    limit = descriptors.raise_limit()
    return limit - max(descriptors.RESERVED, limit // 16)


def _tls(watched: WatchedFiles) -> ssl.SSLContext | None:
    try:
        return context_of(watched.pem)
    except OSError as error:
        raise TlsError(f"cannot load the certificate {watched.files.cert_file}: {error}") from None


@contextmanager
def _private_socket() -> Iterator[socket.socket]:
    """On Linux it has an abstract address, which needs no writable file system."""
    with ExitStack() as stack:
        private = stack.enter_context(socket.socket(socket.AF_UNIX))
        private.bind("" if sys.platform == "linux" else f"{stack.enter_context(TemporaryDirectory())}/http")
        private.listen(_BACKLOG)
        yield private


def _config(settings: WebSettings, private: socket.socket) -> Config:
    return Config(
        bind=(f"fd://{private.fileno()}",),
        proxy_protocol="v1",
        timeout_handshake=FIRST_BYTE_S,
        timeout_graceful_shutdown=STOP_GRACE_S,
        grpc=True,
        runtime_threads=1,  # Python's own thread is the busy one
        proxy_headers=True,
        forwarded_fields=("proto",),
        forwarded_allow_ips=("*",),  # `Connection.scheme` decides
        access_log=False,
        log_format=settings.log_format,
        lifespan="off",
        max_concurrent_streams=_STREAMS_PER_CONNECTION,
        # h2corn buffers this much for each caller before the application can refuse it.
        h2_initial_stream_window_size=256 << 10,
        h2_initial_connection_window_size=1 << 20,
        limit_request_fields=HEAD_BYTES_MAX // 32,  # HTTP/2 counts 32 bytes for each
        limit_request_head_size=HEAD_BYTES_MAX,
        h2_max_header_list_size=HEAD_BYTES_MAX,
        h2_max_header_block_size=HEAD_BYTES_MAX,
    )


async def _serve(
    app: ASGIApp, server: AbstractAsyncContextManager[None], settings: WebSettings, control: Control | None
) -> None:
    loop, stopped = asyncio.get_running_loop(), asyncio.Event()
    signals.on_stop(lambda: loop.call_soon_threadsafe(stopped.set))
    systemd = Supervisor()  # before h2corn starts, which would report each of its servers as the process
    async with AsyncExitStack() as stack:
        if control is not None:
            signals.on_reload(lambda: loop.call_soon_threadsafe(control.reload))
            await stack.enter_async_context(reload_socket.listening(partial(_reload, control)))
        async with _lifespan(app), server:
            with systemd.serving(settings.watchdog_s):
                await stopped.wait()


def _reload(control: Control) -> str | None:
    control.reload()
    return control.reload_problem()


@asynccontextmanager
async def serving(
    app: ASGIApp,
    when_full: ASGIApp,
    settings: WebSettings,
    listening: socket.socket,
    watched: WatchedFiles,
    *,
    control: Control | None = None,
) -> AsyncIterator[None]:
    """Serves on the running loop, and stops gracefully at the end. Raises TlsError."""
    _detect_dead_peers(listening)

    server: Server

    async def start() -> Server:
        new = Server(connections, _config(settings, private))
        tasks.create_task(new.serve())  # its failure is that of the process
        await new.wait_started()
        return new

    async def renew() -> None:
        nonlocal server
        while True:
            await _until_client_cas_change(watched, connections)
            connections.close_unused()
            before, server = server, await start()
            try:
                if control is not None:
                    await control.close_sockets()
            finally:
                before.shutdown()
            await asyncio.sleep(_GOAWAY_S)
            if control is not None:
                control.let_go()

    async with AsyncExitStack() as stack:
        private = stack.enter_context(_private_socket())
        address = private.getsockname()
        connections = Connections(app, when_full, address, settings.connections_max, _files_for_callers())
        connections.tls = _tls(watched)
        stack.push_async_callback(connections.close, _FLUSH_S)
        tasks = await stack.enter_async_context(asyncio.TaskGroup())
        server = await start()
        port = await asyncio.get_running_loop().create_server(
            lambda: Connection(connections), sock=listening, backlog=_BACKLOG
        )
        _log.info("listening", address=settings.listen, tls=connections.tls is not None)
        renewing = tasks.create_task(renew())
        try:
            yield
        finally:
            renewing.cancel()
            if control is not None:
                await control.stop()
            port.close()
            connections.close_unused()
            server.shutdown()


async def _until_client_cas_change(watched: WatchedFiles, connections: Connections) -> None:
    """Gives new connections each renewed certificate. Only with other client CAs must callers authenticate
    again, so that a new HTTP server takes over and the previous one drains."""
    authorities = watched.pem.authorities
    while True:
        await until_renewed("callers", watched)
        try:
            connections.tls = _tls(watched)
        except TlsError as error:
            _log.error("certificate refused; the previous one remains in use", error=str(error))
        else:
            if watched.pem.authorities != authorities:
                return


@asynccontextmanager
async def _lifespan(app: ASGIApp) -> AsyncIterator[None]:
    """Sends the application its ASGI lifespan events."""
    events, replies = asyncio.Queue[Message](), asyncio.Queue[Message]()

    async def run() -> None:
        await app({"type": "lifespan", "asgi": {"version": "3.0"}}, events.get, replies.put)

    task = asyncio.create_task(run())
    task.add_done_callback(lambda _: replies.put_nowait({"type": "lifespan.startup.failed"}))
    events.put_nowait({"type": "lifespan.startup"})
    if (await replies.get())["type"] == "lifespan.startup.failed":
        await task  # raises the cause
    try:
        yield
    finally:
        events.put_nowait({"type": "lifespan.shutdown"})
        await task

"""A reload with a result, for `systemctl reload`. SIGHUP cannot tell its sender that a file was invalid.

A connection to the Unix socket requests a reload. The server responds with `ok` or the error, and closes it.
"""

from __future__ import annotations

import asyncio
import contextlib
import socket
from collections.abc import AsyncIterator, Callable
from pathlib import Path

import structlog

from kvraft.process import inheritance

VARIABLE = "KVRAFT_RELOAD_SOCKET"
"""The socket's path, which a unit sets to a file in its private runtime directory."""
_OK = b"ok"

_log = structlog.get_logger(__name__)


@contextlib.asynccontextmanager
async def listening(reload: Callable[[], str | None]) -> AsyncIterator[None]:
    """Serves the socket, if the environment names one. `reload` returns its error, if any."""

    def respond(_: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.closing(writer):
            problem = reload()
            writer.write(_OK if problem is None else problem.encode(errors="backslashreplace"))

    with contextlib.ExitStack() as stack:
        if path := inheritance.take(VARIABLE):  # child processes must not replace the socket
            try:
                server = await asyncio.start_unix_server(respond, path)
            except OSError as error:
                _log.warning("a reload cannot report its errors to systemd", path=path, error=str(error))
            else:
                stack.callback(Path(path).unlink, missing_ok=True)
                stack.callback(server.close)
        yield


def request(path: str) -> str | None:
    """Makes a server reload, and returns the error, if any."""
    try:
        with socket.socket(socket.AF_UNIX) as connection:
            connection.connect(path)
            with connection.makefile("rb") as stream:
                response = stream.read()
    except OSError as error:
        return f"cannot reach the server at {path}: {error}"
    if response == _OK:
        return None
    return response.decode() or "the server did not finish the reload; see its log"

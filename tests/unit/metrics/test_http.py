"""The small server behind the ops address: nobody who says nothing, or says it slowly, keeps others out."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Awaitable, Callable

import pytest

from kvraft.metrics import http
from kvraft.metrics.http import CONNECTIONS_MAX, HttpServer, Request, Response

GET = b"GET /a?b=c HTTP/1.1\r\nHost: x\r\nAccept: text/plain\r\n\r\n"


async def _echo(request: Request) -> Response:
    return Response(f"{request.path} {request.query['b']} {request.accept} {request.caller}")


def served(story: Callable[[int], Awaitable[None]]) -> None:
    """Runs a story of callers at a port."""

    async def main() -> None:
        listening, ended = socket.create_server(("127.0.0.1", 0)), asyncio.Event()
        port = listening.getsockname()[1]
        serving = asyncio.create_task(HttpServer(_echo).serve(listening, ended))
        try:
            async with asyncio.timeout(60):
                await story(port)
        finally:
            ended.set()
            await serving

    asyncio.run(main())


async def exchange(port: int, sent: bytes) -> bytes:
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    writer.write(sent)
    answer = await reader.read()
    writer.close()
    return answer


@pytest.mark.parametrize(
    ("sent", "status", "end"),
    [
        (GET, b"200", b"\r\n\r\n/a c text/plain 127.0.0.1"),
        (GET.replace(b"GET", b"HEAD"), b"200", b"\r\n\r\n"),
        (GET.replace(b"GET", b"DELETE"), b"405", b"only GET and PUT are served\n"),
        (b"hello\r\n\r\n", b"400", b"\n"),
        (GET[:-2] + b"X: " + b"x" * (1 << 16) + b"\r\n\r\n", b"431", b"\n"),
    ],
)
def test_metrics_server_responds_to_a_request(sent: bytes, status: bytes, end: bytes) -> None:
    async def story(port: int) -> None:
        answer = await exchange(port, sent)
        assert answer.split()[1] == status
        assert answer.endswith(end)

    served(story)


def test_idle_connections_do_not_block_other_callers() -> None:
    async def story(port: int) -> None:
        silent = [await asyncio.open_connection("127.0.0.1", port) for _ in range(CONNECTIONS_MAX)]
        assert (await exchange(port, GET)).split()[1] == b"200"
        assert await silent[0][0].read() == b"", "the oldest made room"
        for _, writer in silent:
            writer.close()

    served(story)


def test_slow_request_times_out(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(http, "REQUEST_TIMEOUT_S", 0.05)

    async def story(port: int) -> None:
        assert await exchange(port, GET[:20]) == b""

    served(story)

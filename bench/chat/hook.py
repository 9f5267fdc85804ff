"""A back end for the gateway's authorization hook, which allows everything."""

from __future__ import annotations

import asyncio
import base64
import json
import re
import secrets
import sys
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path

import uvloop

from bench.processes import running
from kvraft.local.ports import free_ports

DELAY_S = 0.02
_LENGTH = re.compile(rb"content-length: (\d+)", re.IGNORECASE)


@contextmanager
def back_end(directory: Path, cache_s: int) -> Iterator[list[str]]:
    """Runs it in a process whose CPU time is not measured, and yields the gateway's flags."""
    (port,), logs, secret = free_ports(1), directory / "hook", directory / "hook.secret"
    logs.mkdir()
    secret.write_bytes(b"whsec_" + base64.b64encode(secrets.token_bytes(32)))
    with running([[sys.executable, "-m", "bench.chat.hook", str(port), str(cache_s)]], [port], logs):
        yield [f"--hook-url=http://127.0.0.1:{port}/", f"--hook-secret-file={secret}"]


async def _serve(port: int, cache_s: int) -> None:
    """Parses as little as possible, because it shares the CPUs with the measured processes."""
    body = json.dumps({"allow": True, "cacheSeconds": cache_s}).encode()
    response = b"HTTP/1.1 200 OK\r\ncontent-length: %d\r\n\r\n%s" % (len(body), body)

    async def respond(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with closing(writer), suppress(asyncio.IncompleteReadError, OSError):
            while length := _LENGTH.search(await reader.readuntil(b"\r\n\r\n")):
                await reader.readexactly(int(length[1]))
                await asyncio.sleep(DELAY_S)
                writer.write(response)

    await (await asyncio.start_server(respond, "127.0.0.1", port, backlog=1_024)).serve_forever()


if __name__ == "__main__":
    uvloop.run(_serve(*map(int, sys.argv[1:])))

"""The flow-control windows and the keepalive of the gateway's connections."""

from __future__ import annotations

import asyncio
import struct
from contextlib import closing

import grpc
import pytest

from kvraft.proxy.pool import WIDE_CALLS_MAX, Pool
from tests.faults.hostile.http2 import PREFACE

INITIAL_WINDOW = 4


@pytest.mark.parametrize(
    ("relayed", "downloads", "windows_kib"), [(0, (WIDE_CALLS_MAX, 1), [4096, 256]), (1, (0, 1), [256, 4096])]
)
def test_only_the_first_http_downloads_get_a_window_for_a_distant_node(
    relayed: int, downloads: tuple[int, int], windows_kib: list[int]
) -> None:
    async def story() -> list[int]:
        windows = asyncio.Queue[int]()

        async def read_settings(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            writers.append(writer)
            start = await reader.readexactly(len(PREFACE) + 9)
            payload = await reader.readexactly(int.from_bytes(start[-9:-6]))
            windows.put_nowait(dict(struct.iter_unpack(">HI", payload))[INITIAL_WINDOW])

        writers: list[asyncio.StreamWriter] = []
        with closing(await asyncio.start_server(read_settings, "127.0.0.1", 0)) as server:
            address = f"127.0.0.1:{server.sockets[0].getsockname()[1]}"
            pool, calls, found = Pool(address, None, 60, is_media=True), [], []
            calls += [pool.channel(address).stream_stream("/a/b")() for _ in range(relayed)]
            for count in downloads:
                calls += [pool.channel(address).unary_stream("/a/b")(b"") for _ in range(count)]
                found.append(await asyncio.wait_for(windows.get(), 60))
            await pool.close()
            for writer in writers:
                writer.close()
        return found

    assert asyncio.run(story()) == [each << 10 for each in windows_kib]


@pytest.mark.acceptance
def test_a_hung_proxy_ends_a_stream_long_before_the_minute_of_grpc() -> None:
    async def story() -> grpc.StatusCode:
        async def hang(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            with closing(writer):
                await reader.readexactly(len(PREFACE))
                writer.write(bytes.fromhex("000000 04 00 00000000  000000 04 01 00000000"))  # SETTINGS, ack
                await reader.read()

        with closing(await asyncio.start_server(hang, "127.0.0.1", 0)) as server:
            address = f"127.0.0.1:{server.sockets[0].getsockname()[1]}"
            pool = Pool(address, None, 60)
            code = await pool.channel(address).stream_stream("/a/b")(timeout=45).code()
            await pool.close()
        return code

    assert asyncio.run(story()) is grpc.StatusCode.UNAVAILABLE

"""The rewriting of fragments over HTTP/2, without a server. `test_web_server.py` has one."""

from __future__ import annotations

import asyncio
import random

import hpack

from kvraft.proxy.h2corn_workarounds.connect_headers import ConnectHeaders
from kvraft.proxy.h2corn_workarounds.http2_fragments import Http2Fragments
from tests.faults.hostile import http2
from tests.unit.proxy.test_web_server import BINARY, CONNECT, PING, TEXT, fragments, frame

CONTINUATION, PADDED, PRIORITY = 9, 8, 32
POST = {":method": "POST", ":scheme": "http", ":path": "/", ":authority": "a"}


def test_a_handshake_is_recognized_however_it_is_compressed() -> None:
    for seed in range(10):
        rng, encoder, headers = random.Random(seed), hpack.Encoder(), ConnectHeaders()
        for _ in range(100):
            is_connect = rng.random() < (0.3 if seed % 2 else 0.03)
            fields = [
                *(CONNECT if is_connect else POST).items(),
                ("posing", "\t:protocol" * rng.randrange(2)),
            ]
            fields += [(f"x{rng.randrange(40)}", "v" * rng.choice([0, 1, 9, 300])) for _ in range(5)]
            if rng.random() < 0.1:
                encoder.header_table_size = rng.choice([0, 100, 4_096, 4_096])
            block = encoder.encode(
                [(*each, rng.random() < 0.2) for each in fields], huffman=rng.random() < 0.5
            )
            assert headers.has_protocol(block) == is_connect


def test_a_malformed_block_is_no_handshake() -> None:
    for end in (b"", b"\x01a\xff", b"\x01a" + b"\xff" * 20):
        assert not ConnectHeaders().has_protocol(b"\0\x09:protocol" + end)


def handshake(stream_id: int) -> bytes:
    return http2.frame(http2.HEADERS, http2.END_HEADERS, stream_id, hpack.Encoder().encode(CONNECT))


def test_only_the_fragments_of_websockets_change_wherever_the_input_is_cut() -> None:
    posing = frame(TEXT, b"x" * 130, fin=False)
    block = hpack.Encoder().encode({**CONNECT, "kvraft-stream": "1"})

    def traffic(socket: bytes, flags: int, field: bytes) -> bytes:
        return b"".join(
            [
                http2.PREFACE,
                http2.frame(http2.HEADERS, http2.END_HEADERS, 1, http2.headers("/upload")),
                http2.frame(http2.HEADERS, PADDED | PRIORITY, 3, b"\2" + b"\xff" * 5 + block[:9] + b"\0\0"),
                http2.frame(CONTINUATION, flags, 3, block[9:]) + field,
                http2.frame(http2.DATA, 0, 3, socket[:3]),
                http2.frame(http2.DATA, 0, 1, posing),
                http2.frame(http2.DATA, PADDED, 3, b"\3" + socket[3:150] + b"\1\1\1"),
                http2.frame(http2.DATA, 0, 3),
                http2.frame(http2.DATA, 0, 3, socket[150:]),
            ]
        )

    first, last = fragments(TEXT, posing, b"b")
    sent = traffic(first + frame(PING) + last + frame(TEXT, b"c"), http2.END_HEADERS, b"")
    expected = traffic(
        frame(BINARY, posing) + frame(PING) + frame(BINARY, b"b") + frame(TEXT, b"c"),
        0,
        http2.frame(CONTINUATION, http2.END_HEADERS, 3, b"\0\x0dkvraft-stream\x0a0000000003"),
    )
    for cut in range(len(sent)):
        connection = Http2Fragments()
        assert connection.rewrite(sent[:cut]) + connection.rewrite(sent[cut:]) == expected


def test_non_websocket_input_is_not_held_back() -> None:
    connection = Http2Fragments()
    assert [connection.rewrite(each) for each in (b"P", b"UT / H", b"RI")] == [b"P", b"UT / H", b"RI"]
    connection, oversized = Http2Fragments(), http2.PREFACE + b"\xff\xff\xff\0\0\0\0\0\1a"
    assert [connection.rewrite(each) for each in (oversized, b"b")] == [oversized, b"b"]


def test_streams_that_do_not_reach_the_application_are_forgotten() -> None:
    connection = Http2Fragments()
    connection.rewrite(http2.PREFACE + b"".join(map(handshake, range(1, 2_051, 2))))
    connection.rewrite(http2.frame(http2.DATA, 0, 5, frame(TEXT) * 2_000))

    async def first_event(stream_id: int) -> str:
        events = asyncio.Queue()
        scope = {"headers": [(b"kvraft-stream", b"3"), (b"kvraft-stream", b"%d" % stream_id)]}
        await connection.serve(lambda *_: events.put({"type": "served"}), scope, events.get, events.put)
        return events.get_nowait()["type"]

    found = [asyncio.run(first_event(each)) for each in (1, 3, 5, 2_049)]
    assert found == ["websocket.close", "served", "websocket.close", "served"]

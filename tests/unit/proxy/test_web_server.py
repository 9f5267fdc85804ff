"""The server of the gateway and the console, over real sockets. WebSockets are checked against RFC 6455."""

from __future__ import annotations

import asyncio
import random
import socket
import ssl
import struct
import sys
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack, asynccontextmanager, closing, suppress
from pathlib import Path
from typing import Any

import hpack
import pytest
import uvloop
from starlette.responses import PlainTextResponse
from starlette.types import Receive, Scope, Send

from kvraft.api.limits import REQUEST_BYTES_MAX
from kvraft.console.commands import ConsoleSettings
from kvraft.console.commands import console as command
from kvraft.gateway.media_download import STALL_S
from kvraft.local.certs import HOSTS
from kvraft.proxy import web_server
from kvraft.proxy.h2corn_workarounds import relay, websocket
from kvraft.tls.authority import Authorities
from kvraft.tls.files import WatchedFiles
from tests.faults.hostile import http2
from tests.support.settings import from_flags

CONT, TEXT, BINARY, CLOSE, PING, PONG = 0, 1, 2, 8, 9, 10
HANDSHAKE = (
    b"GET / HTTP/1.1\r\nHost: a\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n"
    b"Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\nSec-WebSocket-Version: 13\r\n\r\n"
)
REQUEST = b"GET / HTTP/1.1\r\nHost: a\r\n\r\n"
CONNECT = {
    ":method": "CONNECT",
    ":protocol": "websocket",
    ":scheme": "http",
    ":path": "/",
    ":authority": "a",
    "sec-websocket-version": "13",
}
MAX_CONCURRENT_STREAMS, ENABLE_CONNECT_PROTOCOL = 3, 8
MASK = b"\x12\x34\x56\x78"


def frame(opcode: int, data: bytes = b"", *, fin: bool = True) -> bytes:
    size = len(data)
    length = (
        bytes([size])
        if size < 126
        else b"~" + size.to_bytes(2)
        if size < 65_536
        else b"\x7f" + size.to_bytes(8)
    )
    masked = int.from_bytes(data) ^ int.from_bytes((MASK * (size // 4 + 1))[:size])
    return bytes([fin << 7 | opcode, length[0] | 128]) + length[1:] + MASK + masked.to_bytes(size)


def fragments(opcode: int, *parts: bytes) -> list[bytes]:
    return [frame(CONT if i else opcode, part, fin=i == len(parts) - 1) for i, part in enumerate(parts)]


class Client:
    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.reader, self.writer, self.write, self.close = (
            reader,
            writer,
            writer.write,
            writer.transport.abort,
        )

    def write_eof(self) -> None:
        self.writer.close()

    async def trickle(self, data: bytes) -> None:
        """Sends each byte in its own segment, or TLS record."""
        for byte in data:
            self.write(bytes([byte]))
            for _ in range(3):
                await asyncio.sleep(0)

    async def head(self) -> bytes:
        return await self.reader.readuntil(b"\r\n\r\n")

    async def response(self) -> tuple[int, bytes]:
        head = (await self.head()).lower()
        size = int(head.partition(b"content-length:")[2].split()[0])
        return int(head.split()[1]), await self.reader.readexactly(size)

    async def read(self) -> tuple[int, bytes]:
        first, size = await self.reader.readexactly(2)
        assert first >> 4 == 8
        if size >= 126:
            size = int.from_bytes(await self.reader.readexactly(2 if size == 126 else 8))
        return first & 15, await self.reader.readexactly(size)

    async def close_code(self) -> int:
        opcode, data = await self.read()
        assert (opcode, await self.reader.read()) == (CLOSE, b"")
        return int.from_bytes(data[:2])


class Echo:
    """A server whose WebSockets return each message, and whose requests return their scheme."""

    def __init__(self, port: int, tls: ssl.SSLContext | None) -> None:
        self.port, self.tls = port, tls
        self.disconnects = asyncio.Queue[int]()

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if scope["type"] == "http":
            await PlainTextResponse(scope["scheme"])(scope, receive, send)
            return
        await receive()
        await send({"type": "websocket.accept"})
        while (event := await receive())["type"] == "websocket.receive":
            with suppress(OSError):
                await send({**event, "type": "websocket.send"})
        self.disconnects.put_nowait(event["code"])

    @asynccontextmanager
    async def connection(self) -> AsyncIterator[Client]:
        with closing(Client(*await asyncio.open_connection("127.0.0.1", self.port, ssl=self.tls))) as client:
            yield client

    @asynccontextmanager
    async def socket(self) -> AsyncIterator[Client]:
        async with self.connection() as client:
            client.write(HANDSHAKE)
            assert b"s3pPLMBiTxaQ9kYGzzhZRbK+xOo=" in await client.head()
            yield client


Run = Callable[..., None]


@pytest.fixture(scope="module", params=["TCP", "TLS"])
def run(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Run:
    words, tls = ["--endpoints=127.0.0.1:1"], None
    if request.param == "TLS":
        authorities = Authorities.create(tmp_path_factory.mktemp("tls") / "certificates", "local")
        own: Path = authorities.certify_node(1, HOSTS)
        words += f"--tls-cert-file={own}/server.pem", f"--tls-key-file={own}/server-key.pem"
        tls = ssl.create_default_context(cafile=authorities.certify_caller("ann").ca_file)

    async def main(story: Callable[[Echo], Awaitable[None]], *flags: str) -> None:
        settings = from_flags(ConsoleSettings, command, *words, *flags)
        listening = socket.create_server(("127.0.0.1", 0))
        echo, full = Echo(listening.getsockname()[1], tls), PlainTextResponse("full", 503)
        async with (
            asyncio.timeout(60),
            web_server.serving(echo, full, settings, listening, WatchedFiles(settings.server_tls)),
        ):
            await story(echo)

    return lambda *arguments: uvloop.run(main(*arguments))


def test_the_http_server_prints_no_banner(run: Run, capfd: pytest.CaptureFixture[str]) -> None:
    """It would name a private socket as the address, and an option that kvraft does not have."""
    run(lambda _: asyncio.sleep(0))
    assert "h2corn" not in capfd.readouterr().err


def test_a_message_arrives_in_any_fragments(run: Run) -> None:
    async def story(echo: Echo) -> None:
        rng, text = random.Random(1), "añ€😀".encode() * 600
        cuts = [sorted(rng.choices(range(len(text)), k=count)) for count in (1, 2, 3, 9, 200)]
        async with echo.socket() as client:
            for opcode in (TEXT, BINARY):
                for parts in (
                    [b"a", b"b", b"c"],
                    [b""],
                    [b"", b"", b""],
                    [b"", b"a", b"", b"", b"b", b""],
                    [bytes([each]) for each in text],
                    [b"x" * 1_024] * 100,
                    *([text[i:j] for i, j in zip([0, *each], [*each, None], strict=True)] for each in cuts),
                ):
                    client.write(b"".join(fragments(opcode, *parts)))
                    assert await client.read() == (opcode, b"".join(parts))

    run(story)


def test_control_frames_and_messages_arrive_in_any_segments(run: Run) -> None:
    first, second, last = fragments(TEXT, b"\xe2", b"\x82\xac", b"x" * 130)
    data = first + frame(PING, b"1") + frame(PONG) + second + frame(PING) + last + frame(BINARY, b"next")
    replies = [(PONG, b"1"), (PONG, b""), (TEXT, "€".encode() + b"x" * 130), (BINARY, b"next")]

    async def story(echo: Echo) -> None:
        async with echo.connection() as client:
            await client.trickle(HANDSHAKE + data)
            await client.head()
            assert [await client.read() for _ in replies] == replies
            await client.trickle(data)
            assert [await client.read() for _ in replies] == replies
            client.write(b"".join(frame(TEXT, b"%d" % i) for i in range(3_000)))
            for i in range(3_000):
                assert await client.read() == (TEXT, b"%d" % i)
        async with echo.connection() as client:
            client.write(REQUEST)  # a proxy upgrades a connection from its pool
            assert (await client.response())[0] == 200
            client.write(HANDSHAKE + data)
            await client.head()
            assert [await client.read() for _ in replies] == replies

    run(story)


def test_a_message_has_the_shortest_length_field(run: Run) -> None:
    async def story(echo: Echo) -> None:
        async with echo.socket() as client:
            for size, head in [
                (125, b"\x82\x7d"),
                (126, b"\x82\x7e\x00\x7e"),
                (65_535, b"\x82\x7e\xff\xff"),
                (65_536, b"\x82\x7f\0\0\0\0\0\1\0\0"),
            ]:
                data = random.Random(size).randbytes(size)
                client.write(frame(BINARY, data))
                assert await client.reader.readexactly(len(head) + size) == head + data

    run(story)


async def http2_frame(client: Client, kind: int) -> bytes:
    """Returns the payload of the next frame of this type."""
    while True:
        head = await client.reader.readexactly(9)
        payload = await client.reader.readexactly(int.from_bytes(head[:3]))
        if head[3] == kind:
            return payload


def test_websockets_are_neither_offered_nor_served_over_http2(run: Run) -> None:
    async def story(echo: Echo) -> None:
        async with echo.connection() as client:
            client.write(http2.PREFACE + http2.frame(http2.SETTINGS, 0, 0, b""))
            settings = dict(struct.iter_unpack("!HI", await http2_frame(client, http2.SETTINGS)))
            assert settings[MAX_CONCURRENT_STREAMS] == 1_024
            assert not settings.get(ENABLE_CONNECT_PROTOCOL)

            client.write(http2.frame(http2.HEADERS, http2.END_HEADERS, 1, hpack.Encoder().encode(CONNECT)))
            assert (":status", "501") in hpack.Decoder().decode(await http2_frame(client, http2.HEADERS))
            assert b"needs HTTP/1.1" in await http2_frame(client, http2.DATA)

    run(story)


def test_a_violation_closes_with_its_code(run: Run) -> None:
    begun, half = frame(TEXT, b"a", fin=False), bytes(REQUEST_BYTES_MAX // 2)

    async def story(echo: Echo) -> None:
        for code, *frames in [
            (1007, frame(TEXT, b"\xff"), frame(TEXT, b"ignored"), frame(CLOSE, (1000).to_bytes(2))),
            (1007, *fragments(TEXT, b"a", b"\xed\xa0", b"\x80")),
            (1007, *fragments(TEXT, b"a", b"", b"\xe2\x82")),
            (1007, frame(CLOSE, (1000).to_bytes(2) + b"\xff")),
            (1002, frame(CONT, b"a")),
            (1002, begun, frame(TEXT, b"b")),
            (1002, begun, frame(PING, fin=False)),
            (1002, frame(PING, bytes(126))),
            (1002, frame(3)),
            (1002, frame(TEXT | 0x40)),
            (1002, b"\x81\x01a"),
            (1002, frame(CLOSE, b"a")),
            (1002, frame(CLOSE, (1005).to_bytes(2))),
            (1009, *fragments(BINARY, half, b"", half, b"x")),
            (1009, frame(BINARY, half * 3)),
        ]:
            async with echo.socket() as client:
                client.write(b"".join(frames))
                assert await client.close_code() == code, frames[-1][:20]
        async with echo.socket() as client:
            client.write(b"".join(fragments(BINARY, half, b"", half)))
            assert await client.read() == (BINARY, half * 2)

    run(story)


def test_the_application_learns_how_a_connection_ended(run: Run) -> None:
    async def story(echo: Echo) -> None:
        unfinished = b"".join(fragments(TEXT, b"a", b"b", b"c", b"d")[:3])
        for before, payload, code in [
            (b"", b"", 1005),
            (b"", b"\x0f\xa0bye", 4000),
            (unfinished, b"\x03\xe8", 1000),
        ]:
            async with echo.socket() as client:
                client.write(before + frame(CLOSE, payload) + frame(TEXT, b"ignored"))
                assert await client.close_code() == int.from_bytes(payload[:2])
                assert await echo.disconnects.get() == code
        async with echo.socket() as client:
            client.write_eof()
            assert await echo.disconnects.get() == 1005

    run(story)


def test_a_client_that_does_not_answer_pings_is_dropped(run: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(websocket, "PING_INTERVAL_S", 0.01)

    async def story(echo: Echo) -> None:
        async with echo.socket() as client:
            assert await client.read() == (PING, b"")
            assert await echo.disconnects.get() == 1006

    run(story)


def test_connections_over_the_limit_get_a_response_however_many_are_idle(run: Run) -> None:
    async def status(echo: Echo) -> int:
        async with echo.connection() as client:
            client.write(REQUEST)
            return (await client.response())[0]

    async def story(echo: Echo) -> None:
        async with echo.socket() as admitted:
            idle = [await asyncio.open_connection("127.0.0.1", echo.port) for _ in range(100)]
            assert await status(echo) == 503
            assert await idle[0][0].read() == b""
            admitted.write(frame(TEXT, b"a"))
            assert await admitted.read() == (TEXT, b"a")
        await echo.disconnects.get()
        while await status(echo) != 200:
            pass
        for _, writer in idle:
            writer.close()

    run(story, "--connections-max=1")


def test_websockets_count_less_towards_the_open_file_limit(run: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    """This limit leaves 120 descriptors for admitted connections."""
    monkeypatch.setattr(web_server.descriptors, "raise_limit", lambda: 472)

    async def story(echo: Echo) -> None:
        async with AsyncExitStack() as held:
            for _ in range(90):
                await held.enter_async_context(echo.socket())
            statuses = []
            for _ in range(12):
                client = await held.enter_async_context(echo.connection())
                client.write(REQUEST)
                statuses.append((await client.response())[0])
            assert statuses == [200] * 10 + [503] * 2

    run(story)


@pytest.mark.skipif(sys.platform != "linux", reason="needs TCP_USER_TIMEOUT")
def test_the_kernel_ends_a_connection_without_progress(run: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(relay, "WEBSOCKET_USER_TIMEOUT_MS", 300)
    monkeypatch.setattr(websocket, "PING_INTERVAL_S", 3_600)

    async def story(echo: Echo) -> None:
        async with echo.socket() as client:
            client.writer.transport.pause_reading()  # type: ignore[attr-defined]
            client.write(frame(BINARY, bytes(1 << 20)) * 40)  # more than the client buffers
            assert await echo.disconnects.get() == 1006

    run(story)


@pytest.mark.skipif(sys.platform != "linux", reason="needs TCP_USER_TIMEOUT")
def test_a_download_may_pause_for_longer_than_a_websocket(run: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    accepted: list[Any] = []
    add = relay.Connections.add
    monkeypatch.setattr(relay.Connections, "add", lambda self, new: accepted.append(new) or add(self, new))

    def timeout_s() -> float:
        tcp = accepted[-1]._transport.get_extra_info("socket")
        return tcp.getsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT) / 1_000

    async def story(echo: Echo) -> None:
        async with echo.connection() as client:
            client.write(REQUEST)
            await client.response()
            assert STALL_S <= timeout_s() <= 75
        async with echo.socket():
            assert 10 < timeout_s() < 45

    run(story)


def test_only_relayed_requests_are_served(run: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    """Otherwise a local process could avoid TLS, and its client certificates."""
    addresses, connections = [], web_server.Connections
    monkeypatch.setattr(
        web_server, "Connections", lambda *given: addresses.append(given[2]) or connections(*given)
    )

    async def story(echo: Echo) -> None:
        private = socket.socket(socket.AF_UNIX)
        private.connect(addresses[0])
        with closing(Client(*await asyncio.open_unix_connection(sock=private))) as client:
            client.write(b"PROXY TCP6 fd00::1 ::1 1 1\r\n" + REQUEST)
            assert (await client.head()).split()[1] == b"403"
        async with echo.connection() as client:
            client.write(REQUEST)
            assert await client.response() == (200, b"https" if echo.tls else b"http")

    run(story)


class Link:
    """A connection on which the test sets the time."""

    is_congested = is_aborted = False

    def __init__(self) -> None:
        self.written = b""

    def write(self, data: bytes) -> None:
        self.written += data

    def set_reading(self, is_wanted: bool) -> None: ...

    def close(self) -> None: ...

    def abort(self) -> None:
        self.is_aborted = True


def test_a_payload_is_not_mistaken_for_a_frame_wherever_the_input_is_cut() -> None:
    posing = bytes(a ^ b for a, b in zip(frame(BINARY, b"no"), MASK * 2, strict=True))  # a frame once masked
    sent = [b"", posing, b"x" * 126, posing * 2, b"last"]
    frames = [frame(BINARY, each) for each in sent]
    frames[3:4] = frame(BINARY, posing, fin=False), frame(PING), frame(CONT, posing)
    data = b"".join(frames)

    async def received(*segments: bytes) -> list[bytes]:
        messages = []

        async def app(_: Any, receive: Receive, send: Send) -> None:
            await receive()
            await send({"type": "websocket.accept"})
            for each in segments:
                connection.feed(each)
            connection.feed_eof()
            while (event := await receive())["type"] == "websocket.receive":
                messages.append(event["bytes"])

        connection = websocket.WebSocket(Link(), b"key")
        await connection.run(app, {})
        return messages

    async def story() -> None:
        for cut in range(len(data)):
            for size in (1, 2, 6, 8, 14):
                assert await received(data[:cut], data[cut : cut + size], data[cut + size :]) == sent
        assert await received(frames[3], frames[0], frames[-1]) == []  # a message within a message

    asyncio.run(story())


async def seconds_until_cut(sent_bytes: int, *, uploading_s: int = 0) -> float:
    """From a pong, after which `sent_bytes` are sent and no ping is answered."""

    async def app(_: Any, receive: Receive, send: Send) -> None:
        await receive()
        await send({"type": "websocket.accept"})
        await send({"type": "websocket.send", "bytes": bytes(sent_bytes)})
        await receive()

    link, elapsed_s = Link(), 0.0
    connection = websocket.WebSocket(link, b"key")
    running = asyncio.create_task(connection.run(app, {}))
    await asyncio.sleep(0)
    while not link.is_aborted:
        if elapsed_s < uploading_s:
            connection.feed(frame(CONT if elapsed_s else BINARY, b"x", fin=False))
        connection._on_interval()
        elapsed_s += websocket.PING_INTERVAL_S
    await running
    return elapsed_s


def test_a_ping_waits_for_a_slow_link_but_not_for_a_dead_one() -> None:
    assert asyncio.run(seconds_until_cut(0)) == asyncio.run(seconds_until_cut(200_000)) == 45
    for size_bytes in (500_000, 1 << 20, 8 << 20):
        assert asyncio.run(seconds_until_cut(size_bytes)) > size_bytes / 32_000 + 4
    assert asyncio.run(seconds_until_cut(0, uploading_s=130)) > 130

"""Calls on a server: framing, compression, metadata, deadlines, cancellation and failing handlers."""

from __future__ import annotations

import asyncio
import gzip
import random
import zlib

import grpc
import pytest
from grpc import StatusCode
from structlog.testing import capture_logs

from kvraft.transport import compression, fields, request_head
from kvraft.transport.limits import METADATA_BYTES_MAX, SMALL_MESSAGE_BYTES
from kvraft.v1 import kv_pb2
from tests.faults.hostile.http2 import DATA, END_STREAM, frame, message
from tests.unit.transport.simulated import (
    LIMITS,
    PADDED,
    data,
    fields_frame,
    reset,
    serving,
    settle,
    status_of,
)

HELLO = message(b"hello")
GZIP = ("grpc-encoding", "gzip")


def gzipped(body: bytes) -> bytes:
    return message(gzip.compress(body), compressed=True)


async def test_calls_from_one_read_form_one_batch():
    async with serving() as port:
        peer = await port.peer()
        requests = [
            peer.request("Echo", message(b"%d" % n), ("grpc-timeout", f"{n + 1}S")) for n in range(50)
        ]
        await peer.send(*(frames for _, frames in requests))
        assert port.service.batches == [50]
        assert [peer.streams[each].data for each, _ in requests] == [message(b"%d" % n) for n in range(50)]


@pytest.mark.parametrize("method", ["Echo", "Chat"])
@pytest.mark.parametrize("pause_s", [0.0001, 0.01])
async def test_a_request_may_arrive_byte_by_byte(method, pause_s):
    async with serving() as port:
        peer = await port.peer()
        stream_id, frames = peer.request(method, end=False)
        frames += b"".join(data(stream_id, bytes([each])) for each in HELLO) + data(stream_id, b"", end=True)
        for each in frames:
            peer.write(bytes([each]))
            await asyncio.sleep(pause_s)
        assert (peer.streams[stream_id].data, peer.streams[stream_id].code) == (HELLO, StatusCode.OK)


async def test_padding_is_not_part_of_a_message():
    async with serving() as port:
        peer = await port.peer()
        response = await peer.call("Echo", end=False)
        await peer.send(frame(DATA, PADDED | END_STREAM, 1, b"\3" + HELLO + bytes(3)))
        assert response.data == HELLO


MALFORMED = {
    "no message": (b"", (), StatusCode.UNIMPLEMENTED),
    "truncated prefix": (HELLO[:3], (), StatusCode.INTERNAL),
    "truncated message": (HELLO[:-1], (), StatusCode.INTERNAL),
    "invalid flag": (b"\2" + HELLO[1:], (), StatusCode.INTERNAL),
    "largest length": (b"\0\xff\xff\xff\xff", (), StatusCode.RESOURCE_EXHAUSTED),
    "compressed without encoding": (gzipped(b"hello"), (), StatusCode.INTERNAL),
    "not gzip": (message(b"hello", compressed=True), (GZIP,), StatusCode.INTERNAL),
    "truncated gzip": (message(gzip.compress(b"hello")[:-2], compressed=True), (GZIP,), StatusCode.INTERNAL),
    "bytes after gzip": (
        message(gzip.compress(b"hello") + b"x", compressed=True),
        (GZIP,),
        StatusCode.INTERNAL,
    ),
    "unknown encoding": (HELLO, (("grpc-encoding", "snappy"),), StatusCode.UNIMPLEMENTED),
    "timeout without unit": (HELLO, (("grpc-timeout", "10"),), StatusCode.INTERNAL),
    "negative timeout": (HELLO, (("grpc-timeout", "-1S"),), StatusCode.INTERNAL),
    "invalid base64": (HELLO, (("key-bin", "!"),), StatusCode.INTERNAL),
    "large metadata": (HELLO, (("key", "x" * METADATA_BYTES_MAX),), StatusCode.RESOURCE_EXHAUSTED),
    "many fields": (HELLO, (("a", ""),) * 1_000, StatusCode.RESOURCE_EXHAUSTED),
}


@pytest.mark.parametrize("name", MALFORMED)
async def test_a_malformed_request_fails_only_its_call(name):
    body, headers, code = MALFORMED[name]
    async with serving() as port:
        peer = await port.peer()
        response = await peer.call("Echo", body, *headers)
        assert (response.code, response.data) == (code, b"")
        assert (await peer.call("Echo", HELLO)).data == HELLO


@pytest.mark.parametrize(
    ("header", "status"), [((":method", "GET"), "405"), (("content-type", "application/grpc-web"), "415")]
)
async def test_other_protocols_get_an_http_error(header, status):
    async with serving() as port:
        assert (await (await port.peer()).call("Echo", HELLO, header)).fields[":status"] == status


async def test_nul_in_a_header_cannot_forge_a_field():
    async with serving() as port:
        peer = await port.peer()
        response = await peer.call("Echo", HELLO, ("key", "value\0authorization\0forged"))
        assert response.reset_code == fields.PROTOCOL_ERROR
        assert port.service.batches == []


async def test_a_second_header_block_must_end_the_stream():
    async with serving() as port:
        peer = await port.peer()
        ended, unended = await peer.call("Chat", HELLO, end=False), await peer.call("Chat", end=False)
        await peer.send(fields_frame(1, [("a", "b")], end=True), fields_frame(3, [("a", "b")]))
        assert (ended.code, unended.reset_code) == (StatusCode.OK, fields.PROTOCOL_ERROR)


async def test_frames_after_the_end_of_a_request_do_not_repeat_it():
    for extra in (data(1, HELLO, end=True), data(1, b"", end=True), fields_frame(1, [("a", "b")], end=True)):
        async with serving() as port:
            peer = await port.peer()
            await peer.call("Hold", HELLO)
            await peer.send(extra)
            assert len(port.service.held) == 1


async def test_an_undecodable_request_is_not_an_error_of_the_server():
    async def get(request, context):
        return b""

    handler = grpc.unary_unary_rpc_method_handler(get, request_deserializer=kv_pb2.GetRequest.FromString)
    async with serving() as port:
        port.server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler("test", {"Get": handler})])
        with capture_logs() as logs:
            response = await (await port.peer()).call("Get", message(b"\xff"))
        assert (response.code, logs) == (StatusCode.INTERNAL, [])


@pytest.mark.parametrize("size_max", [100, 50_000])
async def test_the_message_limit_is_exact(size_max):
    async with serving(message_bytes_max=size_max) as port:
        peer = await port.peer()
        for encode in (message, gzipped):
            responses = [await peer.call("Echo", encode(bytes(size_max + extra)), GZIP) for extra in (0, 1)]
            await asyncio.sleep(1)
            assert [each.code for each in responses] == [StatusCode.OK, StatusCode.RESOURCE_EXHAUSTED]


async def test_a_stream_may_mix_compressed_and_plain_messages():
    async with serving() as port:
        body = message(zlib.compress(b"one"), compressed=True) + message(b"two")
        response = await (await port.peer()).call("Chat", body, ("grpc-encoding", "deflate"))
        assert response.data == message(b"one") + message(b"two")


async def test_a_compression_bomb_is_not_inflated_beyond_the_limit(monkeypatch):
    sizes = []
    inflate = compression._inflate
    monkeypatch.setattr(
        compression, "_inflate", lambda *args: sizes.append(len(out := inflate(*args))) or out
    )
    async with serving() as port:
        response = await (await port.peer()).call("Echo", gzipped(bytes(8 << 20)), GZIP)
        assert sizes == [SMALL_MESSAGE_BYTES + 1], "the rest is left to a thread"
        await asyncio.sleep(1)
        assert (response.code, max(sizes)) == (StatusCode.RESOURCE_EXHAUSTED, LIMITS.message_bytes_max + 1)


async def test_large_input_without_output_is_not_inflated_in_the_event_loop():
    deflate = zlib.compressobj()
    body = deflate.flush(zlib.Z_SYNC_FLUSH) + b"\0\0\0\xff\xff" * 20_000 + deflate.flush()
    async with serving() as port:
        peer = await port.peer()
        response = await peer.call("Echo", message(body, compressed=True), ("grpc-encoding", "deflate"))
        assert response.code is None
        await asyncio.sleep(1)
        assert (response.code, response.data) == (StatusCode.OK, message(b""))


async def test_messages_that_wait_for_decompression_count_as_held():
    body = gzipped(random.Random(1).randbytes(100_000))
    async with serving() as port:
        peer = await port.peer()
        responses = [await peer.call("Echo", body, GZIP) for _ in range(20)]
        assert port.server.held_bytes > 19 * len(body)
        await asyncio.sleep(1)
        assert {each.code for each in responses} == {StatusCode.OK}


async def test_binary_metadata_may_be_padded_or_joined():
    async with serving() as port:
        await (await port.peer()).call("Hold", HELLO, ("a-bin", "AQ=="), ("b-bin", "Ag, Aw=="), ("c", "text"))
        assert port.service.held[0][0].invocation_metadata() == (
            ("a-bin", b"\1"),
            ("b-bin", b"\2"),
            ("b-bin", b"\3"),
            ("c", "text"),
        )


async def test_the_header_cache_is_bounded():
    async with serving() as port:
        peer = await port.peer()
        for number in range(200):
            assert (await peer.call("Echo", HELLO, ("key", f"{number:10000}"))).code is StatusCode.OK
        assert 0 < sum(map(len, port.server.heads)) <= request_head.CACHE_BYTES_MAX // 2


@pytest.mark.parametrize(
    ("text", "seconds"),
    [("1H", 3_600), ("2M", 120), ("3S", 3), ("400m", 0.4), ("500000u", 0.5), ("60000000n", 0.06)],
)
async def test_every_grpc_timeout_unit_is_parsed(text, seconds):
    async with serving() as port:
        await (await port.peer()).call("Hold", HELLO, ("grpc-timeout", text))
        assert port.service.held[0][1].deadline_s == pytest.approx(seconds, abs=0.001)


async def test_each_call_expires_at_its_own_deadline():
    async with serving() as port:
        peer = await port.peer()
        late = await peer.call("Hang", HELLO, ("grpc-timeout", "3S"))
        batched = await peer.call("Hold", HELLO, ("grpc-timeout", "2S"))
        without_body = await peer.call("Echo", b"", ("grpc-timeout", "1S"), end=False)
        unlimited = await peer.call("Hang", HELLO)
        await asyncio.sleep(0.9)
        for response in (without_body, batched, late):
            assert response.code is None
            await asyncio.sleep(0.2)
            assert response.code is StatusCode.DEADLINE_EXCEEDED
            await asyncio.sleep(0.8)
        calls, stream = port.service.held[0]
        assert not calls.respond(stream, b"too late")
        assert (unlimited.code, port.service.cancelled) == (None, 1)


@pytest.mark.parametrize("method", ["Echo", "Chat"])
async def test_a_deadline_releases_an_unread_response(method):
    async with serving() as port:
        peer = await port.peer(window_bytes=0)
        response = await peer.call(method, HELLO, ("grpc-timeout", "1S"))
        assert port.server.held_bytes > 0
        await asyncio.sleep(1.1)
        assert (response.reset_code, port.server.held_bytes) == (fields.CANCEL, 0)


async def test_a_status_is_sent_without_a_window():
    async with serving() as port:
        assert (await (await port.peer(window_bytes=0)).call("Chat")).code is StatusCode.OK


@pytest.mark.parametrize("how", ["reset", "disconnect"])
async def test_a_cancelled_upload_does_not_look_complete(how):
    events = []
    async with serving() as port:

        @port.method
        async def upload(requests, context):
            try:
                events.extend([each async for each in requests])
            except asyncio.CancelledError:
                events.append("cancelled")
                raise

        peer = await port.peer()
        await peer.call("upload", HELLO, end=False)
        await peer.call("Hold", HELLO)
        if how == "reset":
            await peer.send(reset(1), reset(3))
        else:
            peer.socket.abort()
            await settle()
        assert events == ["cancelled"]
        assert port.service.held[0][1].is_finished


async def test_a_cancelled_generator_is_closed_before_the_server_stops():
    events = []
    async with serving() as port:

        @port.method
        async def download(requests, context):
            try:
                yield bytes(100_000)
            finally:
                await asyncio.sleep(1)
                events.append("closed")

        await (await port.peer(window_bytes=0)).call("download")
    assert events == ["closed"]


async def test_an_exception_is_logged_without_its_text():
    async with serving() as port:

        @port.method
        async def fail(requests, context):
            raise KeyError("secret")

        with capture_logs() as logs:
            response = await (await port.peer()).call("fail")
        assert (response.code, logs[0]["error"]) == (StatusCode.UNKNOWN, "KeyError")
        assert "secret" not in f"{logs}{response}"


@pytest.mark.parametrize("where", ["headers", "trailers", "abort"])
async def test_invalid_response_metadata_fails_the_call(where):
    invalid = [("key", "line\nbreak")]
    async with serving() as port:

        @port.method
        async def respond(requests, context):
            if where == "headers":
                await context.send_initial_metadata(invalid)
            elif where == "abort":
                await context.abort(StatusCode.UNKNOWN, "", invalid)
            context.set_trailing_metadata(invalid)

        response = await (await port.peer()).call("respond")
        assert (response.fields.get(":status"), response.code) == ("200", StatusCode.UNKNOWN)


async def test_a_response_over_the_limit_fails_the_call():
    async with serving(message_bytes_max=10) as port:

        @port.method
        async def download(requests, context):
            yield bytes(11)

        assert await status_of(port.channel().unary_unary("/test/download")(b"")) == (
            StatusCode.RESOURCE_EXHAUSTED,
            "SERVER: Sent message larger than max (11 vs. 10)",
        )


async def test_a_direct_consumer_may_write_and_is_not_reentered():
    events = []
    async with serving() as port:

        @port.method
        async def direct(requests, context):
            def echo(request):
                events.append("begin")
                assert context.try_write(request)
                events.append("end")

            await context.send_initial_metadata(())
            await requests.read_each(echo)

        peer = await port.peer()
        response = await peer.call("direct", end=False)
        body = b"".join(message(b"%d" % number) for number in range(2_000))
        await peer.send(data(1, body, end=True))
        assert (response.code, response.data) == (StatusCode.OK, body)
        assert events == ["begin", "end"] * 2_000


async def test_an_exception_of_a_direct_consumer_reaches_the_handler():
    async with serving() as port:

        @port.method
        async def direct(requests, context):
            try:
                await requests.read_each(int)
            except ValueError:
                await context.abort(StatusCode.INVALID_ARGUMENT)

        peer = await port.peer()
        response = await peer.call("direct", end=False)
        await peer.send(data(1, HELLO))
        await asyncio.sleep(1)
        assert response.code is StatusCode.INVALID_ARGUMENT

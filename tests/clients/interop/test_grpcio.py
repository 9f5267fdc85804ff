"""The cases of gRPC's interoperability specification, between grpcio and the nghttp2 transport.

Its HTTP/2 cases need a scripted server, and are in `tests/unit/transport/test_channel.py`.
"""

from __future__ import annotations

import asyncio
from dataclasses import dataclass
from typing import Any

import grpc
import pytest
import uvloop
from grpc import StatusCode

from kvraft.tls.files import Pem
from kvraft.wire import servers
from tests.clients.interop.service import (
    CA,
    ECHO_INITIAL,
    ECHO_TRAILING,
    Service,
    messages,
    response,
    services,
    serving,
)
from tests.support.fakes.servers import LIMITS, needs_nghttp2

pytestmark = needs_nghttp2

PATIENCE_S = 120
REQUEST_SIZES, RESPONSE_SIZES = (27_182, 8, 1_828, 45_904), (31_415, 9, 2_653, 58_979)
LARGE_REQUEST, LARGE_RESPONSE = 271_828, 314_159
YES = {"value": True}


@dataclass
class Link:
    client: str
    channel: Any
    service: Service

    def __post_init__(self) -> None:
        self.stub = services.TestServiceStub(self.channel)

    async def trailers(self, call):
        return await call.trailing_metadata() if self.client == "grpcio" else call.trailers()


def large_request(**fields):
    return messages.Request(response_size=LARGE_RESPONSE, payload={"body": bytes(LARGE_REQUEST)}, **fields)


def download(request_size: int, *response_sizes: int):
    parts = [{"size": size} for size in response_sizes]
    return messages.Download(payload={"body": bytes(request_size)}, response_parameters=parts)


async def from_queue(queue: asyncio.Queue):
    while (request := await queue.get()) is not None:
        yield request


async def then_wait(*requests):
    for request in requests:
        yield request
    await asyncio.Future()


async def status_of(awaitable) -> tuple[StatusCode, str]:
    try:
        await awaitable
    except grpc.aio.AioRpcError as error:
        return error.code(), error.details()
    except asyncio.CancelledError:  # how grpcio reports a local cancellation
        if asyncio.current_task().cancelling():
            raise
        return StatusCode.CANCELLED, ""
    return StatusCode.OK, ""


async def empty_unary(link):
    assert await link.stub.EmptyCall(messages.Empty()) == messages.Empty()


async def large_unary(link):
    assert await link.stub.UnaryCall(large_request()) == response(LARGE_RESPONSE)


async def concurrent_large_unary(link, count=50):
    for done in asyncio.as_completed([large_unary(link) for _ in range(count)]):
        await done


async def client_compressed_unary(link):
    expecting = large_request(expect_compressed=YES)
    assert (await status_of(link.stub.UnaryCall(expecting)))[0] is StatusCode.INVALID_ARGUMENT
    for algorithm in (grpc.Compression.Gzip, grpc.Compression.Deflate):
        assert await link.stub.UnaryCall(expecting, compression=algorithm) == response(LARGE_RESPONSE)
    await large_unary(link)


async def client_compressed_streaming(link):
    """grpcio cannot switch compression within a stream; the unit tests cover that."""
    requests = [messages.Upload(payload={"body": bytes(n)}, expect_compressed=YES) for n in (27_182, 45_904)]
    assert (await status_of(link.stub.StreamingInputCall(requests)))[0] is StatusCode.INVALID_ARGUMENT
    result = await link.stub.StreamingInputCall(requests, compression=grpc.Compression.Gzip)
    assert result.aggregated_payload_size == 73_086


async def client_streaming(link):
    requests = [messages.Upload(payload={"body": bytes(size)}) for size in REQUEST_SIZES]
    assert (await link.stub.StreamingInputCall(requests)).aggregated_payload_size == 74_922


async def server_streaming(link):
    call = link.stub.StreamingOutputCall(download(0, *RESPONSE_SIZES))
    assert [each async for each in call] == [response(size) for size in RESPONSE_SIZES]


async def ping_pong(link):
    requests = asyncio.Queue()
    call = link.stub.FullDuplexCall(from_queue(requests))
    for request_size, response_size in zip(REQUEST_SIZES, RESPONSE_SIZES, strict=True):
        requests.put_nowait(download(request_size, response_size))
        assert await call.read() == response(response_size)
    requests.put_nowait(None)
    assert await call.read() is grpc.aio.EOF


async def empty_stream(link):
    assert [each async for each in link.stub.FullDuplexCall(iter(()))] == []


async def cancel_after_begin(link):
    call = link.stub.StreamingInputCall(then_wait())
    await link.service.stream_started.wait()
    call.cancel()
    assert (await status_of(call))[0] is StatusCode.CANCELLED
    await link.service.stream_ended.wait()


async def cancel_after_first_response(link):
    call = link.stub.FullDuplexCall(then_wait(download(27_182, 31_415)))
    assert await call.read() == response(31_415)
    call.cancel()
    assert (await status_of(call.read()))[0] is StatusCode.CANCELLED
    await link.service.stream_ended.wait()


async def timeout_on_sleeping_server(link):
    """grpc.aio reports INTERNAL if the deadline passes during a write, so it sends no request."""
    requests = [] if link.client == "grpcio" else [download(27_182)]
    await empty_unary(link)
    for timeout_s in (0.001, 0.05):
        call = link.stub.FullDuplexCall(then_wait(*requests), timeout=timeout_s)
        assert (await status_of(call.read()))[0] is StatusCode.DEADLINE_EXCEEDED


async def custom_metadata(link):
    metadata = ((ECHO_INITIAL, "test_initial_metadata_value"), (ECHO_TRAILING, b"\xab\xab\xab"))
    unary = link.stub.UnaryCall(large_request(), metadata=metadata)
    duplex = link.stub.FullDuplexCall([download(LARGE_REQUEST, LARGE_RESPONSE)], metadata=metadata)
    assert [await unary] == [each async for each in duplex] == [response(LARGE_RESPONSE)]
    for call in (unary, duplex):
        assert (await call.initial_metadata())[ECHO_INITIAL] == metadata[0][1]
        assert (await link.trailers(call))[ECHO_TRAILING] == metadata[1][1]


async def status_code_and_message(link, message="test status message"):
    status = {"code": 2, "message": message}
    unary = link.stub.UnaryCall(messages.Request(response_status=status))
    assert await status_of(unary) == (StatusCode.UNKNOWN, message)
    duplex = link.stub.FullDuplexCall([messages.Download(response_status=status)])
    assert await status_of(duplex.read()) == (StatusCode.UNKNOWN, message)


async def special_status_message(link):
    await status_code_and_message(link, "\t\ntest with whitespace\r\nand Unicode BMP ☺ and non-BMP 😈\t\n")


async def unimplemented_method(link):
    assert (await status_of(link.stub.UnimplementedCall(messages.Empty())))[0] is StatusCode.UNIMPLEMENTED


async def unimplemented_service(link):
    call = services.UnimplementedServiceStub(link.channel).UnimplementedCall(messages.Empty())
    assert (await status_of(call))[0] is StatusCode.UNIMPLEMENTED


CASES = [
    empty_unary,
    large_unary,
    concurrent_large_unary,
    client_streaming,
    server_streaming,
    ping_pong,
    empty_stream,
    cancel_after_begin,
    cancel_after_first_response,
    timeout_on_sleeping_server,
    custom_metadata,
    status_code_and_message,
    special_status_message,
    unimplemented_method,
    unimplemented_service,
]
LINKS = [("grpcio", "nghttp2"), ("nghttp2", "grpcio"), ("nghttp2", "nghttp2")]
with_and_without_tls = pytest.mark.parametrize("tls", [False, True], ids=["plaintext", "tls"])


def open_channel(client: str, address: str, *, tls: bool):
    if client == "nghttp2":
        from kvraft.transport.channel import Channel

        return Channel(address, Pem(None, None, CA.pem) if tls else None, LIMITS)
    if tls:
        return grpc.aio.secure_channel(address, grpc.ssl_channel_credentials(CA.pem))
    return grpc.aio.insecure_channel(address)


def run(case, client: str, server: str, *, tls: bool) -> None:
    async def main() -> None:
        async with (
            asyncio.timeout(PATIENCE_S),
            serving(server, tls=tls) as (service, port),
            open_channel(client, f"127.0.0.1:{port}", tls=tls) as channel,
        ):
            await case(Link(client, channel, service))

    uvloop.run(main())


@with_and_without_tls
@pytest.mark.parametrize(("client", "server"), LINKS)
@pytest.mark.parametrize("case", CASES)
def test_grpcio_interop_case_passes(case, client, server, tls):
    run(case, client, server, tls=tls)


@with_and_without_tls
@pytest.mark.parametrize("case", [client_compressed_unary, client_compressed_streaming])
def test_compressed_requests_interoperate_with_grpcio(case, tls):
    """A `Channel` does not compress requests."""
    run(case, "grpcio", "nghttp2", tls=tls)


@pytest.mark.sampled
@pytest.mark.acceptance
@with_and_without_tls
@pytest.mark.parametrize(("client", "server"), LINKS)
def test_concurrent_large_unary_calls_succeed_at_the_specified_size(client, server, tls, monkeypatch):
    # A grpcio server cancels the calls that its busy event loop has not accepted within 30 s.
    patience = ("grpc.server_max_unrequested_time_in_server", PATIENCE_S)
    monkeypatch.setattr(servers, "SERVER_OPTIONS", (*servers.SERVER_OPTIONS, patience))
    run(lambda link: concurrent_large_unary(link, 1_000), client, server, tls=tls)

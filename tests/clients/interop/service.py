"""The interoperability service, on a server of either transport."""

from __future__ import annotations

import asyncio
import importlib
import sys
from contextlib import asynccontextmanager
from unittest import mock

import grpc

from kvraft.tls.files import Pem
from tests.support.certificates import issue
from tests.support.fakes.servers import new_server

importlib.import_module("grpc_tools.protoc")
with mock.patch.object(sys, "path", ["."]):  # protoc's search path, which must be ASCII
    messages, services = grpc.protos_and_services("tests/clients/interop/service.proto")

ECHO_INITIAL, ECHO_TRAILING = "x-grpc-test-echo-initial", "x-grpc-test-echo-trailing-bin"
CA = issue(None, ca_name="interop")
_LEAF = issue(CA)
_CODES = {code.value[0]: code for code in grpc.StatusCode}


def response(size: int):
    return messages.Response(payload={"body": bytes(size)})


class Service:
    """The handlers, which use only what the contexts of both transports offer, except `was_compressed`."""

    def __init__(self) -> None:
        self.stream_started, self.stream_ended = asyncio.Event(), asyncio.Event()

    async def empty(self, request, context):
        return messages.Empty()

    def empty_batch(self, calls) -> None:
        for stream, _ in calls.requests:
            calls.respond(stream, b"")
        calls.flush()

    async def unary(self, request, context):
        await _echo_metadata(context)
        await _check_compression(request, context)
        await _echo_status(request, context)
        return response(request.response_size)

    async def upload(self, requests, context):
        self.stream_started.set()
        size = 0
        try:
            async for request in requests:
                await _check_compression(request, context)
                size += len(request.payload.body)
        finally:
            self.stream_ended.set()
        if not size:
            # Only cancel_after_begin uploads nothing. grpc-go half-closes the stream after it has cancelled
            # the call, and would report a response that arrived before it had sent the reset.
            await asyncio.Event().wait()
        return messages.UploadResult(aggregated_payload_size=size)

    async def download(self, request, context):
        for part in request.response_parameters:
            yield response(part.size)

    async def duplex(self, requests, context):
        try:
            await _echo_metadata(context)
            async for request in requests:
                await _echo_status(request, context)
                for part in request.response_parameters:
                    yield response(part.size)
        finally:
            self.stream_ended.set()

    def handlers(self) -> grpc.GenericRpcHandler:
        methods = {
            "EmptyCall": (grpc.unary_unary_rpc_method_handler, self.empty, messages.Empty),
            "UnaryCall": (grpc.unary_unary_rpc_method_handler, self.unary, messages.Request),
            "StreamingInputCall": (grpc.stream_unary_rpc_method_handler, self.upload, messages.Upload),
            "StreamingOutputCall": (grpc.unary_stream_rpc_method_handler, self.download, messages.Download),
            "FullDuplexCall": (grpc.stream_stream_rpc_method_handler, self.duplex, messages.Download),
        }
        return grpc.method_handlers_generic_handler(
            "grpc.testing.TestService",
            {
                name: shape(behavior, request.FromString, lambda each: each.SerializeToString())
                for name, (shape, behavior, request) in methods.items()
            },
        )


async def _echo_metadata(context) -> None:
    metadata = list(context.invocation_metadata())
    context.set_trailing_metadata([(key, value) for key, value in metadata if key == ECHO_TRAILING])
    if initial := [(key, value) for key, value in metadata if key == ECHO_INITIAL]:
        await context.send_initial_metadata(initial)


async def _echo_status(request, context) -> None:
    if request.response_status.code:
        await context.abort(_CODES[request.response_status.code], request.response_status.message)


async def _check_compression(request, context) -> None:
    if request.expect_compressed.value and not context.was_compressed:
        await context.abort(grpc.StatusCode.INVALID_ARGUMENT, "the request was not compressed")


@asynccontextmanager
async def serving(transport: str, *, tls: bool):
    """Yields the service and its port on 127.0.0.1."""
    service, server = Service(), new_server(transport)
    server.add_generic_rpc_handlers([service.handlers()])
    if transport == "nghttp2":
        server.add_unary_handlers({"/grpc.testing.TestService/EmptyCall": service.empty_batch})
    if not tls:
        port = server.add_insecure_port("127.0.0.1:0")
    elif transport == "nghttp2":
        port = server.add_port("127.0.0.1:0", lambda: Pem(_LEAF.pem, _LEAF.key_pem, None))
    else:
        port = server.add_secure_port(
            "127.0.0.1:0", grpc.ssl_server_credentials([(_LEAF.key_pem, _LEAF.pem)])
        )
    await server.start()
    try:
        yield service, port
    finally:
        await server.stop(None)

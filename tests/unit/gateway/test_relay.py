"""Relayed streams: the verdict when one ends early, and the policy inside a Pipeline."""

from __future__ import annotations

import asyncio
import base64
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import grpc.aio
import pytest
from google.protobuf.message import Message
from google.rpc import error_details_pb2, status_pb2

from kvraft.api import media_uris
from kvraft.api.errors import RequestError
from kvraft.api.reasons import Reason
from kvraft.gateway import pipeline_policy, relay
from kvraft.gateway.calls import Shared
from kvraft.gateway.grpc_frames import PREFIX_BYTES, framed
from kvraft.gateway.metrics import METHOD
from kvraft.proxy.backend import Backend
from kvraft.proxy.policy import Policy
from kvraft.v1.kv_pb2 import PutRequest
from kvraft.v1.pipeline_pb2 import BatchCallRequest, PipelineRequest, PipelineResponse
from kvraft.wire.status import to_status
from tests.support.fakes.client_port import client_port
from tests.support.large_requests import delimited
from tests.unit.rpc.fake_node import FakeNode

PUT, DELETE = {"put": {"key": b"a"}}, {"delete": {"key": b"a"}}
WRITES = {
    "Pipeline": PipelineRequest(writes={"commands": [PUT]}),
    "BatchCall": BatchCallRequest(
        calls=[{"method": "/kvraft.v1.KvService/Put", "request": PutRequest(key=b"a").SerializeToString()}]
    ),
}


class Stream:
    """The caller's side of a relayed stream."""

    def __init__(self, shared: Shared, node: FakeNode) -> None:
        self.shared, self.node = shared, node
        self.incoming, self.outgoing = asyncio.Queue[Any](), asyncio.Queue[Any]()

    def send(self, request: Message | bytes) -> None:
        body = request if isinstance(request, bytes) else framed(request.SerializeToString())
        self.incoming.put_nowait({"type": "http.request", "body": body, "more_body": True})

    async def call(self, **batch: Any) -> PipelineResponse:
        self.send(PipelineRequest(**batch))
        while "body" not in (event := await self.outgoing.get()):
            pass
        return PipelineResponse.FromString(event["body"][PREFIX_BYTES:])

    async def end(self) -> tuple[str, dict[str, str]]:
        details = None
        while details is None:
            details = dict((await self.outgoing.get()).get("headers", ())).get(b"grpc-status-details-bin")
        status = status_pb2.Status.FromString(base64.b64decode(details + b"=="))
        info = error_details_pb2.ErrorInfo.FromString(status.details[0].value)
        assert info.metadata["applied"] == "no" or "nothing was applied" not in status.message
        return info.reason, dict(info.metadata)


@asynccontextmanager
async def opened(method: str, policy: Policy | None = None) -> AsyncIterator[Stream]:
    server, node = grpc.aio.server(), FakeNode()
    client_port(server, node)
    backend = Backend(f"127.0.0.1:{server.add_insecure_port('127.0.0.1:0')}", None, 60.0, policy)
    await server.start()
    stream = Stream(Shared(backend), node)
    scope = {"path": f"/kvraft.v1.PipelineService/{method}", "headers": [], METHOD: method}
    try:
        async with asyncio.timeout(60), asyncio.TaskGroup() as tasks:
            tasks.create_task(relay.serve(stream.shared, scope, stream.incoming.get, stream.outgoing.put))
            yield stream
            stream.incoming.put_nowait({"type": "http.disconnect"})
        assert stream.shared.budget.used_bytes == 0
    finally:
        await backend.close()
        await server.stop(None)


@pytest.mark.parametrize("method", WRITES)
@pytest.mark.parametrize(
    ("frame", "reason"),
    [(None, "SHUTTING_DOWN"), (b"\0\x7f\0\0\0", "MESSAGE_TOO_LARGE"), (b"\1\0\0\0\0", "INVALID_ARGUMENT")],
)
def test_a_write_in_flight_has_an_unknown_outcome(
    monkeypatch: pytest.MonkeyPatch, method: str, frame: bytes | None, reason: str
) -> None:
    async def story() -> None:
        async with opened(method) as stream:
            proposed = asyncio.Event()
            monkeypatch.setattr(stream.node, "write", lambda *_, **__: proposed.set() or asyncio.Future())
            stream.send(WRITES[method])
            await proposed.wait()
            if frame is None:
                stream.shared.streams.end_present()
            else:
                stream.send(frame)
            assert await stream.end() == (reason, {"applied": "unknown"})

    asyncio.run(story())


def test_a_stream_without_writes_in_flight_leaves_no_doubt() -> None:
    async def story() -> None:
        async with opened("Pipeline") as stream:
            assert (await stream.call(writes={"commands": [PUT]})).results
            stream.shared.streams.end_present()
            assert await stream.end() == ("SHUTTING_DOWN", {"applied": "no"})
        async with opened("Pipeline", Policy(methods=())) as stream:
            assert await stream.end() == ("FORBIDDEN", {"applied": "no", "unread": "true"})

    asyncio.run(story())


def test_a_batch_past_a_limit_is_not_forwarded() -> None:
    async def story() -> None:
        async with opened("Pipeline") as stream:
            stream.send(framed(delimited(2, delimited(2, b"") * 2_000_000) + b"\x08\x07"))
            while "body" not in (event := await stream.outgoing.get()):
                pass
            refused = PipelineResponse.FromString(event["body"][PREFIX_BYTES:])
            assert (refused.tag, refused.error.field) == (7, "writes.commands")
            assert not refused.HasField("header"), "a node would set it"
            assert (await stream.call(writes={"commands": [PUT]})).results

    asyncio.run(story())


def test_the_policy_filters_the_operations_of_a_pipeline() -> None:
    async def story() -> None:
        async with opened("Pipeline", Policy(methods=("Pipeline", "Put", "Get"))) as stream:
            for forbidden in (DELETE, {"user_data": {"erase_user": {"user_id": "ann"}}}):
                refused = await stream.call(tag=300, writes={"commands": [PUT, forbidden]})
                error = refused.error
                assert (refused.tag, error.reason, error.field) == (300, "FORBIDDEN", "writes.commands[1]")
            assert not (await stream.call(reads={"keys": [b"a"]})).values[0].HasField("kv")
            assert (await stream.call(writes={"commands": [PUT]})).results
            stream.shared.backend.follow(Policy(methods=("Pipeline", "Put")))
            assert (await stream.call(reads={"keys": [b"a"]})).error.reason == "FORBIDDEN"

    asyncio.run(story())


@pytest.mark.parametrize(
    "batch", [{"writes": {"commands": [PUT] * 1_000}}, {"reads": {"keys": [b"a"] * 1_000}}]
)
def test_each_operation_counts_against_the_rate(batch: dict[str, Any]) -> None:
    allowance, encoded = (
        Policy(requests_per_second=5).allowance(),
        PipelineRequest(**batch).SerializeToString(),
    )
    first, second = (asyncio.run(pipeline_policy.refusal(allowance, encoded)) for _ in range(2))
    assert (first, PipelineResponse.FromString(second).error.reason) == (None, "RATE_LIMITED")


def test_a_policy_that_lists_only_the_pipeline_allows_none_of_its_operations() -> None:
    async def story() -> None:
        async with opened("Pipeline", Policy(methods=("Pipeline", "PullMessages"))) as stream:
            assert (await stream.call(writes={"commands": [PUT]})).error.reason == "FORBIDDEN"
            assert (await stream.call(reads={"keys": [b"a"]})).error.reason == "FORBIDDEN"

    asyncio.run(story())


@pytest.mark.parametrize("is_accepted", [False, True])
def test_the_content_of_an_upload_waits_until_the_node_accepts_it(is_accepted: bool) -> None:
    """gRPC replaces a refusal that crosses a write with an internal error, which looks like a lost node."""
    chunk, count, received = framed(bytes(10_000)), 200, []

    async def upload(requests: AsyncIterator[bytes], context: grpc.aio.ServicerContext) -> None:
        await anext(requests)
        if is_accepted:
            await context.send_initial_metadata((media_uris.ACCEPTED,))
            received.extend([await anext(requests) for _ in range(count - 1)])
        status = to_status(RequestError.of(Reason.MEDIA_TOO_LARGE))
        await context.abort(status.code, status.details, status.trailing_metadata)

    async def story() -> None:
        server, handlers = grpc.aio.server(), {"UploadMedia": grpc.stream_unary_rpc_method_handler(upload)}
        server.add_generic_rpc_handlers(
            [grpc.method_handlers_generic_handler("kvraft.v1.MediaService", handlers)]
        )
        client_port(server, node := FakeNode())  # the handler above takes precedence
        backend = Backend(f"127.0.0.1:{server.add_insecure_port('127.0.0.1:0')}", None, 60.0, None)
        await server.start()
        scope = {"path": "/kvraft.v1.MediaService/UploadMedia", "headers": [], METHOD: "UploadMedia"}
        try:
            for _ in range(1 if is_accepted else 20):
                stream = Stream(Shared(backend), node)
                for _ in range(count):
                    stream.send(chunk)
                async with asyncio.timeout(60):
                    await relay.serve(stream.shared, scope, stream.incoming.get, stream.outgoing.put)
                    assert (await stream.end())[0] == "MEDIA_TOO_LARGE"
        finally:
            await backend.close()
            await server.stop(None)

    asyncio.run(story())
    assert len(received) == (count - 1 if is_accepted else 0)

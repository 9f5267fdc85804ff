"""Calls that travel as one BatchCall end as they would have alone."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from hashlib import sha256
from typing import Any, NamedTuple

import grpc.aio
import pytest
from google.protobuf.message import Message
from google.rpc import code_pb2, status_pb2

from kvraft.api.errors import RequestError
from kvraft.api.limits import BATCH_CALL_MAX
from kvraft.api.reasons import Reason
from kvraft.client.errors import KvraftError
from kvraft.gateway.grpc_frames import timeout_s
from kvraft.internal.v1 import row_pb2
from kvraft.machine.users.core import keys
from kvraft.proxy.backend import Backend, Caller
from kvraft.rpc.admission import calls
from kvraft.rpc.batching import batch_call
from kvraft.v1 import auth_pb2, common_pb2, kv_pb2, message_pb2, pipeline_pb2, pipeline_pb2_grpc, session_pb2
from tests.faults.hostile import http2
from tests.support.fakes.client_port import client_port
from tests.unit.rpc.fake_node import FakeNode

ALL = kv_pb2.RangeRequest()
KEYED = kv_pb2.PutRequest(key=b"a", value=b"1", request_id={"idempotency_key": bytes(16)})
ASKED = [
    KEYED,
    kv_pb2.PutRequest(key=b"b", request_id=KEYED.request_id),
    ALL,
    kv_pb2.RangeRequest(page_size=1 << 20),
    kv_pb2.GetRequest(key=b"a", consistency=common_pb2.CONSISTENCY_AT_LEAST, min_revision=1),
    message_pb2.GetQueueRequest(user_id="bob", device_id="phone"),
    message_pb2.PullMessagesRequest(user_id="bob", device_id="phone"),
    session_pb2.GetPresenceRequest(user_ids=["bob"]),
]


class Served(NamedTuple):
    node: FakeNode
    calls: calls.Calls
    caller: Caller
    address: str

    async def ask(self, request: Message) -> Any:
        try:
            return await self.caller.call(request)
        except KvraftError as error:
            return error.reason, error.applied, type(error), str(error)

    async def together(self, *requests: Message) -> list[Any]:
        """Behind one that leaves alone."""
        return (await asyncio.gather(*map(self.ask, (kv_pb2.RangeRequest(keys_only=True), *requests))))[1:]


async def until(holds: Callable[[], object]) -> None:
    async with asyncio.timeout(20):
        while True:
            await asyncio.sleep(0)
            if holds():
                return


@asynccontextmanager
async def serving(token: str = "") -> AsyncIterator[Served]:
    server, node = grpc.aio.server(), FakeNode()
    port = client_port(server, node)
    address = f"127.0.0.1:{server.add_insecure_port('127.0.0.1:0')}"
    await server.start()
    backend = Backend(address, None, 20.0)
    try:
        yield Served(node, port.gate.calls, await backend.caller(token), address)
    finally:
        await backend.close()
        await server.stop(None)


@pytest.mark.parametrize(
    ("token", "refusal"),
    [("", "IDEMPOTENCY_KEY_REUSED"), ("viewer", "FORBIDDEN"), ("nobody", "CREDENTIALS_INVALID")],
)
def test_batched_calls_have_their_own_responses_permissions_and_errors(token: str, refusal: str) -> None:
    rights = {
        keys.AUTH: row_pb2.AuthRow(enabled=bool(token), revision=1),
        keys.principal_key("ann"): auth_pb2.Principal(name="ann", roles=["viewer"]),
        keys.token_key(sha256(b"viewer").digest()): auth_pb2.Token(principal="ann"),
    }

    async def story() -> None:
        async with serving(token) as served:
            for row_key, row in rights.items():
                served.node.state.put(row_key, row.SerializeToString(), None)
            batches = served.calls.meters.calls["BatchCall"]
            alone = [await served.ask(request) for request in ASKED]
            assert alone[1][:2] == (refusal, "no")
            assert not batches.ended
            assert await served.together(*ASKED * 20) == alone * 20
            assert batches.in_flight + batches.ended.total() == 2

    asyncio.run(story())


def test_slow_batched_call_delays_no_other_and_is_unknown_if_the_batch_ends(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async def story() -> None:
        async with serving() as served:
            monkeypatch.setattr(served.node, "write", lambda *_, **__: asyncio.Future())
            numbered = kv_pb2.PutRequest(key=b"a", request_id={"client_id": 1, "sequence": 1})
            first, slow, beside = (asyncio.create_task(served.ask(each)) for each in (ALL, numbered, ALL))
            assert await first == await beside == await served.ask(ALL)
            (batch,) = served.calls.streams
            batch.refuse(RequestError.of(Reason.RIGHTS_CHANGED))  # which says "not applied"
            assert (await slow)[:2] == ("CONNECTION_LOST", "unknown")
            await until(lambda: served.calls.in_flight.taken == 0)

    asyncio.run(story())


def test_batched_responses_beyond_the_byte_budget_fail_as_overloaded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(calls, "UNREAD_BYTES_MAX", 24 << 20)
    write = batch_call.write

    async def story() -> None:
        async def write_once_full(*arguments: Any) -> None:
            """A slow node runs few calls per turn, so its responses could leave as fast as they arise."""
            await until(lambda: served.calls.full)
            monkeypatch.setattr(batch_call, "write", write)
            await write(*arguments)

        monkeypatch.setattr(batch_call, "write", write_once_full)
        async with serving() as served:
            await served.ask(kv_pb2.PutRequest(key=b"a", value=bytes(1 << 20)))
            told = await served.together(*[ALL] * 40)
            assert {each[0] for each in told if isinstance(each, tuple)} == {"OVERLOADED"}
            assert sum(isinstance(each, kv_pb2.RangeResponse) for each in told) >= 5

    asyncio.run(story())


def test_batch_accepts_only_a_limited_number_of_unary_api_calls() -> None:
    async def story() -> None:
        async with serving() as served, grpc.aio.insecure_channel(served.address) as channel:

            async def codes(*paths: str) -> list[int]:
                request = pipeline_pb2.BatchCallRequest(calls=[{"method": p, "request": b"?"} for p in paths])
                call = pipeline_pb2_grpc.PipelineServiceStub(channel).BatchCall(request)
                answers = [each async for response in call for each in response.answers]
                return [status_pb2.Status.FromString(each.status).code for each in answers]

            strange = "", "/kvraft.v1.PipelineService/BatchCall", "/grpc.health.v1.Health/Check"
            assert await codes(*strange) == [code_pb2.UNIMPLEMENTED] * 3
            assert await codes("/kvraft.v1.KvService/Get") == [code_pb2.INVALID_ARGUMENT]
            for count, problem in ((0, "at least 1"), (BATCH_CALL_MAX + 1, "at most 128")):
                with pytest.raises(grpc.aio.AioRpcError, match=problem):
                    await codes(*[""] * count)

    asyncio.run(story())


def test_unread_response_counts_while_grpc_buffers_it(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("kvraft.rpc.admission.sending.READER_TIMEOUT_S", 0.01)
    request = pipeline_pb2.BatchCallRequest(calls=[{"method": "/kvraft.v1.KvService/Range"}])

    async def story() -> None:
        async with serving() as served:
            await served.ask(kv_pb2.PutRequest(key=b"a", value=bytes(1 << 20)))
            with http2.Connection(served.address, window_bytes=0) as connection:
                connection.open("/kvraft.v1.PipelineService/BatchCall", request.SerializeToString())
                await until(lambda: served.calls.unread_bytes.taken)
                await asyncio.sleep(0.1)  # by the same clock as the handler, which has given up then
                assert served.calls.unread_bytes.taken > 1 << 20
            await until(lambda: not served.calls.unread_bytes.taken)

    asyncio.run(story())


def test_batched_calls_accept_the_maximum_grpc_timeout() -> None:
    async def story() -> None:
        async with serving() as served, asyncio.timeout(20):
            longest_s = timeout_s({b"grpc-timeout": b"99999999H"})
            await asyncio.gather(*(served.caller.call(ALL, longest_s) for _ in range(3)))

    asyncio.run(story())

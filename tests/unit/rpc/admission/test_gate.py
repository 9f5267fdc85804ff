"""What the client port says to clients that break the rules of gRPC, and what one of them may cost."""

from __future__ import annotations

import asyncio
import gc
import types
import weakref
from collections.abc import Awaitable, Callable

import grpc
import grpc.aio
import pytest
from google.protobuf.descriptor import MethodDescriptor
from google.rpc import error_details_pb2
from grpc_status import rpc_status

from kvraft.api import errors
from kvraft.api.reasons import UNREAD
from kvraft.node.connection_limits import ConnectionLimit
from kvraft.v1 import kv_pb2, pipeline_pb2
from tests.faults.hostile.http2 import HEADERS, RST_STREAM, Connection, message
from tests.support.fakes.client_port import client_port
from tests.support.fakes.servers import needs_nghttp2, new_server
from tests.unit.rpc.conftest import Failed, Service
from tests.unit.rpc.fake_node import FakeNode, put_rows
from tests.unit.rpc.whole_port import SERVICES, Port

METHODS = [method for service in SERVICES.values() for method in service.methods]
NONSENSE = b"\x0a\xff\xff\xff\xff\x0f nonsense"
PATIENCE_S = 20


def path(method: MethodDescriptor) -> str:
    return f"/{method.containing_service.full_name}/{method.name}"


async def outcome(channel: grpc.aio.Channel, called: str, *bodies: bytes) -> grpc.aio.AioRpcError:
    """What a call of raw bytes ends with."""

    async def requests():  # type: ignore[no-untyped-def]
        for body in bodies:
            yield body

    async with asyncio.timeout(PATIENCE_S):
        call = channel.stream_stream(called)(requests())
        with pytest.raises(grpc.aio.AioRpcError) as failed:
            await call.read()
    return failed.value


async def refusal_of(channel: grpc.aio.Channel, called: str, metadata=()) -> grpc.aio.AioRpcError:
    """Sends nothing: a refusal does not wait for it, and gRPC loses the status if a write crosses it."""
    with pytest.raises(grpc.aio.AioRpcError) as failed:
        await channel.stream_stream(called)(metadata=metadata).read()
    return failed.value


def info(error: grpc.aio.AioRpcError) -> error_details_pb2.ErrorInfo:
    status = rpc_status.from_call(error)
    assert status is not None, error
    found = error_details_pb2.ErrorInfo()
    assert status.details[0].Unpack(found)
    return found


@pytest.mark.parametrize("method", METHODS, ids=lambda method: method.full_name)
@pytest.mark.parametrize("bodies", [(NONSENSE,), ()], ids=["nonsense", "nothing"])
def test_malformed_request_is_refused_as_invalid_argument(
    runner: asyncio.Runner, port: Port, method: MethodDescriptor, bodies: tuple[bytes, ...]
) -> None:
    if not bodies and method.client_streaming:
        return  # may well ask for nothing
    channel = port.channel
    error = runner.run(outcome(channel, path(method), *bodies))
    assert error.code() is grpc.StatusCode.INVALID_ARGUMENT, error
    assert (info(error).reason, info(error).metadata["applied"]) == ("INVALID_ARGUMENT", "no")


@pytest.mark.parametrize(
    "called",
    ["/kvraft.v1.KvService/Nothing", "/kvraft.internal.v1.RaftService/RequestVote", "/nothing/Nothing", "/"],
)
def test_unimplemented_method_is_reported_as_not_applied(
    runner: asyncio.Runner, port: Port, called: str
) -> None:
    error = runner.run(refusal_of(port.channel, called))
    assert error.code() is grpc.StatusCode.UNIMPLEMENTED
    assert (info(error).reason, info(error).metadata["applied"]) == ("UNIMPLEMENTED", "no")


def test_a_call_with_hundreds_of_headers_is_refused(runner: asyncio.Runner, port: Port) -> None:
    error = runner.run(refusal_of(port.channel, "/kvraft.v1.KvService/Get", (("a", ""),) * 200))
    assert (info(error).reason, info(error).metadata["applied"]) == ("INVALID_ARGUMENT", "no")


def test_pipeline_answers_requests_before_a_malformed_one(service: Service) -> None:
    put = pipeline_pb2.PipelineRequest(tag=7, writes={"commands": [{"put": {"key": b"k", "value": b"v"}}]})

    async def requests():  # type: ignore[no-untyped-def]
        yield put.SerializeToString()
        yield NONSENSE

    async def story() -> None:
        call = service.channel.stream_stream("/kvraft.v1.PipelineService/Pipeline")(requests())
        answer = pipeline_pb2.PipelineResponse.FromString(await call.read())
        assert (answer.tag, answer.results[0].revision) == (7, 1)
        with pytest.raises(grpc.aio.AioRpcError):
            await call.read()
        assert await call.code() is grpc.StatusCode.INVALID_ARGUMENT

    service.runner.run(story())


def test_only_a_stream_refused_at_opening_is_marked_unread(service: Service) -> None:
    """The same refusal is told to those whose writes were under way."""
    refusal = service.node.refusal = errors.diverged()
    refused = service.runner.run(refusal_of(service.channel, "/kvraft.v1.PipelineService/Pipeline"))
    assert (info(refused).reason, info(refused).metadata[UNREAD]) == ("DIVERGED", "true")
    assert refusal.metadata == {}


# --- answers that nobody takes ---------------------------------------------------------------------


def untaken(service: Service, story: Callable[[Connection], Awaitable[None]]) -> None:
    """A connection that gives no stream a window for its answers."""

    async def run() -> None:
        with Connection(service.address, window_bytes=0) as connection:
            await story(connection)

    service.runner.run(run())


async def frames(connection: Connection, kind: int, count: int) -> None:
    """Waits for so many."""
    seen = 0
    while seen < count:
        frame = await asyncio.to_thread(connection.receive)
        assert frame is not None
        seen += frame.kind == kind


async def until(condition: Callable[[], bool]) -> None:
    async with asyncio.timeout(PATIENCE_S):
        while not condition():  # noqa: ASYNC110 - of the server's, which tells nobody
            await asyncio.sleep(0.005)


def test_unread_responses_are_bounded_and_others_are_served(service: Service) -> None:
    (key,) = put_rows(service.node, 1, value=b"v" * 100_000)
    get = kv_pb2.GetRequest(key=key)
    held = service.gate.calls.unread_bytes = ConnectionLimit(1_000_000)

    async def story(connection: Connection) -> None:
        for _ in range(50):
            connection.open("/kvraft.v1.KvService/Get", get.SerializeToString(), end=True)
        await frames(connection, HEADERS, 50)
        assert 400_000 < held.taken <= 500_000
        assert (await service.kv.Get(get)).kv.value == b"v" * 100_000
        connection.send(b"".join(connection.reset(number) for number in range(1, 100, 2)))
        await until(lambda: not held.taken)

    untaken(service, story)
    assert not service.gate.calls.in_flight.taken


def test_connection_over_its_unread_budget_gets_no_new_responses(service: Service) -> None:
    """Until one that waits is taken, or given up."""
    (key,) = put_rows(service.node, 1, value=b"v" * 100_000)
    get = kv_pb2.GetRequest(key=key).SerializeToString()
    service.gate.calls.unread_bytes = ConnectionLimit(350_000)

    async def story(connection: Connection) -> None:
        connection.open("/kvraft.v1.KvService/Get", get, end=True)
        await until(lambda: service.gate.calls.unread_bytes.taken > 0)
        for _ in range(20):
            connection.open("/kvraft.v1.KvService/Get", get, end=True)
        await frames(connection, HEADERS, 21)
        assert len(service.node.waits) == 2
        connection.send(connection.reset(1))
        await until(lambda: not service.gate.calls.unread_bytes.taken)
        connection.open("/kvraft.v1.KvService/Get", get, end=True)
        await until(lambda: service.gate.calls.unread_bytes.taken > 0)

    untaken(service, story)


def test_write_with_an_oversized_response_reports_an_unknown_outcome(service: Service) -> None:
    put_rows(service.node, 1, value=b"v" * 100_000, prefix=b"k")
    service.gate.calls.unread_bytes = ConnectionLimit(100_000)
    put = kv_pb2.PutRequest(key=b"k000000", value=b"new", return_previous=True)
    with pytest.raises(Failed) as failed:
        service.call(service.kv.Put, put)
    assert (failed.value.reason, failed.value.applied) == ("ANSWER_TOO_LARGE", "unknown")
    assert service.call(service.kv.Get, kv_pb2.GetRequest(key=b"k000000")).kv.value == b"new"


def test_pipeline_applies_backpressure_while_responses_are_unread(service: Service) -> None:
    keys = put_rows(service.node, 3, value=b"v" * (1 << 20))
    read = pipeline_pb2.PipelineRequest(tag=1, reads={"keys": keys}).SerializeToString()
    held = service.gate.calls.unread_bytes

    async def story(connection: Connection) -> None:
        number = connection.open("/kvraft.v1.PipelineService/Pipeline")
        connection.send(b"".join(connection.data(number, message(read)) for _ in range(60)))
        await until(lambda: held.taken > 0)
        for _ in range(20):
            await asyncio.sleep(0.005)
            assert held.taken < 8 << 20

    untaken(service, story)
    service.runner.run(until(lambda: not held.taken))


def test_connection_that_reads_nothing_is_closed(service: Service, monkeypatch: pytest.MonkeyPatch) -> None:
    (key,) = put_rows(service.node, 1, value=b"v" * 100_000)
    monkeypatch.setattr("kvraft.rpc.admission.calls.STALL_TIMEOUT_S", 0.05)
    monkeypatch.setattr("kvraft.rpc.admission.calls.IDLE_BYTES_MAX", 150_000)
    get = kv_pb2.GetRequest(key=key).SerializeToString()

    async def story(connection: Connection) -> None:
        for _ in range(2):
            connection.open("/kvraft.v1.KvService/Get", get, end=True)
        while await asyncio.to_thread(connection.receive) is not None:
            pass
        await until(lambda: not service.gate.calls.unread_bytes.taken)

    untaken(service, story)
    assert service.call(service.kv.Get, kv_pb2.GetRequest(key=key)).kv.key == key


def test_a_call_beyond_its_connections_share_is_refused_before_its_request(service: Service) -> None:
    service.gate.calls.in_flight = ConnectionLimit(6)

    async def story(connection: Connection) -> None:
        for _ in range(4):
            connection.open("/kvraft.v1.KvService/Put")
        await frames(connection, RST_STREAM, 1)
        assert service.gate.calls.in_flight.taken == 3
        await service.kv.Put(kv_pb2.PutRequest(key=b"k", value=b"v"))

    untaken(service, story)


# --- what calls leave behind -----------------------------------------------------------------------


def kept_frames(service: Service, called: Callable[[], object]) -> list[str]:
    """The node's functions whose frames, with all that is in them, are there after a call without a
    collection."""
    gc.collect()
    gc.disable()
    before = frames_of_the_node()
    try:
        called()
        service.call(service.kv.Get, kv_pb2.GetRequest(key=b"k"))  # gRPC keeps the call that came last
        service.runner.run(until(lambda: not service.gate.calls.in_flight.taken))
        return [frame.f_code.co_name for key, frame in frames_of_the_node().items() if key not in before]
    finally:
        gc.enable()


def frames_of_the_node() -> dict[int, types.FrameType]:
    """All of its functions' that are there now, by their identity; other tests may have left some."""
    frames = [each for each in gc.get_objects() if isinstance(each, types.FrameType)]
    return {id(each): each for each in frames if each.f_globals.get("__name__", "").startswith("kvraft.")}


REFUSED = {
    "by a handler": ("/kvraft.v1.KvService/Put", kv_pb2.PutRequest(value=b"v" * 1_000).SerializeToString()),
    "on a stream": ("/kvraft.v1.PipelineService/Pipeline", NONSENSE),
    "of another kind": ("/kvraft.v1.KvService/StreamRange", NONSENSE),
    "as nonsense": ("/kvraft.v1.KvService/Put", NONSENSE),
    "by its method": ("/kvraft.v1.KvService/Nothing", b""),
}


@pytest.mark.parametrize(("called", "body"), REFUSED.values(), ids=REFUSED)
def test_refused_call_is_freed_without_garbage_collection(service: Service, called: str, body: bytes) -> None:
    kept = kept_frames(service, lambda: service.runner.run(outcome(service.channel, called, body)))
    assert set(kept) <= {"serve_with_status"}  # the gate's own, which holds nothing any more


def test_a_call_that_is_cancelled_in_a_wait_is_freed_without_garbage_collection() -> None:
    """From Python 3.14, the frame of `asyncio.wait` refers to its task, and so forms a cycle with the task's
    exception."""
    responses = weakref.WeakSet()

    async def serve(_requests: object, _context: object) -> None:
        responses.add(response := asyncio.Future())
        asyncio.current_task().cancel()
        await asyncio.wait((response,))

    async def story() -> None:
        gate = client_port(new_server(), FakeNode()).gate
        task = asyncio.create_task(gate._with_status("Watch", serve, is_timed=False)(None, None))
        await asyncio.wait((task,))
        assert task.cancelled()

    gc.disable()
    try:
        asyncio.run(story())
        assert len(responses) == 0
    finally:
        gc.enable()


def contexts() -> int:
    """How many calls gRPC has not let go of."""
    return sum(type(each).__name__ == "_ServicerContext" for each in gc.get_objects())


def test_finished_call_is_freed_without_garbage_collection(service: Service) -> None:
    service.call(service.kv.Get, kv_pb2.GetRequest(key=b"k"))
    gc.collect()
    gc.disable()
    try:
        before = contexts()
        for _ in range(20):
            service.call(service.kv.Get, kv_pb2.GetRequest(key=b"k"))
        service.runner.run(until(lambda: not service.gate.calls.in_flight.taken))
        assert contexts() <= before + 1  # gRPC keeps the call that came last
    finally:
        gc.enable()


@needs_nghttp2
def test_a_refusal_does_not_overtake_the_first_write_of_a_stream(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("kvraft.transport.server_call.REFUSAL_DELAY_S", 0.5)  # for a busy machine

    async def story() -> None:
        server, node = new_server("nghttp2"), FakeNode()
        client_port(server, node)
        node.refusal = errors.diverged()
        address = f"127.0.0.1:{server.add_insecure_port('127.0.0.1:0')}"
        await server.start()
        async with grpc.aio.insecure_channel(address) as channel:
            refused = await outcome(channel, "/kvraft.v1.PipelineService/Pipeline", b"")
        await server.stop(None)
        assert info(refused).reason == "DIVERGED"

    asyncio.run(story())

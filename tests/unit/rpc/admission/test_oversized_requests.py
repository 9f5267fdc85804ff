"""Every route to a node refuses a request past a limit, before it is authorized or reaches the log."""

from __future__ import annotations

import asyncio
import random
from typing import Any

import grpc.aio
import pytest
from google.protobuf import message_factory

from kvraft.api.errors import RequestError
from kvraft.api.limits import REQUEST_BYTES_MAX, REQUEST_VALUES_MAX
from kvraft.api.operations import rpcs
from kvraft.api.request_limits import values_max_of
from kvraft.internal.v1.cell_peer_pb2 import TunnelRequest, TunnelResponse
from kvraft.internal.v1.command_pb2 import Command
from kvraft.rpc.admission import policy
from kvraft.rpc.cells import tunneled
from kvraft.rpc.commands.forwarded_commands import check_commands
from kvraft.rpc.devices.calls import DeviceCalls
from kvraft.rpc.kv import kv_requests
from kvraft.rpc.users.delivery import receive_service
from kvraft.v1 import kv_pb2, message_pb2
from kvraft.v1.gateway_pb2 import MultiplexRequest
from kvraft.v1.pipeline_pb2 import BatchCallRequest, PipelineRequest, PipelineResponse
from kvraft.wire.status import DETAILS_TRAILER, from_status
from tests.support.large_requests import UNKNOWN_FIELD, ListField, delimited, lists_of
from tests.unit.rpc.auth.test_end_users import clock, signed
from tests.unit.rpc.conftest import Service
from tests.unit.rpc.devices.test_multiplex import Stream
from tests.unit.rpc.secured_port import secured_port

__all__ = ["clock"]

PIPELINE = "/kvraft.v1.PipelineService/Pipeline"
RECEIVE = "/kvraft.v1.MessageService/ReceiveMessages"
LISTS = [
    (path, each) for path, method in rpcs().items() for each in lists_of(method.input_type) if not each.part
]
UNARY_LISTS = [
    (path, each)
    for path, each in LISTS
    if not (rpcs()[path].client_streaming or rpcs()[path].server_streaming)
]


@pytest.fixture
def admitted(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """The operations that have been authorized, other than those that only carry others."""
    names: list[str] = []
    authorize = policy.authorize

    def recording(operation: Any, request: Any, call: Any) -> Any:
        if request is not None and operation.access:
            names.append(operation.name)
        return authorize(operation, request, call)

    monkeypatch.setattr(policy, "authorize", recording)
    return names


def exchange(service: Service, path: str, *requests: bytes, **options: Any) -> list[Any]:
    """Returns the encoded responses of a call, followed by its error if it fails."""

    async def call() -> list[Any]:
        found: list[Any] = []
        try:
            if rpcs()[path].client_streaming:
                responses = service.channel.stream_stream(path)(iter(requests), **options)
            else:
                responses = service.channel.unary_stream(path)(*requests, **options)
            async for response in responses:
                found.append(response)
        except grpc.aio.AioRpcError as error:
            found.append(from_status(error.trailing_metadata()[DETAILS_TRAILER]))
        return found

    return service.runner.run(call())


def assert_refused(error: RequestError, each: ListField) -> None:
    assert (error.reason.name, error.applied) == ("INVALID_ARGUMENT", "no")
    assert str(error) == f"{each.name} has too many entries; at most {each.limit:,} are allowed"


def test_every_method_refuses_a_list_past_its_limit(service: Service, admitted: list[str]) -> None:
    for path, each in LISTS:
        if path != PIPELINE:
            (error,) = exchange(service, path, each.request(each.limit + 1))
            assert_refused(error, each)
    assert admitted == []
    assert service.node.log == []


def test_every_method_refuses_too_many_bytes_or_values(
    service: Service, admitted: list[str], request: pytest.FixtureRequest
) -> None:
    """Each method gets one of the two on one transport, and half of the requests are compressed."""
    rng = random.Random(1)
    oversized, flood = delimited(2_047, bytes(REQUEST_BYTES_MAX)), UNKNOWN_FIELD * (REQUEST_VALUES_MAX + 1)
    for path, method in list(rpcs().items())["grpcio" in request.node.name :: 2]:
        is_flood = values_max_of(method.input_type) == REQUEST_VALUES_MAX and rng.random() < 0.8
        compression = rng.choice((grpc.Compression.NoCompression, grpc.Compression.Gzip))
        (error,) = exchange(service, path, flood if is_flood else oversized, compression=compression)
        assert error.reason.name == "INVALID_ARGUMENT", path
        assert ("limit of 16,384 fields" if is_flood else "at most 4,194,304") in str(error)
    assert admitted == []


def test_a_pipeline_refuses_only_the_batch(service: Service, admitted: list[str]) -> None:
    lists = list(lists_of(PipelineRequest.DESCRIPTOR))
    batches = [
        each.request(each.limit + 1) + PipelineRequest(tag=tag).SerializeToString()
        for tag, each in enumerate(lists)
    ]
    responses = list(map(PipelineResponse.FromString, exchange(service, PIPELINE, *batches)))
    assert {each.tag: each.error.field for each in responses} == dict(enumerate(each.name for each in lists))
    assert all("has too many entries" in each.error.message for each in responses)
    assert admitted == []


def test_a_batch_call_refuses_only_the_call(service: Service, admitted: list[str]) -> None:
    calls = [{"method": path, "request": each.request(each.limit + 1)} for path, each in UNARY_LISTS]
    responses = service.call(service.pipeline.BatchCall, BatchCallRequest(calls=calls))
    errors = {each.position: from_status(each.status) for response in responses for each in response.answers}
    for position, (_, each) in enumerate(UNARY_LISTS):
        assert_refused(errors[position], each)
    assert admitted == []


def test_a_tunneled_call_is_checked(service: Service) -> None:
    async def forward(path: str, request: bytes) -> RequestError:
        written: list[TunnelResponse] = []

        async def write(frame: TunnelResponse) -> None:
            written.append(frame)

        async def no_frames() -> Any:
            await asyncio.Future()
            yield

        first = TunnelRequest(opening={"method": path}, request=request, is_last=True)
        await asyncio.create_task(tunneled.serve(service.gate, first, no_frames(), write))
        return from_status(written[-1].status)

    for path, each in LISTS:
        if path != PIPELINE:
            assert_refused(service.runner.run(forward(path, each.request(each.limit + 1))), each)


def test_a_forwarded_command_is_checked() -> None:
    members = {"group_id": "team", "user_ids": [f"user-{number}" for number in range(1_001)]}
    command = Command(user_data={"add_group_members": members})
    with pytest.raises(RequestError, match="user_ids has too many entries"):
        check_commands([command.SerializeToString()], 1)


def test_a_receive_stream_with_millions_of_commands_ends(service: Service) -> None:
    (error,) = exchange(service, RECEIVE, delimited(1, b"") * 2_090_000)
    assert str(error) == "commands has too many entries; at most 2,000 are allowed"


@pytest.mark.parametrize("field", ["seqs", "nacks"])
def test_an_acknowledgement_fails_alone(service: Service, field: str) -> None:
    acknowledge = {field: [1 if field == "seqs" else {}] * 1_001}
    request = message_pb2.ReceiveMessagesRequest(commands=[{"acknowledge": acknowledge}])
    (response,) = exchange(service, RECEIVE, request.SerializeToString())
    assert f"acknowledge.{field} has too many" in str(
        message_pb2.ReceiveMessagesResponse.FromString(response)
    )


def test_a_message_of_a_batch_fails_alone(service: Service) -> None:
    message = {"message_id": "m", "sender_id": "ann", "user_id": "bob", "content_type": 1, "payload": b"hi"}
    sends = [{"message": message, "device_payloads": [{}] * 13}, {"message": message}]
    response = service.call(
        service.message.BatchSendMessages, message_pb2.BatchSendMessagesRequest(requests=sends)
    )
    assert "device_payloads has too many entries" in str(response.results[0])
    assert len(service.node.log) == 1


def test_a_device_fails_without_the_others_of_its_gateway() -> None:
    async def story() -> None:
        async with secured_port() as port:
            stream = await Stream.to(port)
            assert await stream.open(1, is_reader=False) == ""
            hello = {"token": signed(), "device_id": "laptop", "earlier_seqs": [1] * 17}
            event = await stream.ask(2, open={"hello": hello})
            assert from_status(event.closed_status).field == "hello.earlier_seqs"
            event = await stream.ask(1, watch_presence={"user_ids": ["bob"] * 501})
            assert "user_ids has too many entries" in str(from_status(event.presence_status))
            for call_id, (path, each) in enumerate(UNARY_LISTS, 1):
                call = {"id": call_id, "method": rpcs()[path].name, "request": each.request(each.limit + 1)}
                assert_refused(from_status((await stream.ask(1, call=call)).failed.status), each)

    asyncio.run(story())


@pytest.mark.parametrize("method", ["Get", "Put", "Range"])
def test_too_many_headers_are_refused(service: Service, method: str) -> None:
    path = f"/kvraft.v1.KvService/{method}"
    kind: Any = message_factory.GetMessageClass(rpcs()[path].input_type)
    request = (kind() if method == "Range" else kind(key=b"k")).SerializeToString()
    headers = [(f"x{number}", "") for number in range(200)]
    assert isinstance(exchange(service, path, request, metadata=headers[:90])[0], bytes)
    (error,) = exchange(service, path, request, metadata=headers)
    assert error.reason.name == "INVALID_ARGUMENT"
    assert "too many headers" in str(error)


class Turns:
    """Counts the calls of a function in each iteration of the event loop."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, owner: Any, name: str) -> None:
        self.counts: list[int] = []
        self._has_ended = True
        function = getattr(owner, name)

        def counting(*arguments: Any) -> Any:
            if self._has_ended:
                self._has_ended = False
                self.counts.append(0)
                asyncio.get_running_loop().call_soon(setattr, self, "_has_ended", True)
            self.counts[-1] += 1
            return function(*arguments)

        monkeypatch.setattr(owner, name, counting)


def test_the_largest_receive_request_runs_in_steps(service: Service, monkeypatch: pytest.MonkeyPatch) -> None:
    turns = Turns(monkeypatch, receive_service.ReceiveService, "_execute")
    exchange(service, RECEIVE, delimited(1, b"") * 2_000)
    assert sum(turns.counts) == 2_000
    assert max(turns.counts) <= 200


def test_large_calls_of_a_batch_call_start_in_steps(
    service: Service, monkeypatch: pytest.MonkeyPatch
) -> None:
    turns = Turns(monkeypatch, kv_requests, "check_not_empty")
    request = kv_pb2.BatchWriteRequest(operations=[{"put": {"value": bytes(20_000)}}]).SerializeToString()
    calls = [{"method": "/kvraft.v1.KvService/BatchWrite", "request": request}] * 128
    service.call(service.pipeline.BatchCall, BatchCallRequest(calls=calls))
    assert sum(turns.counts) == 128
    assert max(turns.counts) <= 4


def test_large_calls_of_devices_start_in_steps(monkeypatch: pytest.MonkeyPatch) -> None:
    turns = Turns(monkeypatch, DeviceCalls, "execute")

    async def story() -> None:
        async with secured_port() as port:
            stream = await Stream.to(port)
            assert await stream.open(1, is_reader=False) == ""
            calls = [
                {"id": 1 + number, "method": "Unknown", "request": bytes(20_000)} for number in range(100)
            ]
            await stream.call.write(
                MultiplexRequest(commands=[{"handle": 1, "call": each} for each in calls])
            )
            for _ in calls:
                await stream.next(1)

    asyncio.run(story())
    assert max(turns.counts) <= 2

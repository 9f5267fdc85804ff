"""Every operation of the contract passes the door once, by every way that the contract has for it."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from contextlib import suppress
from typing import Any

import grpc.aio
import pytest
from google.protobuf import message_factory
from google.protobuf.descriptor import MethodDescriptor
from google.protobuf.message import Message

from kvraft.api import errors
from kvraft.api.operations import Operation, carried, operations
from kvraft.machine import features
from kvraft.rpc.admission import policy
from kvraft.rpc.admission.calls import Call
from kvraft.rpc.registry import client_services
from kvraft.v1 import common_pb2, pipeline_pb2
from kvraft.v1.operation_pb2 import ACCESS_NODE
from kvraft.v1.user_data_pb2 import UserDataCommand
from tests.support.contract import parts
from tests.unit.rpc.conftest import Service

ROWS = operations()
Way = tuple[tuple[str, type[Message]], ...]
"""What carries what: the fields from the one before to each request."""


def ways(to: Way) -> Iterator[Way]:
    """All that go on from there. A transaction may be in a transaction, and so on: once is enough."""
    yield to
    for path, part in parts(to[-1][1].DESCRIPTOR):
        if [request for _, request in to].count(part) < 2:
            yield from ways((*to, (path, part)))


METHODS = [method for service in client_services() for method in service.methods]
WAYS = [
    (method, way)
    for method in METHODS
    for way in ways((("", message_factory.GetMessageClass(method.input_type)),))
    if len(way) > 1 or ROWS[way[0][1]].access  # what only carries operations is not one
]


def name(each: Any) -> str:
    if isinstance(each, MethodDescriptor) or not isinstance(each, tuple):
        return str(getattr(each, "name", ""))
    return ".".join(path for path, _ in each[1:]) or "itself"


def ask(way: Way) -> Message:
    """A request that carries the last one of a way, which names somebody's data."""
    request: Any = way[0][1]()
    message = request
    for path, _ in way[1:]:
        message = follow(message, path)
    for owner in ROWS[way[-1][1]].owners[:1]:
        *holders, last = owner.split(".")
        message = follow(message, ".".join(holders)) if holders else message
        field = message.DESCRIPTOR.fields_by_name[last]
        if field.message_type is not None:
            getattr(message, last).SetInParent()
            continue
        value = {field.TYPE_BYTES: b"k", field.TYPE_STRING: "k"}.get(field.type, 1)
        if field.is_repeated:
            getattr(message, last).append(value)
        else:
            setattr(message, last, value)
    return request


def follow(message: Any, path: str) -> Any:
    for field in path.split("."):
        message = getattr(message, field)
        if hasattr(message, "add"):
            message = message.add()
        else:
            message.SetInParent()
    return message


@pytest.fixture
def admitted(monkeypatch: pytest.MonkeyPatch) -> list[Operation]:
    """What has passed the door."""
    passed: list[Operation] = []
    admit = policy.admit

    def watched(operation: Operation, request: Message, call: Call, count: int = 1) -> None:
        assert isinstance(call, Call)
        assert isinstance(request, Message)
        passed.extend([operation] * count)
        admit(operation, request, call, count)

    monkeypatch.setattr(policy, "admit", watched)
    return passed


@pytest.mark.parametrize(("method", "way"), WAYS, ids=name)
def test_every_operation_passes_admission_exactly_once(
    service: Service, admitted: list[Operation], method: MethodDescriptor, way: Way
) -> None:
    async def call() -> None:
        async def requests():  # type: ignore[no-untyped-def]
            yield ask(way).SerializeToString()

        answering = service.channel.stream_stream(f"/{method.containing_service.full_name}/{method.name}")(
            requests()
        )
        with suppress(grpc.aio.AioRpcError):  # it may well be refused afterwards
            await answering.read()
        answering.cancel()

    service.runner.run(call())
    carriers = 0 if ROWS[way[0][1]].access or not method.client_streaming else 1
    assert Counter(admitted) == Counter(ROWS[request] for _, request in way[carriers:])


def test_admission_also_refuses_requests_on_an_open_stream(service: Service) -> None:
    reads = pipeline_pb2.ReadBatch(keys=[b"k"], consistency=common_pb2.CONSISTENCY_STALE)

    async def call() -> None:
        stream = service.pipeline.Pipeline()
        await stream.write(pipeline_pb2.PipelineRequest(tag=1, reads=reads))
        assert not (await stream.read()).HasField("error")
        service.node.refusal = errors.diverged()
        await stream.write(pipeline_pb2.PipelineRequest(tag=2, reads=reads))
        assert (await stream.read()).error.reason == "DIVERGED"
        stream.cancel()

    service.runner.run(call())


@pytest.mark.parametrize(
    "kind", [kind for kind, each in carried(UserDataCommand).items() if ROWS[each].access == ACCESS_NODE]
)
def test_internal_operations_are_refused_to_clients(service: Service, kind: str) -> None:
    """Also while auth is disabled, as it is here."""
    service.node.told.feature_level = features.LATEST
    command = pipeline_pb2.WriteCommand(user_data={kind: {}})

    async def call() -> None:
        stream = service.pipeline.Pipeline()
        await stream.write(pipeline_pb2.PipelineRequest(writes={"commands": [command]}))
        error = (await stream.read()).error
        assert error.field == f"writes.commands[0].user_data.{kind}"
        assert error.message == f"{error.field} is an internal command that clients cannot send"
        stream.cancel()

    service.runner.run(call())

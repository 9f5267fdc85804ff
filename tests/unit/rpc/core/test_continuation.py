"""Batches beyond the budget of one log entry, sent without `allow_partial`."""

from __future__ import annotations

import asyncio
from typing import Any

import grpc.aio
import pytest

from kvraft.api import errors
from kvraft.internal.v1 import command_pb2
from kvraft.machine import features, machine
from kvraft.machine.results import Answer
from kvraft.v1 import client_pb2, client_pb2_grpc, pipeline_pb2, pipeline_pb2_grpc
from tests.support.fakes.one_node import one_node


async def send(
    commands: list[Any], *, attempts: int = 1, fails_at: int = 0, **fields: Any
) -> list[pipeline_pb2.PipelineResponse]:
    """Sends one batch repeatedly under one request ID. The node refuses its `fails_at`-th proposal."""
    async with one_node() as served, grpc.aio.insecure_channel(served.endpoints) as channel:
        client = await client_pb2_grpc.ClientServiceStub(channel).RegisterClient(
            client_pb2.RegisterClientRequest()
        )
        write, proposals = served.node.write, 0

        async def failing(command: bytes, **options: Any) -> Answer:
            nonlocal proposals
            proposals += 1
            if proposals == fails_at:
                raise errors.shutting_down()
            return await write(command, **options)

        served.node.write = failing  # type: ignore[method-assign]
        request_id = {"client_id": client.client_id, "sequence": 1}
        request = pipeline_pb2.PipelineRequest(
            writes={"request_id": request_id, "commands": commands, **fields}
        )
        stub = pipeline_pb2_grpc.PipelineServiceStub(channel)
        return [each for _ in range(attempts) async for each in stub.Pipeline(iter([request]))]


def puts(count: int, value: bytes = b"v") -> list[Any]:
    return [{"put": {"key": b"k", "value": value, "return_previous": True}}] * count


def versions(response: pipeline_pb2.PipelineResponse) -> list[int | str]:
    return [each.error.reason or each.put.previous.version for each in response.results]


@pytest.mark.parametrize("fails_at", [2, 3])
def test_an_interrupted_batch_is_unknown_and_its_retry_applies_each_command_once(
    monkeypatch: pytest.MonkeyPatch, fails_at: int
) -> None:
    monkeypatch.setattr(machine, "LIST_WORK_MAX", 5)
    interrupted, completed, repeated = asyncio.run(send(puts(30), attempts=3, fails_at=fails_at))
    assert interrupted.error.maybe_applied
    assert versions(completed) == list(range(30))
    assert repeated.results == completed.results


def test_large_results_are_completed() -> None:
    (response,) = asyncio.run(send(puts(100, bytes(20_000))))
    assert versions(response) == list(range(100))


def test_batch_tail_that_is_not_continued_fails_with_too_much_work() -> None:
    (response,) = asyncio.run(send(puts(100, bytes(20_000)), allow_partial=True))
    assert versions(response)[-1] == "TOO_MUCH_WORK"


def sends(count: int, prefix: str) -> list[Any]:
    message = {"user_id": "bob", "sender_id": "ada", "content_type": 1, "payload": b"hi"}
    messages = (message | {"message_id": f"{prefix}{number}"} for number in range(count))
    return [{"user_data": {"send_message": {"message": each, "keep_history": True}}} for each in messages]


async def overlap(first: list[Any], *, fails: bool = False, **second: Any) -> tuple[bool, Any, Any]:
    """Sends a message on the same stream while a batch is in flight, which then fails or is applied. Returns
    whether the message was proposed meanwhile, and both responses. Bob has 6 devices."""
    async with one_node() as served, grpc.aio.insecure_channel(served.endpoints) as channel:
        served.node.told.feature_level = features.LATEST
        write, proposals = served.node.write, 0
        for number in range(6):
            device = {"user_id": "bob", "device_id": f"d{number}"}
            command = command_pb2.Command(user_data={"register_device": device})
            await write(command.SerializeToString(), grows_state=True)
        client = await client_pb2_grpc.ClientServiceStub(channel).RegisterClient(
            client_pb2.RegisterClientRequest()
        )
        in_flight, released = asyncio.Event(), asyncio.Event()

        async def slow(command: bytes, **options: Any) -> Answer:
            nonlocal proposals
            proposals += 1
            is_refused = fails and proposals == 1
            answer = None if is_refused else await write(command, **options)
            in_flight.set()
            await released.wait()
            if answer is None:
                raise errors.not_applied()
            return answer

        served.node.write = slow  # type: ignore[method-assign]
        call = pipeline_pb2_grpc.PipelineServiceStub(channel).Pipeline()
        for tag, fields in enumerate(({"commands": first}, {"commands": sends(1, "next"), **second}), 1):
            batch = {"request_id": {"client_id": client.client_id, "sequence": tag}, **fields}
            await call.write(pipeline_pb2.PipelineRequest(tag=tag, writes=batch))
            await in_flight.wait()
        await call.write(pipeline_pb2.PipelineRequest(tag=3, reads={"keys": [b"none"]}))
        assert (await call.read()).tag == 3  # so the node has received the message
        is_pipelined = proposals == 2
        released.set()
        responses = sorted([await call.read(), await call.read()], key=lambda each: each.tag)
        return is_pipelined, *responses


@pytest.mark.parametrize(
    "first",
    [sends(1_000, "m"), puts(3, bytes(600_000)) + sends(1, "m")],
    ids=["many devices", "large results"],
)
@pytest.mark.parametrize("allow_partial", [False, True])
def test_later_batch_does_not_overtake_the_rest_of_a_split_batch(
    first: list[Any], allow_partial: bool
) -> None:
    _, earlier, later = asyncio.run(overlap(first, allow_partial=allow_partial))
    revisions = [each.revision for each in (*earlier.results, *later.results)]
    assert len(revisions) == len(first) + 1
    assert revisions == sorted(set(revisions))


def test_a_batch_that_has_waited_does_not_overtake_a_failed_one() -> None:
    heavy = [{"delete_range": {"range": {"prefix": b"k"}, "limit": 10_000}}] * 3
    _, earlier, later = asyncio.run(overlap(heavy, fails=True))
    assert [earlier.error.reason, later.error.reason] == ["NOT_APPLIED"] * 2


@pytest.mark.parametrize(
    "first",
    [sends(100, "m"), [{"put": {"key": b"k", "value": b"v"}}] * 1_000, puts(1)],
    ids=["sends", "plain puts", "one command"],
)
def test_a_batch_that_fits_in_one_entry_delays_no_other(first: list[Any]) -> None:
    assert asyncio.run(overlap(first))[0]


def test_in_a_sharded_cluster_only_key_value_commands_delay_the_stream(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The router orders the others, and one of them may wait for an unavailable cell."""
    monkeypatch.setattr("kvraft.node.cells.cells.Cells.is_sharded", True)
    assert asyncio.run(overlap(sends(200, "m")))[0]
    assert not asyncio.run(overlap(puts(2) + sends(200, "m")))[0]

"""Batches beyond the budget of one log entry, sent as clients of the first release send them."""

from __future__ import annotations

import asyncio
from typing import Any

import grpc.aio
import pytest

from kvraft.api import errors
from kvraft.machine import features, machine
from kvraft.machine.results import Answer
from kvraft.v1 import client_pb2, client_pb2_grpc, pipeline_pb2, pipeline_pb2_grpc
from tests.fakes.one_node import one_node


async def send(
    commands: list[Any], *, attempts: int = 1, fails_at: int = 0, level: int = features.LATEST, **fields: Any
) -> list[pipeline_pb2.PipelineResponse]:
    """Sends one batch repeatedly under one request ID. The node refuses its `fails_at`-th proposal."""
    async with one_node() as served, grpc.aio.insecure_channel(served.endpoints) as channel:
        served.node.told.feature_level = level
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


@pytest.mark.parametrize("options", [{"allow_partial": True}, {"level": 1}], ids=str)
def test_the_tail_is_left_to_the_client(options: dict[str, Any]) -> None:
    (response,) = asyncio.run(send(puts(100, bytes(20_000)), **options))
    assert versions(response)[-1] == "TOO_MUCH_WORK"

"""On every route, a burst that cannot meet its deadline is refused instead of being applied late."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from itertools import count

import grpc.aio
import pytest

from kvraft.api.limits import BATCH_CALL_MAX, MEMBERS_MAX
from kvraft.v1 import message_pb2, message_pb2_grpc, pipeline_pb2, pipeline_pb2_grpc
from tests.cluster.support.cells import Cells

SENDS, TIMEOUT_S = 5 * BATCH_CALL_MAX, 0.5
MEMBERS = [f"member{number}" for number in range(MEMBERS_MAX - 1)]
_IDS = count()


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[asyncio.Runner, Cells]]:
    """Cell 0 has all data, and cell 1 forwards to it."""

    async def set_up(cells: Cells) -> None:
        async with cells.client() as client:
            users = ["owner", *MEMBERS]
            await asyncio.gather(*(client.sessions.register_device(each, "phone") for each in users))
            await client.groups.create("all", "owner", member_ids=MEMBERS)

    with asyncio.Runner() as runner:
        cells = runner.run(Cells(tmp_path_factory.mktemp("cells")).__aenter__())
        try:
            runner.run(set_up(cells))
            yield runner, cells
        finally:
            runner.run(cells.__aexit__(None, None, None))


def send(payload_bytes: int = 1) -> message_pb2.SendMessageRequest:
    message = {"message_id": str(next(_IDS)), "sender_id": "owner", "group_id": "all"}
    content = {"content_type": "CONTENT_TYPE_OPAQUE", "payload": bytes(payload_bytes)}
    return message_pb2.SendMessageRequest(message=message | content)


async def unary(channel, payload_bytes: int = 1) -> None:
    call = message_pb2_grpc.MessageServiceStub(channel).SendMessage
    await asyncio.gather(
        *(call(send(payload_bytes), timeout=TIMEOUT_S) for _ in range(SENDS)), return_exceptions=True
    )


async def unary_in_a_task(channel) -> None:
    await unary(channel, 20_000)


async def pipeline(channel) -> None:
    batches = [
        pipeline_pb2.PipelineRequest(
            tag=tag,
            timeout_ms=int(1000 * TIMEOUT_S),
            writes={"commands": [{"user_data": {"send_message": send()}}], "allow_partial": True},
        )
        for tag in range(SENDS)
    ]

    async def stream(some: list) -> list:
        return [each async for each in pipeline_pb2_grpc.PipelineServiceStub(channel).Pipeline(iter(some))]

    streams = await asyncio.gather(*(stream(batches[first : first + 64]) for first in range(0, SENDS, 64)))
    errors = [each.error for responses in streams for each in responses if each.HasField("error")]
    assert {(each.reason, each.maybe_applied) for each in errors} == {("OVERLOADED", False)}
    assert all(each.retry_after_ms for each in errors)


@pytest.mark.parametrize(
    ("route", "cell_id"), [(unary, 0), (unary_in_a_task, 0), (pipeline, 0), (unary, 1), (pipeline, 1)]
)
def test_writes_that_cannot_meet_their_deadline_are_not_applied(site, route, cell_id: int) -> None:
    runner, cells = site

    async def queued() -> int:
        """Waits for the node's queue too, because the write has the same cost as those of the burst."""
        async with cells.client(timeout_s=120) as client:
            await client.messages.send("owner", group="all", text="after")
            return (await client.messages.queue(MEMBERS[0], "phone")).queue.live

    async def applied() -> int:
        before = await queued()
        async with grpc.aio.insecure_channel(cells[cell_id].endpoints.split(",")[0]) as channel:
            await channel.channel_ready()
            await route(channel)
        return await queued() - before - 1

    assert runner.run(applied()) < SENDS / 3

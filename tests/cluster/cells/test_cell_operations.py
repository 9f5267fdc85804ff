"""An operator grows and shrinks a secured cluster with kvctl, while a client routes to its cells."""

from __future__ import annotations

import asyncio
import json
import re
from contextlib import aclosing
from pathlib import Path

import pytest

from kvraft.api.shards import shard_of
from kvraft.client import Client, InvalidArgument
from kvraft.client.wire import cell_router
from tests.cluster.support.cell_admin import kvctl
from tests.cluster.support.cells import Cells
from tests.cluster.support.harness import eventually


async def grow(cells: Cells, plan: Path) -> None:
    for cell_id in (1, 2):
        await kvctl(cells, "cell", "add", str(cell_id), *cells.peer_addresses(cell_id))
    await kvctl(cells, "shard", "plan", "-f", plan, "--shards-per-move=64")
    assert await kvctl(cells, "shard", "apply", plan) == "moved 682 shards\n"
    await cells.settled()
    listed = [json.loads(line) for line in (await kvctl(cells, "cell", "list", "-o", "json")).splitlines()]
    assert [each["shard_count"] for each in listed] == [342, 341, 341]
    statuses = json.loads(await kvctl(cells, "status", "--all-cells", "--check", "-o", "json"))
    assert [each["cell_id"] for each in statuses] == [0, 1, 2]


async def erase_and_shrink(cells: Cells, client: Client, audit: Path) -> None:
    eve = await cells.user_in(2, "eve")
    await client.sessions.register_device(eve, "phone")
    erased = re.search(
        r"erasure (\d+) in cell 2", await kvctl(cells, "user", "erase", eve, "--yes", "--wait")
    )
    assert erased is not None
    assert cells[2].endpoints in await kvctl(cells, "user", "erasure", erased[1], "--cell=2")
    async with cells.admin() as admin:
        (elsewhere,) = (await admin.admin.erasure(int(erased[1]))).values()
        assert isinstance(elsewhere, InvalidArgument) or not elsewhere.applied
    assert "still owns 341 shards" in await kvctl(cells, "cell", "remove", "2", exit_code=1)
    await kvctl(cells, "cell", "drain", "2", "--shards-per-move=64")
    assert "--audit-file" in await kvctl(cells, "cell", "remove", "2", exit_code=1)
    await kvctl(cells, "cell", "remove", "2", "--audit-file", audit)
    assert "erase-user" in await asyncio.to_thread(audit.read_text)
    assert (await kvctl(cells, "check")).count("no violations") == 2
    assert (await kvctl(cells, "audit", "verify")).count("entries verified") == 2


def test_a_cluster_grows_and_shrinks_under_a_receiver(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(cell_router, "REFRESH_S", 0.1)
    monkeypatch.setattr(cell_router, "UNSHARDED_REFRESH_S", 0.1)
    assert shard_of("bob") >= 683, "the plan gives bob to cell 2"
    received: list[int] = []
    sent = 0

    async def send(client: Client) -> None:
        nonlocal sent
        while True:
            burst = [client.messages.send("ann", to="bob", text=str(sent + each)) for each in range(4)]
            await asyncio.gather(*burst)
            sent += len(burst)
            await asyncio.sleep(0.02)

    async def receive(client: Client) -> None:
        async with aclosing(aiter(client.messages.receive("bob", "phone"))) as messages:
            async for message in messages:
                received.append(int(message.text))
                message.ack_soon()

    async def story() -> None:
        cells = Cells(tmp_path, cells=3, auth=True, joined=False, flags=["--erasure-delay-ms=0"])
        async with cells, cells.client() as client, asyncio.TaskGroup() as tasks:
            await client.sessions.register_device("bob", "phone")
            traffic = [tasks.create_task(send(client)), tasks.create_task(receive(client))]
            await grow(cells, tmp_path / "plan.json")

            async def is_direct() -> bool:
                table = client._pipeline.router.table
                streams = client._shared.receive_stream._streams
                return table.route_to("bob").cell_id == 2 and 2 in streams and streams[2].has_devices

            await eventually(is_direct, "the client has moved bob's stream to cell 2")
            await erase_and_shrink(cells, client, tmp_path / "audit.jsonl")
            await cells[2].kill(1)
            goal = sent + 20

            async def has_caught_up() -> bool:
                return len(received) >= goal

            await eventually(has_caught_up, "messages still arrive")
            for task in traffic:
                task.cancel()
        assert received == list(range(len(received)))

    asyncio.run(story())


def test_a_client_of_cell_0_keeps_using_another_cell_while_cell_0_is_down(tmp_path: Path) -> None:
    async def story() -> None:
        async with Cells(tmp_path, cells=2) as cells, cells.client() as client:
            await cells.move("bob", 1)
            await client.sessions.register_device("bob", "phone")
            async with aclosing(aiter(client.messages.receive("bob", "phone", ttl_s=600))) as messages:
                for text in ("before", "after"):
                    await client.messages.send("ann", to="bob", text=text)
                    message = await anext(messages)
                    assert message.text == text
                    await message.ack()
                    assert (await client.sessions.list_devices("bob")).devices
                    if text == "before":
                        await cells[0].kill(1)
                cells[0].start(1)

    asyncio.run(story())

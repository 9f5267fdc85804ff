"""A real cell that cannot reach the leader of another, with mTLS and RBAC."""

from __future__ import annotations

import asyncio
from contextlib import aclosing, suppress
from pathlib import Path

import pytest

from kvraft.client import Client, KvraftError
from tests.cluster.support.cells import Cells
from tests.cluster.support.harness import eventually
from tests.cluster.support.wan import Wan
from tests.support.fakes.servers import TRANSPORTS


@pytest.mark.release(covered_by="sim/test_cell_network.py::test_cells_make_progress_under_network_faults")
@pytest.mark.parametrize("transport", TRANSPORTS)
def test_sends_and_receivers_go_through_a_follower_and_raise_an_alarm(tmp_path: Path, transport: str) -> None:
    async def story(wan: Wan) -> None:
        flags = [f"--transport={transport}", "--election-timeout-ms=3000"]
        async with Cells(tmp_path, cells=1, nodes=3, flags=flags, auth=True) as cells:
            far = cells._configure(1)
            for node_id in far.members:
                wan.expose(far, node_id, f"node {node_id}")
            await cells._enter(far)
            await cells.add(1)
            await cells.move("bob", 1)
            for process in cells[0].processes.values():
                wan.place(process.pid, "cell 0")
            options = {"tls": cells[0].tls, "token": cells[0].service_token, "timeout_s": 30}
            async with (
                Client(cells.endpoints, direct_routing=False, **options) as client,
                cells.admin() as admin,
            ):
                await client.sessions.register_device("bob", "phone")

                async def send(text: str) -> object:
                    with suppress(KvraftError):
                        return await client.messages.send("ann", to="bob", text=text, message_id=text)
                    return None

                async def has_alarm(expected: bool) -> bool:
                    return (
                        "cannot reach the leader of cell 1" in str(await admin.cluster.status())
                    ) == expected

                async with aclosing(aiter(client.messages.receive("bob", "phone"))) as receiver:
                    await eventually(lambda: send("direct"), "the send succeeds")
                    await (await anext(receiver)).ack()
                    wan.separated = {"cell 0", f"node {await far.leader()}"}
                    for text in ("first", "second"):
                        await eventually(lambda text=text: send(text), "the send succeeds")
                        message = await anext(receiver)
                        assert message.text == text
                        await message.ack()
                    await eventually(lambda: has_alarm(True), "the alarm is raised")
                wan.separated = set()
                await eventually(lambda: has_alarm(False), "the alarm has ended")

    with Wan() as wan:
        asyncio.run(story(wan))

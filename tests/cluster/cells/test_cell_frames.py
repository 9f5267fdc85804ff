"""The stream between the leaders of two real cells."""

from __future__ import annotations

import asyncio
import signal
import urllib.request
from contextlib import suppress
from pathlib import Path

import grpc.aio
import pytest

from kvraft.internal.v1.cell_peer_pb2 import Frame
from kvraft.internal.v1.cell_peer_pb2_grpc import CellPeerServiceStub
from kvraft.local.ports import free_ports
from kvraft.peers.cell_links import CALL_S
from kvraft.v1.message_pb2_grpc import MessageServiceStub
from tests.cluster.support.cells import Cells
from tests.cluster.support.harness import eventually
from tests.sim.cells.site import send
from tests.support.fakes.servers import TRANSPORTS


async def has_streams(port: int, count: int) -> None:
    def is_so() -> bool:
        with suppress(OSError), urllib.request.urlopen(f"http://127.0.0.1:{port}/metrics") as page:
            return f"\nkvraft_cell_streams {count}" in page.read().decode()
        return False

    await eventually(lambda: asyncio.to_thread(is_so), f"the node at port {port} has {count} streams")


@pytest.mark.parametrize("transport", TRANSPORTS)
def test_cell_stream_needs_the_secret_and_reconnects_after_a_hang_or_restart(
    tmp_path: Path, transport: str
) -> None:
    ports = free_ports(2)

    async def story() -> None:
        async with Cells(tmp_path, cells=1, flags=[f"--transport={transport}"]) as cells:
            await cells.start(1, f"--ops-address=127.0.0.1:{ports[1]}")
            await cells.add(1)
            await cells.move("bob", 1)
            async with cells.client(1) as bob:
                await bob.sessions.register_device("ann", "phone")
                await has_streams(ports[1], 1)
                async with grpc.aio.insecure_channel(cells.peer_addresses(1)[0]) as channel:
                    envelope = {"cell_id": 1, "source_cell_id": 0, "cluster_name": "test", "secret": b"guess"}
                    write = {"number": 1, "command": send("ann", "forged").SerializeToString()}
                    call = CellPeerServiceStub(channel).Frames(
                        iter([Frame(envelope=envelope, writes=[write])])
                    )
                    assert ["another cluster" in each.reply.error.message async for each in call] == [True]
                await bob.messages.send("bob", to="ann", text="hello", message_id="first", keep_history=True)

                cells[0].signal(1, signal.SIGSTOP)
                async with grpc.aio.insecure_channel(cells[1].endpoints) as channel:
                    # The library would send a list, which travels in a call.
                    request = send("ann", "second", "bob").user_data.send_message
                    sending = MessageServiceStub(channel).SendMessage(request)
                    await has_streams(ports[1], 0)
                    cells[0].signal(1, signal.SIGCONT)
                    await sending
                await has_streams(ports[1], 1)
                await cells[0].kill(1)
                await has_streams(ports[1], 0)
                cells[0].own_flags[1] = [f"--ops-address=127.0.0.1:{ports[0]}"]
                cells[0].start(1)
                await has_streams(ports[1], 1)
                cells[1].signal(1, signal.SIGSTOP)  # while the stream is idle
                await has_streams(ports[0], 0)
                cells[1].signal(1, signal.SIGCONT)
                await bob.messages.send("bob", to="ann", text="hello", message_id="third")
                await has_streams(ports[0], 1)
                await cells[1].kill(1)  # the end that was called
                await has_streams(ports[0], 0)
                cells[1].start(1)
                await has_streams(ports[0], 1)
                deliveries = (await bob.messages.pull("ann", "phone")).deliveries
                assert [each.message.message_id for each in deliveries] == ["first", "second", "third"]

    asyncio.run(story())


@pytest.mark.parametrize("transport", TRANSPORTS)
def test_cell_stream_reconnects_after_certificate_renewal(tmp_path: Path, transport: str) -> None:
    (port,) = free_ports(1)

    def renew() -> None:
        for file in tmp_path.rglob("peer-ca.pem"):
            file.write_bytes(file.read_bytes() * 2)

    async def story() -> None:
        flags = [f"--transport={transport}"]
        async with Cells(tmp_path, cells=2, auth=True, flags=flags) as cells:
            await cells[0].kill(1)
            cells[0].own_flags[1] = [*cells[0].own_flags.get(1, ()), f"--ops-address=127.0.0.1:{port}"]
            cells[0].start(1)
            await has_streams(port, 1)
            renew()
            await eventually(
                lambda: asyncio.to_thread(lambda: "new certificate" in cells[0].log(1)), "it has renewed them"
            )
            await asyncio.sleep(CALL_S + 1)  # the former connection is closed
            await has_streams(port, 1)

    asyncio.run(story())

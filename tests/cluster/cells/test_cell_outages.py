"""Calls that are batched with one that needs an unavailable cell."""

from __future__ import annotations

import asyncio
import signal
from pathlib import Path

import grpc
import pytest

from kvraft.client import Client
from kvraft.v1 import kv_pb2, kv_pb2_grpc, message_pb2, message_pb2_grpc
from tests.cluster.support.cells import Cells
from tests.cluster.support.harness import PATIENCE_S


def send(user_id: str, number: int) -> message_pb2.SendMessageRequest:
    message = {
        "message_id": str(number),
        "sender_id": "cid",
        "user_id": user_id,
        "content_type": 1,
        "payload": b"x",
    }
    return message_pb2.SendMessageRequest(message=message)


def test_calls_for_a_healthy_cell_end_before_those_for_a_cell_that_hangs(tmp_path: Path) -> None:
    async def story() -> None:
        async with Cells(tmp_path) as cells, cells.client(1) as client:
            for user_id in ("ann", "bob", "cid"):
                await client.sessions.register_device(user_id, "phone")
            await cells.move("ann", 1)
            async with grpc.aio.insecure_channel(cells[1].endpoints) as channel:
                messages, keys = (
                    message_pb2_grpc.MessageServiceStub(channel),
                    kv_pb2_grpc.KvServiceStub(channel),
                )
                await keys.Put(kv_pb2.PutRequest(key=b"k"), timeout=PATIENCE_S)
                cells[0].signal(1, signal.SIGSTOP)
                try:
                    stuck, served = [], []
                    for number in range(20):
                        stuck.append(keys.Put(kv_pb2.PutRequest(key=b"k"), timeout=PATIENCE_S))
                        stuck.append(messages.SendMessage(send("bob", number), timeout=PATIENCE_S))
                        served.append(messages.SendMessage(send("ann", number), timeout=PATIENCE_S))
                    await asyncio.gather(*served)
                    assert not any(call.done() for call in stuck)
                finally:
                    cells[0].signal(1, signal.SIGCONT)
                await asyncio.gather(*stuck)

    asyncio.run(story())


@pytest.mark.parametrize(
    ("fault", "direct_routing"),
    [
        ("hangs", False),
        pytest.param("hangs", True, marks=pytest.mark.nightly),
        pytest.param("is dead", True, marks=pytest.mark.nightly),
    ],
)
def test_a_client_keeps_sending_while_its_sessions_wait_for_cell_0(
    tmp_path: Path, fault: str, direct_routing: bool
) -> None:
    async def story() -> None:
        async with (
            Cells(tmp_path) as cells,
            Client(cells[1].endpoints, timeout_s=PATIENCE_S, direct_routing=direct_routing) as client,
        ):
            for user_id in ("ann", "cid"):
                await client.sessions.register_device(user_id, "phone")
            await cells.move("ann", 1)
            gateway = client.sessions.gateway("gateway", 600)
            await gateway.begin()
            await client.messages.send("cid", to="ann", payload=b"0")
            if fault == "hangs":
                cells[0].signal(1, signal.SIGSTOP)
            else:
                await cells[0].kill(1)
            opening = []
            try:
                for number in range(1, 5):  # more batches than may be in flight
                    opening.append(asyncio.create_task(gateway.open("ann", "phone")))
                    await asyncio.create_task(client.messages.send("cid", to="ann", payload=b"%d" % number))
                assert not any(each.done() for each in opening)
                pulled = await client.messages.pull("ann", "phone")
                assert [each.message.payload for each in pulled.deliveries] == [
                    b"%d" % number for number in range(5)
                ]
            finally:
                if fault == "hangs":
                    cells[0].signal(1, signal.SIGCONT)
                else:
                    cells[0].start(1)
                await asyncio.gather(*opening, return_exceptions=True)

    asyncio.run(story())

"""Calls that are batched with one that needs an unavailable cell."""

from __future__ import annotations

import asyncio
import signal
from pathlib import Path

import grpc
import pytest

from kvraft.v1 import kv_pb2, kv_pb2_grpc, message_pb2, message_pb2_grpc
from tests.cluster.cells import Cells
from tests.cluster.harness import PATIENCE_S

pytestmark = pytest.mark.slow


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

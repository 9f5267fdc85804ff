"""A device's queue cursor across several restores, at an in-process gateway."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from typing import Any

import pytest

from kvraft.internal.v1.command_pb2 import Command
from kvraft.machine.machine import Machine
from kvraft.machine.restored_state import begin_anew
from tests.unit.gateway import test_overload
from tests.unit.gateway.test_device_connections import Phones, phones
from tests.unit.proxy.test_batch_calls import until

FIRST_RESTORE, MINUTE_US, JUMP = 1_800_000_000_000_000, 60_000_000, 1_000_000
Backup = dict[bytes, bytes]


@dataclass
class Device:
    """Keeps its cursor as docs/clients/device-state.md describes. All its acknowledgements are lost."""

    revision: int = 0
    seq: int = 0
    earlier: list[int] = field(default_factory=list)

    def _move(self, seq: int) -> None:
        if abs(seq - self.seq) > JUMP:
            self.earlier.append(self.seq)
        self.seq = seq

    async def receive(self, site: Phones, last_id: str) -> list[str]:
        """Connects, and returns the IDs of the messages that it gets up to the last one."""
        phone = await site.connect(
            deviceRevision=self.revision, processedThroughSeq=self.seq, earlierSeqs=self.earlier
        )
        ready = phone.frames[0]["ready"]
        self.revision = int(ready["deviceRevision"])
        self._move(int(ready.get("processedThroughSeq", 0)))
        await until(lambda: f"'{last_id}'" in str(phone.frames))
        deliveries = [each for frame in phone.frames for each in frame.get("deliveries", ())]
        for each in deliveries:
            self._move(int(each["seq"]))
        return [each["message"]["messageId"] for each in deliveries]


@dataclass
class Cluster:
    node: Any
    site: Phones

    async def do(self, **user_data: Any) -> None:
        await self.node.write(Command(user_data=user_data).SerializeToString(), grows_state=True)

    async def send(self, *message_ids: str) -> Backup:
        """Queues messages for the device, and returns a backup that has them."""
        for each in message_ids:
            message = {"message_id": each, "sender_id": "bob", "user_id": "ann", "content_type": 1}
            await self.do(send_message={"message": message})
        return dict(self.node.state.rows)


class Clusters:
    """Starts one cluster after another."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self._revision, self._backup, self._node = FIRST_RESTORE, Backup(), None
        self._one_node = test_overload.one_node
        monkeypatch.setattr(test_overload, "one_node", self._restored_node)

    @asynccontextmanager
    async def _restored_node(self) -> AsyncIterator[Any]:
        async with self._one_node() as served:
            self._node = node = served.node
            if self._backup:
                self._revision += MINUTE_US
                node.state.rows.update(self._backup)
                begin_anew(node.state, self._revision, node.wall_ms)
                node.machine = Machine(node.state)
            yield served

    @asynccontextmanager
    async def start(self, backup: Backup | None = None) -> AsyncIterator[Cluster]:
        self._backup = backup or {}
        async with phones() as site:
            cluster = Cluster(self._node, site)
            if backup is None:
                await cluster.do(register_device={"user_id": "ann", "device_id": "phone"})
            yield cluster


@pytest.mark.parametrize("processed", [0, 1, 2, 3])
def test_a_device_gets_each_message_once_whichever_backups_are_restored(
    monkeypatch: pytest.MonkeyPatch, processed: int
) -> None:
    """Of three messages, the early backup has one and the late one all."""

    async def story() -> None:
        device, clusters, received = Device(), Clusters(monkeypatch), []
        async with clusters.start() as original:
            backups = [await original.send()]
            for number in range(1, 4):
                backups.append(await original.send(f"m{number}"))
                if number <= processed:
                    received += await device.receive(original.site, f"m{number}")
        early, late = backups[1], backups[3]
        async with clusters.start(early) as first:
            await first.send("first")
            received += await device.receive(first.site, "first")
            of_first = await first.send("unseen")
        for backup, name in ((early, "again"), (late, "second"), (late, "third"), (of_first, "fourth")):
            async with clusters.start(backup) as cluster:
                await cluster.send(name)
                received += await device.receive(cluster.site, name)
        sent = ["m1", "m2", "m3", "first", "unseen", "again", "second", "third", "fourth"]
        assert sorted(received) == sorted(sent)

    asyncio.run(story())


def test_the_number_of_earlier_cursors_is_limited() -> None:
    async def story() -> None:
        async with phones() as site:
            assert "ready" in (await site.connect(earlierSeqs=list(range(16)))).frames[0]
            refusal = (await site.connect(earlierSeqs=list(range(17)))).frames[0]["close"]
            assert refusal["reason"] == "INVALID_ARGUMENT"

    asyncio.run(story())

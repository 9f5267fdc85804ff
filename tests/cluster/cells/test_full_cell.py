"""An operator moves shards off a cell that has reached its quota."""

from __future__ import annotations

import asyncio
import signal
import time
from itertools import product
from pathlib import Path

import pytest

from kvraft.client import AlarmKind, ResourceExhausted
from kvraft.v1 import contact_pb2, group_pb2, history_pb2, message_pb2
from tests.cluster.support.cell_admin import kvctl
from tests.cluster.support.cells import Cells
from tests.cluster.support.devices import Device, text
from tests.cluster.support.fronts import secured_front
from tests.cluster.support.harness import Cluster, eventually

MEMBERS = [f"member{number}" for number in range(20)]
PAYLOADS = [bytes([number]) * 16_000 for number in range(40)]


def assert_users_can_protect_themselves(cell: Cluster) -> None:
    ann, bob = MEMBERS[:2]
    talk = {"user_id": ann, "peer_id": bob}
    with (
        secured_front(cell) as gateway,
        Device(gateway.address, cell.user_token(ann, device_id="phone")) as phone,
    ):
        phone.ready()
        assert phone.result(phone.start(text(bob, "new"))).reason == "NO_SPACE"
        assert phone.call(message_pb2.DeleteMessageRequest(message_id="regret", user_id=bob)).deleted
        phone.call(contact_pb2.BlockUserRequest(user_id=ann, blocked_id=bob))
        phone.call(history_pb2.ClearConversationRequest(**talk))
        muted = {"mute_until": {"seconds": int(time.time()) + 3_600}}
        phone.call(history_pb2.UpdateConversationSettingsRequest(**talk, settings=muted))
        closed = {"group_id": "club", "admins_only": True, "history_retention": {"max_messages": 10}}
        mask = {"paths": ["admins_only", "history_retention"]}
        phone.call(group_pb2.UpdateGroupRequest(group=closed, update_mask=mask))


def test_a_full_cell_0_is_drained_and_accepts_writes_again(tmp_path: Path) -> None:
    (config := tmp_path / "source.toml").write_text("")

    async def story() -> None:
        flags = [f"--config={config}", "--flush-interval-ms=100"]
        async with Cells(tmp_path, cells=1, auth=True, flags=flags) as cells, cells.admin() as client:

            async def state_bytes(cell_id: int) -> int:
                return (await cells[cell_id].status(1)).state_bytes

            async def is_stored() -> bool:
                return await state_bytes(0) > sum(map(len, PAYLOADS))

            async def is_full() -> bool:
                return any(each.kind is AlarmKind.NO_SPACE for each in (await cells[0].status(1)).alarms)

            async def has_space() -> bool:
                return not (await cells[0].status(1)).alarms

            await cells.add(1)
            for user_id, device_id in product(MEMBERS, ("phone", "web")):
                await client.sessions.register_device(user_id, device_id)
            await client.groups.create("club", MEMBERS[0], member_ids=MEMBERS[1:])
            for payload in PAYLOADS:
                await client.messages.send(MEMBERS[0], group="club", payload=payload)
            await client.messages.send(MEMBERS[0], to=MEMBERS[1], text="regret", message_id="regret")
            await eventually(is_stored, "the messages are flushed")
            quota_bytes = await state_bytes(0)
            config.write_text(f"state_quota_bytes = {quota_bytes}")
            cells[0].signal(1, signal.SIGHUP)
            await eventually(is_full, "cell 0 is full")
            with pytest.raises(ResourceExhausted):
                await client.kv.put(b"key", b"value")
            assert_users_can_protect_themselves(cells[0])

            assert await kvctl(cells, "cell", "drain", "0", "--shards-per-move=64") == "moved 1,024 shards\n"
            await cells.settled()
            await eventually(has_space, "the alarm of cell 0 ends")
            await client.kv.put(b"key", b"value")
            assert await state_bytes(1) < 2 * quota_bytes
            assert (await kvctl(cells, "check")).count("no violations") == 2
            received = []
            async for message in client.messages.receive(MEMBERS[-1], "web", until_empty=True):
                received.append(message.message.payload)
                message.ack_soon()
            assert received == PAYLOADS

    asyncio.run(story())

"""LookupMessage for a group and a member in different cells."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace

from kvraft.api.shards import shard_of
from kvraft.client import MessageOutcome
from kvraft.internal.v1.cell_pb2 import CellCommand
from kvraft.machine.users.queues import outcomes
from kvraft.node.cells import host
from kvraft.node.reads.views import Views
from kvraft.rpc.auth.write_quota import WriteQuota
from kvraft.rpc.core.freshness import SHARD
from kvraft.rpc.core.header import ResponseHeaders
from kvraft.rpc.users.admin.admin_service import AdminServicer
from kvraft.v1 import admin_pb2, contact_pb2, message_pb2, session_pb2
from tests.sim.cells.chatting import ANN, BOB, CY, Chat, chatting
from tests.sim.differential.cluster import Serving


async def _lookup(chat: Chat, user_id: str, message_id: str, group_id: str = "team") -> list[str]:
    """Asks a follower of the user's cell about a message of ANN."""
    cell = chat.site.world.cells[chat.site.node(0).cells.owner_of_shard(shard_of(user_id))]
    node = next(each for each in cell.nodes if each is not cell.leader)
    serving = Serving(node)
    serving.views = Views(node.store.view)
    admin = AdminServicer(
        serving,
        ResponseHeaders(serving, cluster_id=1),
        WriteQuota(serving),
        backups_until=lambda _: None,
    )
    request = admin_pb2.LookupMessageRequest(
        user_id=user_id, sender_id=ANN, message_id=message_id, group_id=group_id
    )
    SHARD.set(shard_of(user_id))
    return [
        MessageOutcome.of(each.outcome).value
        for each in (await admin.LookupMessage(request, SimpleNamespace())).devices
    ]


async def _receive(chat: Chat, user_id: str, device_id: str = "phone") -> None:
    device = {"user_id": user_id, "device_id": device_id}
    pulled = await chat.client.read(message_pb2.PullMessagesRequest(**device))
    await chat.client.write(
        message_pb2.AcknowledgeMessagesRequest(through_seq=pulled.deliveries[-1].seq, **device)
    )


async def _register(chat: Chat, device_id: str) -> None:
    await chat.client.write(session_pb2.RegisterDeviceRequest(user_id=BOB, device_id=device_id))


@chatting
async def test_a_message_in_transit_reaches_the_devices_that_exist_on_arrival(chat: Chat) -> None:
    await chat.create_team()
    await chat.send(ANN, "team", "1", keep_history=False)
    await chat.drain()
    await _receive(chat, BOB)
    await chat.hold()
    await chat.send(ANN, "team", "2", keep_history=False)
    assert [await _lookup(chat, BOB, each) for each in "123"] == [
        ["acknowledged"],
        ["in-transit"],
        ["not-found"],
    ]
    await asyncio.sleep(10)
    for device_id in ("laptop", "tablet"):
        await _register(chat, device_id)
    await chat.settle()
    await _register(chat, "watch")
    await _receive(chat, BOB, "tablet")
    assert await _lookup(chat, BOB, "2") == ["queued", "queued", "acknowledged", "registered-later"]


@chatting
async def test_a_block_is_recorded_whichever_cell_applies_it(chat: Chat) -> None:
    await chat.create_team()
    block = {"user_id": BOB, "blocked_id": ANN}
    await chat.client.write(
        contact_pb2.BlockUserRequest(scope=contact_pb2.BLOCK_SCOPE_DIRECT_AND_GROUPS, **block)
    )
    await chat.send(ANN, "team", "text")
    await chat.send(ANN, "team", "file", await chat.upload(ANN))
    await chat.send(ANN, BOB, "direct")
    await chat.settle()
    await chat.client.write(contact_pb2.UnblockUserRequest(**block))
    assert [await _lookup(chat, BOB, each) for each in ("text", "file")] == [["blocked"]] * 2
    assert await _lookup(chat, BOB, "direct", "") == ["blocked"]
    assert await _lookup(chat, CY, "file") == ["queued"]


@chatting
async def test_the_records_and_their_start_move_with_the_user(chat: Chat) -> None:
    await chat.create_team()
    await chat.send(ANN, "team", "1", keep_history=False, ttl={"seconds": 2})
    await asyncio.sleep(4)
    start = chat.site.node(1).time_ms().to_bytes(8)
    upgraded = CellCommand(merge_traces={"rows": [{"key": outcomes.START, "value": start}]})
    await host.apply(chat.site.node(1).cells, 1, upgraded)
    await chat.site.move(BOB, 2)
    await chat.settle()
    assert await _lookup(chat, BOB, "1") == ["expired"]
    assert chat.site.node(2).state.get(outcomes.START) == start

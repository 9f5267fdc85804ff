"""Packed history on several cells."""

from __future__ import annotations

import asyncio

import pytest

from kvraft.machine.users.history import entry_blocks, history_rows, packing
from kvraft.node.cells.cells import Cells
from kvraft.v1 import history_pb2, message_pb2
from tests.sim.cells.chatting import ANN, BOB, Chat, chatting

TEAM = history_rows.group_log("team")


def rows_of(chat: Chat, cell_id: int, log: history_rows.Place) -> int:
    return len(list(chat.site.world.cells[cell_id].state.scan(*log.all(history_rows.ENTRY))))


async def page(chat: Chat, user: str, **options) -> list[str]:
    response = await chat.client.read(
        history_pb2.ListHistoryRequest(user_id=user, group_id="team", **options)
    )
    return [each.message.message_id for each in response.entries]


@chatting
async def test_a_page_is_complete_although_the_group_is_packed_between_two_fetches(chat: Chat) -> None:
    await chat.create_team()
    read_rows, names = Cells.read_rows, [f"m{number}" for number in range(14)]

    async def pack_before_the_second_fetch(cells, cell_id, request):
        if any(each.limit > 8 for each in request.ranges) and rows_of(chat, 0, TEAM) > 1:
            await chat.send(ANN, "team", "starts the timer")
            await asyncio.sleep(1)
        return await read_rows(cells, cell_id, request)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(packing, "DELAY_MS", 60_000)
        patch.setattr(packing, "BUSY_ENTRIES", 100)
        patch.setattr(entry_blocks, "ENTRIES_MAX", 100)
        revisions = [(await chat.send(ANN, "team", name)).header.revision for name in names]
        await chat.drain()
        patch.setattr(packing, "BUSY_ENTRIES", 1)
        patch.setattr(packing, "BUSY_DELAY_MS", 0)
        patch.setattr(Cells, "read_rows", pack_before_the_second_fetch)
        assert await page(chat, BOB, from_revision=revisions[-2]) == names[-3::-1]
    assert rows_of(chat, 0, TEAM) == 1


@chatting
async def test_commands_read_blocks_of_other_cells_and_moves_keep_packing(chat: Chat) -> None:
    await chat.create_team()
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(packing, "DELAY_MS", 15_000)
        patch.setattr(packing, "BUSY_ENTRIES", 100)
        in_team = [(await chat.send(ANN, "team", name)).header.revision for name in "abc"]
        direct = [(await chat.send(ANN, BOB, name)).header.revision for name in "abc"]
        await chat.site.move("team", 2)
        assert rows_of(chat, 2, TEAM) == 3
        await asyncio.sleep(16)
    assert (rows_of(chat, 2, TEAM), rows_of(chat, 0, history_rows.direct(ANN, BOB))) == (1, 1)
    await chat.site.move("team", 0)
    clear = {"user_id": BOB, "group_id": "team", "through_revision": in_team[1]}
    await chat.client.write(message_pb2.ClearConversationRequest(**clear))
    assert await page(chat, BOB) == ["c"]
    name = {"message_id": "b", "sender_id": ANN, "user_id": BOB, "revision": direct[1]}
    await chat.client.write(message_pb2.EditMessageRequest(payload=b"edited", **name))
    await chat.settle()
    for user, peer in ((ANN, BOB), (BOB, ANN)):
        assert [each.message.payload for each in await chat.entries(user, peer)] == [b"", b"edited", b""]

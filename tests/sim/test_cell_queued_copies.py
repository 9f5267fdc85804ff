"""Changes of a conversation reach the copies that are queued in other cells."""

from __future__ import annotations

import asyncio

from kvraft.v1 import group_pb2
from tests.sim.cells.chatting import ANN, BOB, CY, Chat, chatting


@chatting
async def test_a_removal_cancels_what_the_member_has_scheduled(chat: Chat) -> None:
    await chat.create_team()
    due = {"seconds": chat.site.node(0).time_ms() // 1_000 + 20}
    await chat.send(BOB, "team", "spam", keep_history=False, deliver_time=due)
    await chat.send(ANN, "team", "news", keep_history=False, deliver_time=due)
    await chat.site.move("team", 1)
    await chat.client.write(group_pb2.RemoveGroupMembersRequest(group_id="team", user_ids=[BOB]))
    await asyncio.sleep(25)
    await chat.settle()
    assert [chat.site.queue(each) for each in (ANN, CY)] == [["news"], ["news"]]

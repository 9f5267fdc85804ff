"""Changes of a conversation reach the copies that are queued in other cells."""

from __future__ import annotations

import asyncio

from kvraft.v1 import group_pb2, message_pb2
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


@chatting
async def test_the_messages_of_a_deleted_group_can_be_deleted(chat: Chat) -> None:
    await chat.create_team()
    for name in ("1", "2", "3"):
        await chat.send(BOB, "team", name)
    await chat.client.write(group_pb2.DeleteGroupRequest(group_id="team"))
    await chat.site.move("team", 1)
    for name, actor_id in (("1", ""), ("2", BOB)):
        request = message_pb2.DeleteMessageRequest(
            message_id=name, sender_id=BOB, group_id="team", actor_id=actor_id
        )
        assert (await chat.client.write(request)).deleted
    await chat.settle()
    assert [_messages(chat, each) for each in (ANN, CY)] == [["3"], ["3"]]


@chatting
async def test_an_edit_skips_a_user_who_has_cleared_the_message(chat: Chat) -> None:
    await chat.create_team()
    for to in (BOB, "team"):
        await chat.send(ANN, to, "1")
    await chat.drain()
    for name in ({"peer_id": ANN}, {"group_id": "team"}):
        await chat.client.write(message_pb2.ClearConversationRequest(user_id=BOB, device_id="phone", **name))
    await chat.site.move(BOB, 2)
    for name in ({"user_id": BOB}, {"group_id": "team"}):
        assert (
            await chat.client.write(message_pb2.EditMessageRequest(message_id="1", sender_id=ANN, **name))
        ).edit_time
    await chat.settle()
    assert [len(chat.site.queue(each)) for each in (BOB, CY)] == [0, 2]


def _messages(chat: Chat, user_id: str) -> list[str]:
    return [each for each in chat.site.queue(user_id) if not each.startswith("event-")]

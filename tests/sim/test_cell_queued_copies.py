"""Changes of a conversation reach the copies that are queued in other cells."""

from __future__ import annotations

import asyncio

from kvraft.machine.users.queues import queues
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


@chatting
async def test_the_max_age_ends_queued_copies_and_the_file(chat: Chat) -> None:
    await chat.create_team()
    brief = {"history_retention": {"max_age": {"seconds": 2}}}
    mask = {"paths": ["history_retention"]}
    await chat.client.write(
        group_pb2.UpdateGroupRequest(group={"group_id": "team"} | brief, update_mask=mask)
    )
    await chat.site.apply(0, update_user_settings={"user_id": ANN, "settings": brief})
    await chat.send(ANN, "team", "1", await chat.upload(ANN))
    await chat.client.write(message_pb2.EditMessageRequest(message_id="1", sender_id=ANN, group_id="team"))
    await chat.send(ANN, BOB, "2", copy_to_sender=True)
    await chat.drain()
    assert [_messages(chat, each) for each in (ANN, BOB, CY)] == [["1", "2"], ["1", "2"], ["1"]]
    assert await chat.can_read(ANN, CY)
    await asyncio.sleep(6)
    await chat.settle()
    assert [chat.site.queue(each) for each in (ANN, BOB, CY)] == [[], ["2"], []]
    assert not await chat.can_read(ANN, CY)


@chatting
async def test_a_change_spares_a_message_with_the_same_id_and_revision(chat: Chat) -> None:
    def versions(to: str) -> list[bytes]:
        queued = queues.live_after(chat.site.world.cells[0].state, ANN, "phone", 0, 0)
        return [each.message.payload for each in queued if each.message.user_id == to]

    for number in range(30):  # both sends then follow the revision of the sender's cell
        await chat.send(ANN, ANN, str(number), keep_history=False)
    requests = [chat.request(ANN, to, "m", keep_history=False, copy_to_sender=True) for to in (BOB, CY)]
    first, second = await asyncio.gather(*map(chat.client.write, requests))
    assert first.header.revision == second.header.revision
    for to, payload in ((BOB, b"for Bob"), (CY, b"for Cy")):
        await chat.client.write(
            message_pb2.EditMessageRequest(message_id="m", sender_id=ANN, user_id=to, payload=payload)
        )
        await chat.drain()
    assert (versions(BOB), versions(CY)) == ([b"for Bob"] * 2, [b"for Cy"] * 2)
    await chat.delete(ANN, BOB, "m")
    await chat.settle()
    assert (versions(BOB), versions(CY)) == ([b""], [b"for Cy"] * 2)


def _messages(chat: Chat, user_id: str) -> list[str]:
    return [each for each in chat.site.queue(user_id) if not each.startswith("event-")]

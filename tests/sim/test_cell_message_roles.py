"""Replies, silent messages and system messages, with the users and their group in different cells."""

from __future__ import annotations

import asyncio

from kvraft.v1 import contact_pb2, group_pb2, history_pb2, message_pb2
from tests.sim.cells.chatting import ANN, BOB, CY, Chat, chatting
from tests.sim.test_cell_restore import Story, story


async def _send(
    chat: Chat, sender: str, to: str, name: str, **fields: object
) -> message_pb2.SendMessageResponse | str:
    request = chat.request(sender, to, name, keep_history="silent" not in fields)
    request.message.MergeFrom(message_pb2.Message(**fields))
    return await chat.client.write(request)


@chatting
async def test_a_key_follows_the_members_and_blocks_of_its_group(chat: Chat) -> None:
    key = {"silent": True, "scope_group_id": "team"}
    assert await _send(chat, BOB, CY, "early", **key) == "GROUP_NOT_FOUND"
    await chat.create_team()
    await chat.client.write(contact_pb2.BlockUserRequest(user_id=CY, blocked_id=BOB))
    await _send(chat, BOB, CY, "unscoped", silent=True)
    await _send(chat, BOB, CY, "key", **key)
    await chat.client.write(group_pb2.RemoveGroupMembersRequest(group_id="team", user_ids=[BOB]))
    assert [await _send(chat, *each, "late", **key) for each in ((BOB, CY), (CY, BOB))] == ["NOT_MEMBER"] * 2
    await chat.site.move(CY, 1)
    assert (await _send(chat, BOB, CY, "key", **key)).duplicate
    await chat.settle()
    assert (chat.site.queue(CY), await chat.unread(CY)) == (["key"], [])


@chatting
async def test_messages_that_cross_have_different_revisions_without_history(chat: Chat) -> None:
    for user in (ANN, BOB):  # gives both cells the same revision
        await chat.send(ANN if user == BOB else BOB, user, "first")
    revisions = []
    for number in range(6):
        pair = ((ANN, BOB), (BOB, ANN))
        sent = await asyncio.gather(*(chat.send(*each, str(number), keep_history=False) for each in pair))
        revisions += [each.header.revision for each in sent]
        await chat.send(ANN, ANN, str(number), keep_history=False)
    assert len(set(revisions)) == len(revisions)


@story
async def test_roles_outlast_the_restore_of_a_cell(chat: Story) -> None:
    await chat.create_team()
    notice = (await _send(chat, "app", "team", "notice", system=True)).header.revision
    await _send(chat, BOB, "team", "key", silent=True)
    backup = await chat.back_up(0)
    lost = (await _send(chat, BOB, "team", "lost")).header.revision
    await chat.drain()
    await chat.roll_back(0, backup)
    for name, revision in (("reply", notice), ("dangling", lost)):
        await _send(chat, CY, "team", name, reply_to_revision=revision)
    await chat.client.write(
        message_pb2.EditMessageRequest(message_id="notice", sender_id="app", group_id="team")
    )
    await chat.client.write(
        message_pb2.DeleteMessageRequest(message_id="key", sender_id=BOB, group_id="team")
    )
    await chat.drain()
    entries = (await chat.client.read(history_pb2.ListHistoryRequest(user_id=BOB, group_id="team"))).entries
    shown = [(each.message.reply_to_revision, each.message.system) for each in entries]
    assert shown == [(lost, False), (notice, False), (0, True)]
    assert lost not in [each.revision for each in entries]
    pulled = await chat.client.read(message_pb2.PullMessagesRequest(user_id=CY, device_id="phone"))
    changes = [
        each.message
        for each in pulled.deliveries
        if each.message.event.WhichOneof("event") in ("edited", "deleted")
    ]
    assert [(each.system, each.silent) for each in changes] == [(True, False), (False, True)]

"""Versions, disappearing messages, clearing and quotas of history on several cells."""

from __future__ import annotations

import asyncio

from kvraft.machine.users.history import sizes
from kvraft.v1 import contact_pb2, group_pb2, history_pb2, message_pb2
from tests.sim.cells.chatting import ANN, BOB, CY, FORWARD, Chat, chatting


async def write(chat: Chat, request):
    response = await chat.client.write(request)
    assert not isinstance(response, str), response
    return response


async def in_team(chat: Chat, user: str) -> list[str]:
    """Returns the payload of each entry, or its ID if it has none. The list must end with the same entry."""
    request = history_pb2.ListHistoryRequest(user_id=user, group_id="team", direction=FORWARD)
    entries = (await chat.client.read(request)).entries
    listed = (await chat.client.read(history_pb2.ListConversationsRequest(user_id=user))).conversations
    assert [each.last_entry for each in listed if each.group_id] == entries[-1:]
    return [each.message.payload.decode() or each.message.message_id for each in entries]


@chatting
async def test_edit_is_hidden_from_a_user_whose_departure_or_block_is_in_flight(chat: Chat) -> None:
    async def edit(text: bytes) -> None:
        await asyncio.sleep(1)
        name = {"message_id": "m", "sender_id": ANN, "group_id": "team"}
        await write(chat, message_pb2.EditMessageRequest(payload=text, **name))

    await chat.create_team()
    await chat.send(ANN, "team", "m")
    await edit(b"first")
    await write(chat, group_pb2.RemoveGroupMembersRequest(group_id="team", user_ids=[BOB]))
    await chat.drain()
    scope = contact_pb2.BLOCK_SCOPE_DIRECT_AND_GROUPS
    await write(chat, contact_pb2.BlockUserRequest(user_id=CY, blocked_id=ANN, scope=scope))
    await chat.hold()
    await edit(b"second")
    assert [await in_team(chat, each) for each in (ANN, BOB, CY)] == [["second"], ["first"], ["first"]]
    await chat.settle()
    await write(chat, contact_pb2.UnblockUserRequest(user_id=CY, blocked_id=ANN))
    await chat.site.move("team", 1)
    assert [await in_team(chat, each) for each in (ANN, BOB, CY)] == [["second"], ["first"], ["first"]]


@chatting
async def test_a_member_keeps_the_earlier_edits_while_their_removal_is_in_flight(chat: Chat) -> None:
    name = {"message_id": "m", "sender_id": ANN, "group_id": "team"}
    await chat.create_team()
    await chat.send(ANN, "team", "m")
    await write(chat, message_pb2.EditMessageRequest(payload=b"before", **name))
    await chat.drain()
    await chat.hold()
    await write(chat, group_pb2.RemoveGroupMembersRequest(group_id="team", user_ids=[BOB]))
    await write(chat, message_pb2.EditMessageRequest(payload=b"after", **name))
    assert await in_team(chat, BOB) == ["before"]
    await chat.settle()
    assert await in_team(chat, BOB) == ["before"]


@chatting
async def test_a_sender_in_another_cell_learns_what_a_block_has_dropped(chat: Chat) -> None:
    async def dropped() -> dict[str, list[tuple[str, int, int]]]:
        listed = (await chat.client.read(history_pb2.ListConversationsRequest(user_id=ANN))).conversations
        return {
            each.peer_id or each.group_id: [
                (one.user_id, one.first_revision, one.last_revision) for one in each.dropped_messages
            ]
            for each in listed
        }

    await chat.create_team()
    scope = contact_pb2.BLOCK_SCOPE_DIRECT_AND_GROUPS
    await write(chat, contact_pb2.BlockUserRequest(user_id=BOB, blocked_id=ANN, scope=scope))
    revisions = {to: (await chat.send(ANN, to, "m")).header.revision for to in (BOB, "team")}
    await chat.settle()
    assert await dropped() == {BOB: [], "team": []}
    await write(chat, contact_pb2.UnblockUserRequest(user_id=BOB, blocked_id=ANN))
    await chat.settle()
    assert await dropped() == {to: [(BOB, each, each)] for to, each in revisions.items()}


@chatting
async def test_messages_disappear_from_pending_effects_and_after_a_move(chat: Chat) -> None:
    async def set_lifetime(seconds: int) -> None:
        settings = {"disappear_after": {"seconds": seconds}}
        await write(
            chat, message_pb2.UpdateConversationSettingsRequest(user_id=ANN, peer_id=BOB, settings=settings)
        )
        await chat.drain()

    await chat.send(BOB, ANN, "lasting")
    await set_lifetime(30)
    await chat.send(BOB, ANN, "slow")
    await set_lifetime(3)
    await chat.hold()
    await chat.send(ANN, BOB, "fast")
    assert await chat.history(ANN, BOB) == ["lasting", "slow", "fast"]
    await asyncio.sleep(5)
    for _ in ("during the hold", "afterwards"):
        assert await chat.history(ANN, BOB) == await chat.history(BOB, ANN) == ["lasting", "slow"]
        assert (await chat.unread(ANN), await chat.unread(BOB)) == ([0], [0])
        await chat.settle()
    await chat.site.move(ANN, 2)
    await asyncio.sleep(30)
    assert await chat.history(ANN, BOB) == await chat.history(BOB, ANN) == ["lasting"]
    assert {"slow", "fast"}.isdisjoint(chat.site.queue(ANN) + chat.site.queue(BOB))
    await chat.settle()


@chatting
async def test_clearing_covers_pending_effects_and_part_of_a_group_in_another_cell(chat: Chat) -> None:
    await chat.create_team()
    first = await chat.send(ANN, "team", "one")
    await chat.send(ANN, "team", "two")
    await chat.drain()
    clear = message_pb2.ClearConversationRequest
    await write(chat, clear(user_id=CY, group_id="team", through_revision=first.header.revision))
    assert (await in_team(chat, CY), await chat.unread(CY)) == (["two"], [1])
    await chat.hold()
    await chat.send(BOB, ANN, "direct")
    await chat.send(BOB, "team", "three")
    await write(chat, clear(user_id=BOB, peer_id=ANN))
    await write(chat, clear(user_id=BOB, group_id="team"))
    for _ in ("during the hold", "afterwards"):
        assert (await chat.history(BOB, ANN), await in_team(chat, BOB), await chat.unread(BOB)) == (
            [],
            [],
            [],
        )
        await chat.settle()
    await chat.send(ANN, "team", "four")
    await chat.settle()
    assert (await in_team(chat, BOB), await chat.unread(BOB)) == (["four"], [1])
    assert (await in_team(chat, ANN), await chat.history(ANN, BOB)) == (
        ["one", "two", "three", "four"],
        ["direct"],
    )


@chatting
async def test_a_lower_quota_reaches_every_cell_and_moves_with_a_shard(chat: Chat) -> None:
    async def flood(names: str) -> None:
        for name in names:
            request = chat.request(CY, BOB, name)
            request.message.payload = bytes(60_000)
            await write(chat, request)

    await chat.send(ANN, BOB, "hello")
    await flood("abcdef")
    await chat.site.apply(
        0, update_quotas={"quotas": {"user_history_bytes": 256 << 10}, "evict_history": True}
    )
    await asyncio.sleep(5)
    assert await chat.history(BOB, CY) == await chat.history(CY, BOB) == list("cdef")
    await chat.site.move(BOB, 0)
    await flood("gh")
    assert (await chat.history(BOB, CY), await chat.history(BOB, ANN)) == (list("efgh"), ["hello"])
    assert 240_000 < sizes.history_bytes(chat.site.node(0).state, BOB) <= 256 << 10
    await chat.settle()

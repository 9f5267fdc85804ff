"""Conversation settings on three cells."""

from __future__ import annotations

import asyncio
import random

import pytest

from kvraft.machine.users.accounts import conversation_settings
from kvraft.machine.users.history import conversation_rows
from kvraft.rpc.core.header import ResponseHeaders
from kvraft.rpc.users.history.history_service import HistoryServicer
from kvraft.v1 import admin_pb2, history_pb2, message_pb2
from tests.sim.cells.chatting import ANN, BOB, CY, Chat, chatting
from tests.sim.differential.cluster import Serving

Request = message_pb2.UpdateConversationSettingsRequest


async def disappear(chat: Chat, user_id: str, peer_id: str, seconds: int) -> None:
    settings = {"disappear_after": {"seconds": seconds}} if seconds else {}
    request = Request(
        user_id=user_id, peer_id=peer_id, settings=settings, update_mask={"paths": ["disappear_after"]}
    )
    assert not isinstance(await chat.client.write(request), str)


def sides(chat: Chat) -> set[int]:
    """Returns the lifetimes that the two users see, and that their messages get."""
    found = set()
    for user_id, peer_id in ((ANN, BOB), (BOB, ANN)):
        state = chat.site.node(chat.site.node(0).cells.owner_of(user_id)).state
        settings = conversation_rows.find(state, user_id, peer_id, "") or message_pb2.ConversationSettings()
        found |= {
            settings.disappear_after.seconds,
            conversation_rows.disappear_ms(state, user_id, peer_id) // 1_000,
        }
    return found


async def converge(chat: Chat) -> None:
    chance = random.Random(3)
    for step in range(16):
        if step % 5 == 4:
            await chat.site.move(ANN, chance.choice((0, 2)))
        if step % 2:
            await chat.hold()
        await disappear(chat, *chance.sample((ANN, BOB), 2), seconds := chance.choice((0, 30)))
        assert sides(chat) == {seconds}
        of_ann, of_bob = chance.sample((0, 60), 2)
        await asyncio.gather(disappear(chat, ANN, BOB, of_ann), disappear(chat, BOB, ANN, of_bob))
        await chat.settle()
        assert sides(chat) in ({of_ann}, {of_bob}), "the sides differ"


def test_both_sides_converge_through_moves_backups_and_races() -> None:
    chatting(converge)()


def test_dropping_the_settings_version_is_detected(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(conversation_settings, "VERSION_KEPT_MS", 0)
    with pytest.raises(AssertionError, match="the sides differ"):
        chatting(converge)()


@chatting
async def test_a_change_that_crosses_an_erasure_is_not_inherited(chat: Chat) -> None:
    await disappear(chat, BOB, ANN, 30)
    erasure = chat.client.write(admin_pb2.EraseUserRequest(user_id=BOB))
    request = Request(user_id=ANN, peer_id=BOB, settings={"disappear_after": {"seconds": 60}})
    await asyncio.gather(chat.client.write(request), erasure)
    await chat.site.apply(0, register_device={"user_id": BOB, "device_id": "phone"})
    await chat.settle()
    assert sides(chat) == {0}


@chatting
async def test_settings_are_listed_in_pages(chat: Chat) -> None:
    await chat.create_team()
    muted = {"mute_until": {"seconds": 1 << 32}}
    for conversation in ({"group_id": "team"}, {"peer_id": "x" * 64}, {"peer_id": "y"}):
        await chat.client.write(Request(user_id=BOB, settings=muted, **conversation))
    await disappear(chat, ANN, BOB, 30)
    await disappear(chat, BOB, CY, 0)
    await chat.site.move(BOB, 2)
    serving = Serving(chat.site.node(2))
    servicer = HistoryServicer(serving, ResponseHeaders(serving, cluster_id=1))
    request, listed = history_pb2.ListConversationSettingsRequest(user_id=BOB, page_size=1), []
    while request.page_token or not listed:
        response = await servicer.ListConversationSettings(request, None)
        listed += [each.peer_id or each.group_id for each in response.conversations]
        request.page_token = response.next_page_token
    assert listed == ["team", ANN, "x" * 64, "y"]
    await chat.settle()

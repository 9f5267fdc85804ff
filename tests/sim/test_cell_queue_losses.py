"""A message from another cell is not lost silently in its recipient's queue."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from unittest.mock import patch

import pytest

from kvraft.machine import features
from kvraft.machine.users.queues import dead_letters, queues
from kvraft.v1 import message_pb2, session_pb2
from tests.sim.cells.chatting import ANN, BOB, CY, Chat, chatting

PHONE = {"user_id": BOB, "device_id": "phone"}


async def _full_queue(chat: Chat) -> None:
    await chat.create_team()
    await chat.send(ANN, BOB, "filler", keep_history=False)
    await chat.client.write(session_pb2.RegisterDeviceRequest(user_id=BOB, device_id="laptop"))
    with patch.object(queues, "MESSAGES_MAX", 1):
        await chat.send(ANN, BOB, "direct", keep_history=False)
        assert await chat.client.write(chat.request(ANN, BOB, "refused", keep_history=False)) == "QUEUE_FULL"
        await chat.send(CY, BOB, "kept")
        await chat.send(ANN, "team", "group", keep_history=False)
        await chat.settle()
    await chat.site.move(BOB, 2)
    pulled = await chat.client.read(message_pb2.PullMessagesRequest(**PHONE))
    events = [each.message.event for each in pulled.deliveries]
    told = [each.synchronize for each in events if each.HasField("synchronize")]
    assert {each.peer_id or each.group_id: each.lost_messages for each in told} == {ANN: 1, CY: 0, "team": 1}


async def _collapse_keys(chat: Chat) -> None:
    await chat.create_team()
    for to in (BOB, "team"):
        for sender, name in ((ANN, "old"), (CY, "other"), (ANN, "new")):
            await chat.send(sender, to, f"{name} to {to}", keep_history=False, collapse_key=to)
            await chat.drain()
    await chat.settle()
    messages = [each for each in chat.site.queue(BOB) if not each.startswith("event-")]
    assert messages == [f"{name} to {to}" for to in (BOB, "team") for name in ("other", "new")]


async def _dead_letters(chat: Chat) -> None:
    for name in ("1", "2", "3"):
        await chat.send(ANN, BOB, name, keep_history=False)
    with patch.multiple(dead_letters, ATTEMPTS_MAX=1, KEPT_MAX=2):
        nacks = [{"seq": seq} for seq in (1, 2, 3)]
        await chat.client.write(message_pb2.AcknowledgeMessagesRequest(**PHONE, nacks=nacks))
        await chat.site.move(BOB, 2)
    with patch.object(queues, "MESSAGES_MAX", 3):
        assert await chat.client.write(chat.request(ANN, BOB, "4", keep_history=False)) == "QUEUE_FULL"
        await chat.client.write(message_pb2.RedriveDeadLettersRequest(**PHONE))
        await chat.settle()
    assert chat.site.queue(BOB) == ["1", "2", "3"]


STORIES: dict[str, Callable[[Chat], Awaitable[None]]] = {
    "MISSED_MESSAGES": _full_queue,
    "PRIVATE_COLLAPSE_KEYS": _collapse_keys,
    "KEPT_DEAD_LETTERS": _dead_letters,
}


@pytest.mark.parametrize("feature", STORIES)
def test_nothing_is_lost_silently_across_cells(feature: str) -> None:
    chatting(STORIES[feature])()


@pytest.mark.parametrize("feature", STORIES)
def test_a_silent_loss_is_caught(feature: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(features, feature, features.LATEST + 1)
    with pytest.raises(AssertionError):
        chatting(STORIES[feature])()

"""The lifetime and the forwarding of files on three cells."""

from __future__ import annotations

import asyncio

import pytest

from kvraft.api import media_uris
from kvraft.machine.users.media import media_grants, media_holds, media_rows
from kvraft.v1 import group_pb2, media_pb2, message_pb2
from tests.sim.cells.chatting import ANN, BOB, CY, Chat, chatting
from tests.sim.cells.site import on_three_cells

_BRIEF = {"max_age": {"seconds": 2}}


async def _get(chat: Chat, uri: str, viewer_id: str) -> media_pb2.Media | None:
    user_id, media_id = media_uris.parse(uri)
    request = media_pb2.GetMediaRequest(user_id=user_id, media_id=media_id, viewer_id=viewer_id)
    response = await chat.client.read(request)
    return None if response == "MEDIA_NOT_FOUND" else response.media


async def _receive(chat: Chat, user_id: str) -> None:
    request = message_pb2.PurgeQueueRequest(user_id=user_id, device_id="phone")
    assert (await chat.client.write(request)).purged


async def _is_gone(chat: Chat) -> bool:
    await asyncio.sleep(media_grants.WITHDRAWN_MS / 1_000 + 2)
    await chat.settle()
    states = [chat.site.node(cell).state for cell in range(3)]
    has_garbage = any(any(media_rows.garbage(state)) for state in states)
    return has_garbage and not any(media_rows.usage(state, media_rows.TOTAL).files for state in states)


async def _retain_briefly(chat: Chat) -> None:
    await chat.site.move("team", 1)
    group = {"group_id": "team"}
    await chat.client.write(group_pb2.CreateGroupRequest(group=group, owner_id=ANN, member_ids=[BOB, CY]))
    uri = await chat.upload(ANN)
    await chat.send(ANN, "team", "photo", uri)
    # Only now, so that the queued copies outlive the history.
    update = {"group": group | {"history_retention": _BRIEF}, "update_mask": {"paths": ["history_retention"]}}
    await chat.client.write(group_pb2.UpdateGroupRequest(**update))
    await chat.drain()
    for user_id in (ANN, BOB):
        await _receive(chat, user_id)
    await asyncio.sleep(5)
    readable = [await chat.can_read(ANN, each) for each in (BOB, CY)]
    assert readable == [False, True], "only the member who is offline should have access"
    await chat.site.move(CY, 0)
    await _receive(chat, CY)
    assert await chat.can_read(ANN, CY)
    await asyncio.sleep(6 * media_holds.FIRST_CHECK_MS / 1_000)
    assert await _is_gone(chat)


def test_file_lifetime_follows_group_retention_and_queued_copies_across_moves() -> None:
    on_three_cells(lambda site: _retain_briefly(Chat(site)))


def test_file_deleted_before_its_queued_copy_is_detected(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(media_holds, "_is_queued", lambda *_, **__: False)
    with pytest.raises(AssertionError, match="only the member who is offline"):
        on_three_cells(lambda site: _retain_briefly(Chat(site)))


@chatting
async def test_the_ttl_of_a_message_moves_with_its_recipient(chat: Chat) -> None:
    await chat.send(ANN, BOB, "photo", await chat.upload(ANN), keep_history=False, ttl={"seconds": 20})
    await chat.site.move(BOB, 2)
    assert await chat.can_read(ANN, BOB)
    await asyncio.sleep(20)
    assert await _is_gone(chat)


@chatting
async def test_a_forward_hides_the_uploader_and_can_be_forwarded_during_a_hold(chat: Chat) -> None:
    uri = await chat.upload(ANN)
    await chat.hold()
    await chat.send(ANN, BOB, "first", uri)
    await chat.send(BOB, CY, "second", uri)
    (entry,) = await chat.entries(CY, BOB)
    forwarded = entry.message.media.uri
    seen = await _get(chat, forwarded, CY)
    assert (seen.user_id, seen.ref.uri, seen.ref.size_bytes) == (BOB, forwarded, 2)
    assert ANN not in f"{entry}{seen}"
    assert (await _get(chat, forwarded, "")).ref.uri == uri

    await chat.send(CY, BOB, "third", forwarded)
    request = media_pb2.DeleteMediaRequest(user_id=BOB, media_id=seen.media_id)
    assert (await chat.client.write(request)).deleted
    assert await _get(chat, forwarded, CY) is None
    assert await _get(chat, (await chat.entries(BOB, CY))[-1].message.media.uri, BOB) is not None
    await chat.settle()


@chatting
async def test_file_is_deleted_although_its_forwarder_was_erased_before_storing_it(chat: Chat) -> None:
    uri = await chat.upload(ANN)
    await chat.send(ANN, BOB, "first", uri)
    await chat.hold()
    await chat.send(BOB, CY, "forward", uri)
    await chat.delete(ANN, BOB, "first")
    await chat.site.apply(1, erase_user={"user_id": BOB})
    await chat.drain()
    assert await chat.can_read(ANN, CY)
    await chat.client.write(message_pb2.ClearConversationRequest(user_id=CY, peer_id=BOB))
    await asyncio.sleep(2)
    assert await _is_gone(chat)

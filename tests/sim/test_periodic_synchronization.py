"""What lets a connected device synchronize seldom and cheaply. Ann and the team are in cell 0."""

from __future__ import annotations

import asyncio

import pytest

from kvraft.api.limits import DAY_MS
from kvraft.node.cells.remote_rows import RemoteRows
from kvraft.v1.history_pb2 import SynchronizeRequest, SynchronizeResponse
from tests.sim.cells.chatting import ANN, BOB, CY, Chat, chatting
from tests.sim.differential.cluster import _handlers
from tests.sim.test_cell_reactions import Connected, post, react


async def synchronize(chat: Chat, cursor: str = "", *, periodic: bool = True) -> SynchronizeResponse:
    request = SynchronizeRequest(user_id=BOB, cursor=cursor, snapshot=True, reactions=True, periodic=periodic)
    return await _handlers(chat.site.node(1))["SynchronizeRequest"](request, None)


async def cursor_before_a_reaction(chat: Chat) -> str:
    await chat.create_team()
    message = await post(chat, ANN, "team")
    cursor = (await synchronize(chat)).cursor
    await react(chat, CY, "team", message, "c")
    return cursor


def updates(response: SynchronizeResponse) -> int:
    return sum(len(each.updated_entries) for each in response.changes)


@chatting
async def test_idle_periodic_sync_asks_no_other_cell_and_loses_no_reaction(chat: Chat) -> None:
    devices, cursor = Connected(chat), await cursor_before_a_reaction(chat)
    assert (await devices.take())[BOB] == [{"c": 1}]
    with pytest.MonkeyPatch.context() as patch:
        patch.delattr(RemoteRows, "run")
        response = await synchronize(chat, cursor)
    assert (response.cursor, list(response.changes)) == (cursor, [])
    assert updates(await synchronize(chat, cursor, periodic=False)) == 1


@pytest.mark.parametrize("cause", ["message", "marker", "pending effect", "stream", "no events", "age"])
def test_periodic_sync_is_complete_unless_the_device_is_current(cause: str) -> None:
    @chatting
    async def run(chat: Chat) -> None:
        cursor = await cursor_before_a_reaction(chat)
        if cause != "no events":
            Connected(chat)
        if cause == "message":
            await post(chat, ANN, BOB)
        elif cause == "marker":
            await chat.site.apply(
                1, mark_read={"user_id": BOB, "group_id": "team", "through_revision": 1 << 60}
            )
        elif cause == "pending effect":
            await chat.hold()
            await chat.send(BOB, ANN, "held")
        elif cause == "stream":
            chat.site.node(1).cells.frames.close()
            await asyncio.sleep(5)
        elif cause == "age":
            chat.site.world.epoch_ms += DAY_MS
            chat.site.node(1).cells.frames.streams[0].opened_s -= DAY_MS / 1_000
            await chat.site.apply(1, register_device={"user_id": BOB, "device_id": "web"})
        assert updates(await synchronize(chat, cursor)) == 1

    run()


@chatting
async def test_a_changed_group_takes_one_fetch(chat: Chat) -> None:
    await chat.create_team()
    cursor, fetch, fetched = (await synchronize(chat)).cursor, RemoteRows._fetch, []
    for number in range(12):
        await chat.send(ANN, "team", f"m{number}")
    await chat.drain()
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(RemoteRows, "_fetch", lambda *each: fetched.append(each) or fetch(*each))
        (change,) = (await synchronize(chat, cursor)).changes
    assert (len(change.entries), len(fetched)) == (12, 1)


@chatting
async def test_members_are_notified_that_messages_have_displaced_others(chat: Chat) -> None:
    await chat.create_team()
    quota = {"group_history_bytes": 100_000}
    await chat.site.apply(0, update_quotas={"quotas": quota, "evict_history": True})
    devices = Connected(chat)
    for size_bytes, notified in ((1, []), (60_000, [ANN, BOB, CY])):
        for number in range(3):
            request = chat.request(ANN, "team", f"m{size_bytes}-{number}")
            request.message.payload = bytes(size_bytes)
            await chat.client.write(request)
        assert await devices.take(10) == {each: ["deferrable"] for each in notified}


@chatting
async def test_changes_without_a_delivery_notify_and_chatting_does_not(chat: Chat) -> None:
    await chat.create_team()
    await chat.drain()
    cells, notified = chat.site.node(1).cells, list[str]()
    cells.reaction_events.publish = lambda touched: notified.extend(
        user_id for (user_id, _), event in touched.receipts if not event
    )

    async def notifies(**command: object) -> bool:
        notified.clear()
        await chat.site.apply(0, **command)
        await asyncio.sleep(3)
        return BOB in notified

    for sender, reader in ((ANN, BOB), (BOB, ANN)):
        for to, target in ((reader, {"peer_id": sender}), ("team", {"group_id": "team"})):
            assert not await notifies(send_message=chat.request(sender, to, to, copy_to_sender=to != "team"))
            assert not await notifies(mark_read={"user_id": reader, "through_revision": 1 << 60, **target})
    assert await notifies(send_message=chat.request(BOB, ANN, "without-copy"))
    limit = {"history_retention": {"max_messages": 1}}
    for fields in ({"title": "New"}, limit):
        mask = {"paths": list(fields)}
        assert await notifies(update_group={"group": {"group_id": "team", **fields}, "update_mask": mask})
    assert await notifies(remove_group_members={"group_id": "team", "user_ids": [CY]})
    assert await notifies(update_user_settings={"user_id": BOB, "settings": limit})
    assert await notifies(send_message=chat.request(ANN, BOB, "displacing"))
    await chat.site.apply(0, update_quotas={"history_retention": {"max_age": {"seconds": 366 * 86_400}}})
    chat.site.world.epoch_ms += 400 * DAY_MS
    assert await notifies(register_device={"user_id": CY, "device_id": "web"})


@chatting
async def test_a_watch_is_confirmed(chat: Chat) -> None:
    Connected(chat)
    node = chat.site.node(1)
    node.deliveries.watch = lambda device: device == (BOB, "phone")
    call = _handlers(node)["SynchronizeRequest"]
    request = SynchronizeRequest(user_id=BOB, periodic=True, watching_device_id="phone")
    for _ in ("complete", "idle"):
        response = await call(request, None)
        assert response.watching
        request.cursor = response.cursor

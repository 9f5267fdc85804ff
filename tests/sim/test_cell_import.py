"""An import between users of different cells. The differential test has the ordinary cases."""

from __future__ import annotations

from kvraft.v1 import admin_pb2, message_pb2
from tests.sim.cells.chatting import ANN, BOB, CY, Chat, chatting
from tests.unit.machine.users.test_import import item


async def load(chat: Chat, user_id: str, peer_id: str, numbers: range, size_bytes: int = 1, **options: bool):
    items = [item(each, peer_id, user_id, message={"payload": bytes(size_bytes)}) for each in numbers]
    return await chat.client.write(
        message_pb2.ImportHistoryRequest(user_id=user_id, peer_id=peer_id, messages=items, **options)
    )


@chatting
async def test_the_peers_message_limit_is_reported(chat: Chat) -> None:
    settings = {"user_id": BOB, "settings": {"history_retention": {"max_messages": 5}}}
    await chat.site.apply(
        1, update_user_settings=settings | {"update_mask": {"paths": ["history_retention"]}}
    )
    assert (await load(chat, ANN, BOB, range(1, 5))).evicted == 0
    assert (await load(chat, ANN, BOB, range(5, 9), allow_eviction=True)).evicted == 3
    assert await chat.history(BOB, ANN) == ["m4", "m5", "m6", "m7", "m8"]


@chatting
async def test_the_peers_quota_is_reported(chat: Chat) -> None:
    quotas, mask = {"user_history_bytes": 1 << 20}, {"paths": ["user_history_bytes"]}
    await chat.client.write(
        admin_pb2.UpdateQuotasRequest(quotas=quotas, update_mask=mask, evict_history=True)
    )
    await chat.drain()
    assert (await load(chat, ANN, BOB, range(1, 11), 60_000)).evicted == 0
    assert (await load(chat, CY, BOB, range(1, 11), 60_000, allow_eviction=True)).evicted > 0
    assert len(await chat.history(CY, BOB)) == 10 > len(await chat.history(BOB, CY))


@chatting
async def test_a_live_message_is_seen_from_either_cell(chat: Chat) -> None:
    await chat.send(BOB, ANN, "live")
    assert await load(chat, ANN, BOB, range(1, 2)) == "IMPORT_REFUSED"
    assert await load(chat, BOB, ANN, range(1, 2)) == "IMPORT_REFUSED"


@chatting
async def test_the_peers_limit_is_checked_before_anything_is_evicted(chat: Chat) -> None:
    settings = {"user_id": BOB, "settings": {"history_retention": {"max_messages": 5}}}
    await chat.site.apply(
        1, update_user_settings=settings | {"update_mask": {"paths": ["history_retention"]}}
    )
    await load(chat, ANN, BOB, range(1, 5))
    limits = (await load(chat, ANN, BOB, range(5, 9), validate_only=True)).limits
    assert [(each.is_peer, each.free) for each in limits if each.needed > each.free] == [(True, 1)]
    assert await load(chat, ANN, BOB, range(5, 9)) == "IMPORT_REFUSED"
    assert await chat.history(BOB, ANN) == await chat.history(ANN, BOB) == ["m1", "m2", "m3", "m4"]


@chatting
async def test_a_deleted_test_message_counts_in_neither_cell(chat: Chat) -> None:
    await chat.send(BOB, ANN, "test")
    await chat.delete(BOB, ANN, "test")
    assert (await load(chat, ANN, BOB, range(1, 2))).imported == 1
    assert (await load(chat, BOB, ANN, range(2, 3))).imported == 1

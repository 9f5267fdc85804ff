"""What users see while a cell is full or silent, and after it is restored."""

from __future__ import annotations

import asyncio

import pytest

from kvraft.machine.users.push import token_claims
from kvraft.machine.users.queues import push_feed, queues
from kvraft.node.cells import courier
from kvraft.v1 import history_pb2, message_pb2, push_pb2
from tests.sim.cells.chatting import ANN, BOB, CY, FORWARD
from tests.sim.cells.mutants import FULL_CELL_MUTANTS, Mutant
from tests.sim.test_cell_restore import Story, story


def events(chat: Story, user: str) -> list[str]:
    queued = queues.live_after(chat.state_of(user), user, "phone", 0, 0)
    return [field.name for each in queued for field, _ in each.message.event.ListFields()]


async def delete(chat: Story, sender: str, name: str, **target) -> bool:
    request = message_pb2.DeleteMessageRequest(message_id=name, sender_id=sender, actor_id=sender, **target)
    response = await chat.client.write(request)
    await asyncio.sleep(5)
    return response.deleted


@story
async def test_members_in_other_cells_reload_a_restored_group(chat: Story) -> None:
    async def synchronize(**cursor):
        return await chat.client.read(history_pb2.SynchronizeRequest(user_id=CY, **cursor))

    await chat.create_team()
    await chat.post(ANN, "kept")
    backup = await chat.back_up(0)
    await chat.post(ANN, "lost")
    await asyncio.sleep(10)
    cursor = (await synchronize()).cursor
    await chat.roll_back(0, backup)
    response = await synchronize(cursor=cursor)
    (change,) = response.changes
    assert (change.reset_timeline, [each.message.message_id for each in change.entries]) == (True, ["kept"])
    assert events(chat, CY) == ["synchronize"]
    await chat.roll_back(1, await chat.back_up(1))
    assert not (await synchronize(cursor=response.cursor)).changes


@pytest.mark.parametrize(("command", "token_cell"), [("revoke_sessions", 1), ("delete_push_token", 2)])
def test_a_restore_does_not_bring_back_a_push_token(command: str, token_cell: int) -> None:
    async def steps(chat: Story) -> None:
        await chat.site.apply(0, update_role={"role": {"name": "any"}})
        await chat.site.apply(0, register_device={"user_id": BOB, "device_id": "tablet"})
        for device_id in ("phone", "tablet"):
            token = push_pb2.PushToken(provider="fcm", token=device_id)
            await chat.site.move(token_claims.digest(token).hex(), token_cell)
            await chat.site.apply(0, set_push_token={"user_id": BOB, "device_id": device_id, "token": token})
        backup = await chat.back_up(1)
        await asyncio.sleep(1)
        await chat.site.apply(0, **{command: {"user_id": BOB, "device_id": "phone"}})
        await asyncio.sleep(1)
        await chat.roll_back(1, backup)
        assert [device_id for device_id, _ in push_feed.of_user(chat.state_of(BOB), BOB)] == ["tablet"]

    story(steps)()


@pytest.mark.parametrize("restored", [1, 2])
def test_a_direct_message_that_returns_with_a_restore_can_be_deleted_again(restored: int) -> None:
    async def steps(chat: Story) -> None:
        revision = (await chat.send(CY, BOB, "regret", copy_to_sender=True)).header.revision
        backup = await chat.back_up(restored)
        assert await delete(chat, CY, "regret", user_id=BOB)
        await chat.roll_back(restored, backup)
        assert await delete(chat, CY, "regret", user_id=BOB, revision=revision)
        for user, peer in ((BOB, CY), (CY, BOB)):
            assert (chat.received(user), [each.deleted for each in await chat.entries(user, peer)]) == (
                [],
                [True],
            )
        before = events(chat, BOB)
        assert not await delete(chat, CY, "regret", user_id=BOB, revision=revision)
        assert events(chat, BOB) == before

    story(steps)()


@story
async def test_a_repeated_deletion_reaches_the_queue_of_a_restored_member(chat: Story) -> None:
    await chat.create_team()
    await chat.post(ANN, "regret")
    backup = await chat.back_up(1)
    await delete(chat, ANN, "regret", group_id="team")
    await chat.roll_back(1, backup)
    await delete(chat, ANN, "regret", group_id="team")
    assert chat.received(BOB) == []
    assert [events(chat, each).count("deleted") for each in (BOB, CY)] == [1, 1]


@story
async def test_a_send_that_was_retried_across_a_restore_is_deleted_for_offline_members(chat: Story) -> None:
    await chat.create_team()
    backup = await chat.back_up(0)
    await chat.post(ANN, "first", "kept", "last")
    edit = {"message_id": "last", "sender_id": ANN, "group_id": "team", "payload": b"secret"}
    await chat.site.apply(0, edit_message=edit)
    await chat.drain()
    await chat.roll_back(0, backup)
    await chat.post(ANN, "first", "kept", "last")
    for name in ("first", "last"):
        assert await delete(chat, ANN, name, group_id="team")
    assert chat.received(BOB) == ["kept"]
    assert "edited" not in events(chat, BOB)


@pytest.mark.parametrize(("reserve_bytes", "queued"), [(1 << 20, ["ahead"]), (1, ["second"])])
def test_deletions_reach_a_full_cell_within_a_budget(
    monkeypatch: pytest.MonkeyPatch, reserve_bytes: int, queued: list[str]
) -> None:
    async def steps(chat: Story) -> None:
        await chat.create_team()
        await chat.post(ANN, "first", "second")
        await chat.drain()
        chat.world.cells[1].full_until_s = float("inf")
        for deleted, sent in (("first", "ahead"), ("second", "behind")):
            await delete(chat, ANN, deleted, group_id="team")
            await chat.post(ANN, sent)
        await asyncio.sleep(5)
        assert chat.received(BOB) == queued
        chat.world.cells[1].full_until_s = 0
        await chat.drain()
        assert chat.received(BOB) == ["ahead", "behind"]

    monkeypatch.setattr(courier, "RESERVE_BYTES_MAX", reserve_bytes)
    story(steps)()


@pytest.mark.parametrize("mutant", FULL_CELL_MUTANTS, ids=lambda each: each.name)
def test_a_mutant_of_full_cells_is_caught(monkeypatch: pytest.MonkeyPatch, mutant: Mutant) -> None:
    mutant.inject(monkeypatch)
    with pytest.raises(AssertionError, match=r"== \['second'\]"):
        test_deletions_reach_a_full_cell_within_a_budget(monkeypatch, 1, ["second"])


@story
async def test_a_page_is_marked_while_the_cell_of_the_peer_is_silent(chat: Story) -> None:
    await chat.send(CY, BOB, "crossing")
    chat.site.hang(2, 20)
    marks = []
    for delay_s in (0, 15, 15):
        await asyncio.sleep(delay_s)
        request = history_pb2.ListHistoryRequest(user_id=BOB, peer_id=CY, direction=FORWARD)
        marks.append((await chat.client.read(request)).incomplete)
    assert marks == [True, True, False]

"""Channels across cells: random faults, outages, backups and restores."""

from __future__ import annotations

import asyncio

import pytest

from kvraft.machine.users.core import channel_rows, outbox
from kvraft.machine.users.queues import queues
from kvraft.v1 import group_pb2
from tests.sim.catching_seeds import search
from tests.sim.cells import channels, rollbacks
from tests.sim.cells.chatting import ANN, BOB, CY
from tests.sim.cells.mutants import CHANNEL_MUTANTS, RESTORED_CHANNEL_MUTANTS, Mutant
from tests.sim.cells.simulation import run
from tests.sim.cells.site import ThreeCells
from tests.sim.history import Violation
from tests.sim.test_cell_restore import Story, story

EVERYONE = [ThreeCells.user(cell, number) for cell in range(3) for number in range(2)]
OTHERS = [each for each in EVERYONE if each != ANN]


@pytest.fixture(autouse=True)
def _small_steps(monkeypatch: pytest.MonkeyPatch) -> None:
    channels.take_small_steps(monkeypatch)


@pytest.mark.sampled
@pytest.mark.parametrize("seed", range(1, 21))
def test_posts_arrive_once_in_order_and_privately_under_faults(seed: int) -> None:
    result = run(seed, story=channels.story)
    if result.failure is not None:
        raise result.failure
    assert result.events["post"]


@pytest.mark.sampled
@pytest.mark.parametrize("mutant", CHANNEL_MUTANTS, ids=lambda each: each.name)
def test_channel_mutant_is_caught(mutant: Mutant, monkeypatch: pytest.MonkeyPatch) -> None:
    def is_caught(seed: int) -> bool:
        failure = run(seed, story=channels.story).failure
        return isinstance(failure, Violation) and str(failure).startswith(mutant.name.partition(":")[0])

    mutant.inject(monkeypatch)
    assert search(f"channels: {mutant.name}", range(1, 21), is_caught)


async def create(chat: Story, member_ids: list[str] = OTHERS) -> None:
    """Creates Ann's channel in cell 0."""
    await chat.site.move("team", 0)
    group = {"group_id": "team", "broadcast": True}
    await chat.client.write(group_pb2.CreateGroupRequest(group=group, owner_id=ANN, member_ids=member_ids))


async def subscribe(chat: Story, user_id: str) -> None:
    await chat.site.apply(0, add_group_members={"group_id": "team", "user_ids": [user_id]})


def queued(chat: Story, user_id: str) -> dict[int, str]:
    """Returns the IDs of the channel's posts, edits and deletions in a queue, by sequence number."""
    found = queues.live_after(chat.state_of(user_id), user_id, "phone", 0, 0)
    return {each.seq: each.message.message_id for each in found if each.message.sender_id == ANN}


@story
async def test_an_unavailable_cell_delays_no_other(chat: Story) -> None:
    await create(chat)
    chat.site.hang(1, 20)
    await chat.post(ANN, "one", "two", "three")
    await asyncio.sleep(3)
    assert chat.received(CY) == ["one", "two", "three"]
    assert chat.received(BOB) == []
    await channels.delivered(chat.world)
    assert chat.received(BOB) == ["one", "two", "three"]


@story
async def test_a_full_outbox_refuses_new_posts_and_loses_none(chat: Story) -> None:
    await create(chat)
    await chat.drain()
    chat.site.hang(1, 20)
    await chat.post(ANN, "one", "two")
    await asyncio.sleep(3)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(outbox, "ENTRIES_MAX", 2)
        assert await chat.client.write(chat.request(ANN, "team", "refused")) == "OUTBOX_FULL"
    await channels.delivered(chat.world)
    assert chat.received(BOB) == chat.received(CY) == ["one", "two"]


@story
async def test_a_new_subscriber_reads_the_earlier_posts_during_a_backup(chat: Story) -> None:
    await create(chat, [])
    await chat.post(ANN, "earlier")
    await chat.hold()
    await subscribe(chat, BOB)
    assert await chat.team_history(BOB) == ["earlier"]
    await chat.settle()
    assert await chat.team_history(BOB) == ["earlier"]


@story
async def test_a_restored_channel_finishes_its_posts_without_duplicates(chat: Story) -> None:
    await create(chat)
    await chat.drain()
    await chat.post(ANN, "one", "two", "three")
    assert channel_rows.find(chat.world.cells[0].state, "team").count > 1
    backup = rollbacks.back_up(chat.world, 0)
    await channels.delivered(chat.world)
    await chat.roll_back(0, backup)
    await chat.post(ANN, "four")
    await channels.delivered(chat.world)
    for user_id in OTHERS:
        assert chat.received(user_id) == ["one", "two", "three", "four"]
        assert await chat.team_history(user_id) == ["one", "two", "three", "four"]


@story
async def test_a_restored_channel_repeats_no_change_and_no_post_without_history(chat: Story) -> None:
    await create(chat)
    await chat.post(ANN, "edited", "deleted")
    await channels.delivered(chat.world)
    names = {"sender_id": ANN, "group_id": "team"}
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(channels.timers, "WORK_MAX", 0)  # no timer fires
        await chat.site.apply(0, send_message=chat.request(ANN, "team", "brief", keep_history=False))
        await chat.site.apply(0, edit_message=names | {"message_id": "edited", "payload": b"new"})
        await chat.site.apply(0, delete_message=names | {"message_id": "deleted"})
        backup = rollbacks.back_up(chat.world, 0)
    await channels.delivered(chat.world)
    before = queued(chat, BOB)
    assert len(before) == 4
    await chat.roll_back(0, backup)
    await channels.delivered(chat.world)
    assert queued(chat, BOB) == before
    for user_id in OTHERS:
        assert chat.received(user_id) == ["edited", "brief"]


@story
async def test_the_retry_of_a_lost_post_without_history_arrives_once(chat: Story) -> None:
    await create(chat)
    backup = await chat.back_up(0)
    await chat.send(ANN, "team", "brief", keep_history=False)
    await channels.delivered(chat.world)
    await chat.roll_back(0, backup)
    await chat.send(ANN, "team", "brief", keep_history=False)
    await channels.delivered(chat.world)
    for user_id in OTHERS:
        assert chat.received(user_id) == ["brief"]


@story
async def test_a_restored_subscriber_regains_the_history_while_posts_are_pending(chat: Story) -> None:
    await create(chat, [each for each in OTHERS if each != BOB])
    await chat.post(ANN, "earlier")
    await channels.delivered(chat.world)
    backup = await chat.back_up(1)
    await subscribe(chat, BOB)
    await chat.post(ANN, "lost")
    await channels.delivered(chat.world)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(channels.timers, "WORK_MAX", 0)  # no timer fires
        await chat.post(ANN, "one", "two")
        await chat.roll_back(1, backup)
    await channels.delivered(chat.world)
    assert chat.received(BOB) == ["one", "two"]
    assert await chat.team_history(BOB) == ["earlier", "lost", "one", "two"]


@story
async def test_a_deleted_channel_leaves_every_cell(chat: Story) -> None:
    await create(chat)
    await chat.post(ANN, "last")
    await chat.site.apply(0, delete_group={"group_id": "team"})
    await chat.site.move("team", 2)
    await channels.delivered(chat.world)
    assert [chat.groups(each) for each in EVERYONE] == [[]] * len(EVERYONE)
    assert chat.received(BOB) == ["last"]
    assert not channel_rows.is_channel(chat.state_of("team"), "team")


@pytest.mark.sampled
@pytest.mark.parametrize("mutant", RESTORED_CHANNEL_MUTANTS, ids=lambda each: each.name)
def test_restored_channel_mutant_is_caught(mutant: Mutant, monkeypatch: pytest.MonkeyPatch) -> None:
    def both_stories() -> None:
        test_a_restored_channel_finishes_its_posts_without_duplicates()
        test_a_restored_subscriber_regains_the_history_while_posts_are_pending()

    mutant.inject(monkeypatch)
    with pytest.raises((AssertionError, Violation)):
        both_stories()

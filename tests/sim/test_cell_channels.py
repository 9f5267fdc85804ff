"""Channels across cells: random faults, outages, backups and restores."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from kvraft.machine.cells import retried_sends
from kvraft.machine.users.core import channel_rows, keys, outbox, pending_effects
from kvraft.machine.users.queues import queues
from kvraft.node.cells import urgent
from kvraft.v1 import contact_pb2, group_pb2, message_pb2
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
    request = group_pb2.CreateGroupRequest(group=group, owner_id=ANN, member_ids=[ANN, *member_ids])
    await chat.client.write(request)


async def subscribe(chat: Story, user_id: str) -> None:
    await chat.site.apply(0, add_group_members={"group_id": "team", "user_ids": [user_id]})


def queued(chat: Story, user_id: str) -> dict[int, str]:
    """Returns the IDs of the channel's posts, edits and deletions in a queue, by sequence number."""
    found = queues.live_after(chat.state_of(user_id), user_id, "phone", 0, 0)
    return {each.seq: each.message.message_id for each in found if each.message.sender_id == ANN}


@contextmanager
def no_timers() -> Iterator[None]:
    """Keeps the broadcasts unfinished."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(channels.timers, "WORK_MAX", 0)
        yield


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
    with no_timers():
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
async def test_repeated_posts_do_not_displace_the_record_of_a_lost_one(chat: Story) -> None:
    await create(chat, [BOB])
    await chat.drain()
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(retried_sends, "RECORDS_MAX", 2)
        with no_timers():
            await chat.post(ANN, "one", "two")
            backup = rollbacks.back_up(chat.world, 0)
        await chat.post(ANN, "lost")
        await channels.delivered(chat.world)
        await chat.roll_back(0, backup)
        await chat.post(ANN, "lost")
        await channels.delivered(chat.world)
    assert chat.received(BOB) == ["one", "two", "lost"]


@story
async def test_a_second_restore_does_not_repeat_the_retry_of_a_lost_post(chat: Story) -> None:
    await create(chat, [BOB])
    backup = await chat.back_up(0)
    await chat.send(ANN, "team", "brief", keep_history=False)
    await channels.delivered(chat.world)
    await chat.roll_back(0, backup)
    with no_timers():
        await chat.send(ANN, "team", "brief", keep_history=False)
        backup = rollbacks.back_up(chat.world, 0)
    await channels.delivered(chat.world)
    await chat.roll_back(0, backup)
    await channels.delivered(chat.world)
    assert chat.received(BOB) == ["brief"]


async def restore_an_unfinished_retry(chat: Story, *, keep_history: bool) -> None:
    """The second backup has the retry of a lost post, which has not reached Bob yet."""
    backup = await chat.back_up(0)
    await chat.send(ANN, "team", "post", keep_history=keep_history)
    await channels.delivered(chat.world)
    await chat.roll_back(0, backup)
    with no_timers():
        await chat.send(ANN, "team", "post", keep_history=keep_history)
        await chat.roll_back(0, rollbacks.back_up(chat.world, 0))


async def lose_a_resumed_post(chat: Story, *, keep_history: bool) -> None:
    """A post reaches Bob only after a restore. The second restore is of an older backup, which lacks it."""
    older = await chat.back_up(0)
    with no_timers():
        await chat.send(ANN, "team", "post", keep_history=keep_history)
        await chat.roll_back(0, rollbacks.back_up(chat.world, 0))
    await channels.delivered(chat.world)
    await chat.roll_back(0, older)
    await chat.send(ANN, "team", "post", keep_history=keep_history)


@pytest.mark.parametrize("keep_history", [False, True])
@pytest.mark.parametrize("restore_twice", [restore_an_unfinished_retry, lose_a_resumed_post])
def test_two_restores_do_not_repeat_a_post(restore_twice, keep_history: bool) -> None:
    async def steps(chat: Story) -> None:
        await create(chat, [BOB])
        await chat.post(ANN, "earlier")
        await channels.delivered(chat.world)
        await restore_twice(chat, keep_history=keep_history)
        await channels.delivered(chat.world)
        assert chat.received(BOB) == ["earlier", "post"]
        assert await chat.team_history(BOB) == (["earlier", "post"] if keep_history else ["earlier"])
        await chat.site.apply(0, delete_message={"sender_id": ANN, "group_id": "team", "message_id": "post"})
        await channels.delivered(chat.world)
        assert chat.received(BOB) == ["earlier"]

    story(steps)()


@story
async def test_a_subscriber_keeps_the_revision_of_the_last_broadcast_for_30_days(chat: Story) -> None:
    async def rows_after(days: int) -> int:
        for cell in chat.world.cells:
            cell.skew_ms = days * 86_400_000
        await asyncio.sleep(10)
        return len(list(chat.state_of(BOB).scan(*keys.of_user_range(BOB, channel_rows.RECEIVED))))

    await create(chat, [BOB])
    await chat.send(ANN, "team", "brief", keep_history=False)
    await channels.delivered(chat.world)
    assert await rows_after(30) == 1
    assert await rows_after(31) == 0


async def deliver_urgently(chat: Story) -> None:
    """Brings Bob the channel's broadcasts despite a backup, as a write that awaits its effects does."""
    await asyncio.sleep(3)
    await urgent.exchange(chat.site.node(0).cells, "team", BOB)


async def resume_during_a_backup(chat: Story, *, is_repeated: bool = False) -> None:
    """Restores the channel with an unfinished post, which reaches Bob while a backup pauses his cell."""
    await create(chat, [BOB])
    await chat.post(ANN, "earlier")
    await channels.delivered(chat.world)
    with no_timers():
        await chat.post(ANN, "resumed")
        backup = rollbacks.back_up(chat.world, 0)
    if is_repeated:
        await channels.delivered(chat.world)
    with no_timers():
        await chat.roll_back(0, backup)
        await chat.hold()
    await deliver_urgently(chat)
    assert await chat.team_history(BOB) == ["earlier", "resumed"]
    assert is_repeated or pending_effects.of_user(chat.state_of(BOB), BOB)


@story
async def test_a_pending_post_of_a_restored_channel_can_be_cleared(chat: Story) -> None:
    await resume_during_a_backup(chat)
    await chat.site.apply(1, clear_conversation={"user_id": BOB, "group_id": "team"})
    await chat.settle()
    assert chat.received(BOB) == []
    assert await chat.team_history(BOB) == []


@story
async def test_a_pending_post_of_a_restored_channel_can_be_read(chat: Story) -> None:
    await resume_during_a_backup(chat)
    await chat.read_all(BOB, group_id="team")
    await chat.settle()
    assert await chat.unread(BOB) == [0]


@story
async def test_a_pending_post_of_a_restored_channel_outlasts_a_later_block(chat: Story) -> None:
    await resume_during_a_backup(chat)
    block = {"user_id": BOB, "blocked_id": ANN, "scope": contact_pb2.BLOCK_SCOPE_DIRECT_AND_GROUPS}
    await chat.site.apply(1, block_user=block)
    await chat.settle()
    assert await chat.team_history(BOB) == ["earlier", "resumed"]
    assert chat.received(BOB) == ["earlier", "resumed"]


@story
async def test_a_post_that_is_repeated_during_a_backup_counts_as_unread_once(chat: Story) -> None:
    await resume_during_a_backup(chat, is_repeated=True)
    request = message_pb2.MarkReadRequest(user_id=BOB, group_id="team", through_revision=1)
    assert (await chat.client.write(request)).unread_count == 2
    await chat.settle()


async def post_during_a_backup(chat: Story, *, is_channel: bool = True) -> None:
    """Bob has the post "applied", and "pending" as a pending effect."""
    await (create(chat, [BOB]) if is_channel else chat.create_team())
    await chat.post(ANN, "applied")
    await channels.delivered(chat.world)
    await chat.hold()
    await chat.post(ANN, "pending")
    await deliver_urgently(chat)


async def mark_read(chat: Story, through_revision: int = 1) -> int:
    """Returns Bob's unread count in the response. No receipt gives the group a copy of the marker."""
    request = message_pb2.MarkReadRequest(
        user_id=BOB, group_id="team", through_revision=through_revision, suppress_receipt=True
    )
    return (await chat.client.write(request)).unread_count


@pytest.mark.parametrize("is_channel", [False, True])
def test_a_post_that_was_read_during_a_backup_stays_read_after_its_restore(is_channel: bool) -> None:
    async def steps(chat: Story) -> None:
        await post_during_a_backup(chat, is_channel=is_channel)
        assert await mark_read(chat, 1 << 60) == 0
        backup = rollbacks.back_up(chat.world, 1)
        await chat.settle()
        await chat.post(ANN, "unread")
        await channels.delivered(chat.world)
        await chat.roll_back(1, backup)
        assert await chat.team_history(BOB) == ["applied", "pending", "unread"]
        assert await chat.unread(BOB) == [await mark_read(chat)] == [1]

    story(steps)()


@pytest.mark.parametrize("is_channel", [False, True])
def test_a_pending_post_that_a_restore_has_lost_is_not_unread(is_channel: bool) -> None:
    async def steps(chat: Story) -> None:
        await post_during_a_backup(chat, is_channel=is_channel)
        backup = rollbacks.back_up(chat.world, 0)
        await chat.post(ANN, "lost")
        await deliver_urgently(chat)
        rollbacks.destroy(chat.world, 0)
        rollbacks.restore(chat.world, 0, backup)
        await asyncio.sleep(8)
        chat.client.reconnect()
        assert len(pending_effects.of_user(chat.state_of(BOB), BOB)) == 2
        assert await chat.unread(BOB) == [await mark_read(chat)] == [2]
        await rollbacks.rejoined(chat.world, 0)

    story(steps)()


@story
async def test_a_pending_post_that_was_deleted_is_not_unread(chat: Story) -> None:
    await post_during_a_backup(chat)
    await chat.site.apply(0, delete_message={"sender_id": ANN, "group_id": "team", "message_id": "pending"})
    await deliver_urgently(chat)
    assert await chat.unread(BOB) == [await mark_read(chat)] == [1]
    await chat.settle()


@story
async def test_a_post_without_history_is_no_pending_effect(chat: Story) -> None:
    await create(chat, [BOB])
    await chat.drain()
    await chat.hold()
    await chat.send(ANN, "team", "brief", keep_history=False)
    await chat.post(ANN, "kept")
    await deliver_urgently(chat)
    assert await chat.team_history(BOB) == ["kept"]
    assert len(pending_effects.of_user(chat.state_of(BOB), BOB)) == 1
    await chat.settle()
    assert chat.received(BOB) == ["brief", "kept"]


@story
async def test_a_restored_subscriber_regains_the_history_while_posts_are_pending(chat: Story) -> None:
    await create(chat, [each for each in OTHERS if each != BOB])
    await chat.post(ANN, "earlier")
    await channels.delivered(chat.world)
    backup = await chat.back_up(1)
    await subscribe(chat, BOB)
    await chat.post(ANN, "lost")
    await channels.delivered(chat.world)
    with no_timers():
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

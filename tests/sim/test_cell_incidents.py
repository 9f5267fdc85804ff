"""What users see while a cell is full or silent, and after it is restored."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

import pytest

from kvraft.api.operations import operations
from kvraft.api.shards import shard_of
from kvraft.internal.v1.cell_pb2 import CellCommand
from kvraft.internal.v1.command_pb2 import Command
from kvraft.machine.users.push import token_claims
from kvraft.machine.users.queues import push_feed, queues
from kvraft.node.cells import courier, host
from kvraft.node.cells.remote_rows import RemoteRows
from kvraft.node.disk.space import Room
from kvraft.storage.interfaces import DiskSpace, StateUsage
from kvraft.v1 import history_pb2, message_pb2, push_pb2
from tests.sim.cells.chatting import ANN, BOB, CY, FORWARD
from tests.sim.cells.cluster import Node, Rows
from tests.sim.cells.mutants import FULL_CELL_MUTANTS, Mutant
from tests.sim.cells.site import batch, succeeded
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


@pytest.mark.sampled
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


@pytest.mark.parametrize("full_cells", [(0,), (1,), (0, 1, 2)])
def test_every_call_that_frees_space_or_protects_a_user_works_in_full_cells(full_cells: tuple[int]) -> None:
    async def write(chat: Story, kind: str, request: dict) -> None:
        command = Command(user_data={kind: request})
        grows_state = operations()[type(getattr(command.user_data, kind))].grows
        assert succeeded(await chat.site.write(0, command, grows_state=grows_state)), kind

    async def steps(chat: Story) -> None:
        await chat.create_team()
        await chat.site.apply(0, register_device={"user_id": BOB, "device_id": "tablet"})
        await chat.upload(BOB)
        await chat.post(ANN, "spam")
        for sender, to in ((ANN, BOB), (BOB, ANN)):
            await chat.send(sender, to, "regret", copy_to_sender=True)
        await chat.drain()
        for cell_id in full_cells:
            chat.world.cells[cell_id].full_until_s = float("inf")
        await write(chat, "delete_message", {"message_id": "spam", "sender_id": ANN, "group_id": "team"})
        for sender, to in ((ANN, BOB), (BOB, ANN)):
            await write(chat, "delete_message", {"message_id": "regret", "sender_id": sender, "user_id": to})
        await asyncio.sleep(5)
        for user, peer in ((ANN, BOB), (BOB, ANN)):
            assert chat.received(user) == []
            assert [each.deleted for each in await chat.entries(user, peer)] == [True, True]
        retention = {"group_id": "team", "history_retention": {"max_messages": 1}, "admins_only": True}
        for kind, request in {
            "update_group": {"group": retention, "update_mask": {"paths": ["history_retention"]}},
            "block_user": {"user_id": BOB, "blocked_id": ANN},
            "clear_conversation": {"user_id": BOB, "peer_id": ANN},
            "delete_media": {"user_id": BOB, "media_id": "photo"},
            "acknowledge_messages": {"user_id": BOB, "device_id": "phone", "through_seq": 1},
            "revoke_sessions": {"user_id": BOB},
            "remove_device": {"user_id": BOB, "device_id": "tablet"},
            "remove_group_members": {"group_id": "team", "user_ids": [BOB], "actor_id": BOB},
            "erase_user": {"user_id": CY},
            "delete_group": {"group_id": "team"},
        }.items():
            await write(chat, kind, request)
        await asyncio.sleep(5)
        assert (chat.groups(ANN), chat.groups(BOB), chat.members()) == ([], [], [])
        for cell in chat.world.cells:
            cell.full_until_s = 0

    story(steps)()


@story
async def test_a_former_member_in_another_cell_learns_at_once_of_a_deleted_group(chat: Story) -> None:
    await chat.create_team()
    await chat.post(ANN, "secret")
    await chat.site.apply(0, remove_group_members={"group_id": "team", "user_ids": [BOB]})
    await asyncio.sleep(10)
    cursor = (await chat.client.read(history_pb2.SynchronizeRequest(user_id=BOB))).cursor
    await chat.site.apply(0, delete_group={"group_id": "team"})
    await chat.drain()
    (change,) = (await chat.client.read(history_pb2.SynchronizeRequest(user_id=BOB, cursor=cursor))).changes
    assert (change.group_id, change.reset_timeline, len(change.entries)) == ("team", True, 0)


@story
async def test_a_move_is_aborted_before_it_fills_its_destination(chat: Story) -> None:
    def used_bytes() -> int:
        return sum(len(key) + len(row) for key, row in chat.world.cells[2].state.rows.items())

    def usage(_: object = None) -> StateUsage:
        peaks.append(used_bytes())
        return StateUsage(rows_bytes=peaks[-1], reusable_bytes=0, history_bytes=0)

    def measured(quota_bytes: int) -> Room:
        """The whole copy happens before the next measurement."""
        disk = DiskSpace(total_bytes=1 << 40, free_bytes=1 << 40)
        return Room(space=disk, reserve_bytes=0, quota_bytes=quota_bytes, usage=usage(), log_bytes=0)

    await chat.create_team()
    for number in range(50):  # the bodies belong to the cell, so the size of the shard omits them
        send = chat.request(ANN, "team", str(number), keep_history=False)
        send.message.payload = bytes([number]) * 60_000
        await chat.site.apply(0, send_message=send)
    await chat.drain()
    await chat.site.apply(0, purge_queue={"user_id": CY, "device_id": "phone"})
    quota_bytes, peaks, before_bytes = 2_500_000, [], used_bytes()
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Rows, "usage", property(usage), raising=False)
        patch.setattr(Node, "room", measured(quota_bytes))
        move = {"first_shard": shard_of(BOB), "shard_count": 1, "destination": 2}
        await host.apply(chat.site.node(0).cells, 0, CellCommand(change_map={"begin": move}))
        await asyncio.sleep(10)
        shard_map = chat.site.node(0).cells.shard_map()
        assert (shard_map.owners[shard_of(BOB)], len(shard_map.moves)) == (1, 0)
        assert before_bytes + 500_000 < max(peaks) < 0.9 * quota_bytes
        assert used_bytes() < before_bytes + 10_000
        patch.setattr(Node, "room", measured(2 * quota_bytes))
        await chat.site.move(BOB, 2)
    assert len(chat.received(BOB)) == 50


@story
async def test_a_burst_of_new_groups_reads_other_cells_in_turns(chat: Story) -> None:
    """Time passes only as rows are looked up: 5 microseconds for each."""
    users, turns, loop = [f"member {number}" for number in range(200)], [0], chat.world.loop
    await chat.site.write(
        0,
        batch(
            *(
                Command(user_data={"register_device": {"user_id": each, "device_id": "phone"}})
                for each in users
            )
        ),
    )

    def is_local(rows: RemoteRows, key: bytes, method: Callable = RemoteRows._is_local) -> bool:
        turns[-1] += 1
        return method(rows, key)

    def run_once(method: Callable = loop._run_once) -> None:
        turns.append(0)
        method()

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(RemoteRows, "_is_local", is_local)
        patch.setattr(loop, "_run_once", run_once)
        patch.setattr(chat.site.node(1).cells.read_turns, "_now_s", lambda: turns[-1] * 5e-6)
        groups = [
            {"group": {"group_id": f"group {number}"}, "owner_id": BOB, "member_ids": users}
            for number in range(15)
        ]
        outcomes = await asyncio.gather(
            *(chat.site.write(1, Command(user_data={"create_group": each})) for each in groups)
        )
    assert all(map(succeeded, outcomes))
    assert 0 < max(turns) < 4_000

"""Synchronize on one cell and on several: convergence under random operations, and the faults of sharding."""

from __future__ import annotations

import asyncio
from collections import Counter
from itertools import count

import pytest

from kvraft.machine import features
from kvraft.machine.users.history import sizes
from kvraft.node.cells import frames
from kvraft.node.cells.cells import Cells
from kvraft.rpc.admission.calls import CALL, Call, Calls
from kvraft.v1 import contact_pb2, group_pb2, history_pb2, message_pb2
from tests.sim.catching_seeds import raising, search
from tests.sim.cells.chatting import ANN, BOB, CY, Chat, chatting
from tests.sim.cells.mutants import Mutant
from tests.sim.synchronization.device import Device, load
from tests.sim.synchronization.mutants import MUTANTS
from tests.sim.synchronization.simulation import run

TEAM = "group_id", "team"


@pytest.mark.parametrize(("cells", "seeds"), [(1, range(1, 4)), (3, [6])])
def test_synchronizing_devices_converge(cells: int, seeds: range) -> None:
    seen = sum((run(seed, cells) for seed in seeds), Counter[str]())
    assert {each.name for each in history_pb2.ConversationChange.DESCRIPTOR.fields} | {
        "has_more",
        "reactions",
    } <= set(seen)


@pytest.mark.nightly(covered_by="test_synchronizing_devices_converge")
@pytest.mark.parametrize("cells", [1, 3])
@pytest.mark.parametrize("seed", range(1, 101))
def test_devices_converge_with_more_seeds(seed: int, cells: int) -> None:
    assert run(seed, cells)["entries"]


@pytest.mark.sampled
@pytest.mark.acceptance
@pytest.mark.parametrize(("cells", "mutant"), MUTANTS, ids=[each.name for _, each in MUTANTS])
def test_synchronization_mutant_is_caught(
    cells: int, mutant: Mutant, monkeypatch: pytest.MonkeyPatch
) -> None:
    mutant.inject(monkeypatch)
    failing = raising(AssertionError, lambda seed: run(seed, cells))
    assert "has as" in str(search(f"synchronization: {mutant.name}", range(1, 301), failing))


async def member(chat: Chat, user: str) -> Device:
    """Returns a current device of a member of the team, which is in cell 0."""
    CALL.set(Call(Calls(level=lambda: features.LATEST), "simulation"))
    await chat.create_team()
    await chat.send(user, "team", "first")
    await chat.drain()
    device = Device(chat.client, user)
    await device.catch_up()
    return device


def edit(sender: str, message_id: str, text: bytes) -> message_pb2.EditMessageRequest:
    return message_pb2.EditMessageRequest(
        message_id=message_id, sender_id=sender, group_id="team", payload=text
    )


@chatting
async def test_an_unavailable_group_neither_blocks_other_changes_nor_loses_its_own(chat: Chat) -> None:
    device, neighbor = await member(chat, BOB), chat.site.user(1, 1)
    await chat.client.write(edit(BOB, "first", b"edited"))
    await chat.send(ANN, "team", "second")
    await chat.drain()
    chat.site.hang(0, 20)
    for name in ("one", "two"):
        message = {"message_id": name, "sender_id": neighbor, "user_id": BOB, "content_type": 1}
        await chat.site.apply(1, send_message={"message": message, "keep_history": True})
        await asyncio.sleep(6)
        assert [each.peer_id for each in await device.catch_up(page_size=1)] == [neighbor]
        assert (await device.step()).incomplete
    await asyncio.sleep(15)
    response = await device.step()
    assert ([each.group_id for each in response.changes], response.incomplete) == (["team"], False)
    assert device.state == await load(chat.client, BOB)
    assert await device.catch_up() == []


@chatting
async def test_a_new_conversation_has_removed_nothing_before_its_first_message(chat: Chat) -> None:
    """The user's own, earlier message may still be on its way from the peer's cell."""
    device = await member(chat, BOB)
    await chat.send(ANN, BOB, "overtakes")
    assert [(each.peer_id, each.removed_through_revision) for each in await device.catch_up()] == [(ANN, 0)]


@chatting
async def test_a_device_learns_what_a_pending_copy_has_evicted(chat: Chat) -> None:
    device = await member(chat, ANN)
    await chat.site.apply(0, update_quotas={"evict_history": True})
    await asyncio.sleep(2)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(sizes, "quota_of", lambda *_: 4_096)  # the RPC would refuse such a small one
        await chat.hold()
        for number in range(8):
            request = chat.request(ANN, BOB, f"m{number}")
            request.message.payload = bytes(900)
            await chat.client.write(request)
        await device.catch_up()
        assert len(device.state.entries["peer_id", BOB]) == 8
        await chat.settle()
    await device.catch_up()
    assert 0 < len(device.state.entries["peer_id", BOB]) < 8
    assert device.state.entries == (await load(chat.client, ANN)).entries


@chatting
async def test_a_group_that_a_snapshot_omits_is_returned_when_its_cell_is_back(chat: Chat) -> None:
    await member(chat, BOB)
    chat.site.hang(0, 20)
    device = Device(chat.client, BOB, snapshot=True)
    assert await device.catch_up() == []
    assert (await device.step()).incomplete
    await asyncio.sleep(25)
    assert [each.group_id for each in await device.catch_up()] == ["team"]
    assert device.state == await load(chat.client, BOB)
    assert await device.catch_up() == []


@chatting
async def test_an_edit_during_the_read_of_a_group_is_returned_by_the_next_call(chat: Chat) -> None:
    device, read_rows = await member(chat, BOB), Cells.read_rows
    await chat.send(ANN, "team", "second")
    await chat.drain()
    with pytest.MonkeyPatch.context() as patch:

        async def read_and_edit(*arguments):
            response = await read_rows(*arguments)
            if any(b"second" in row.value for page in response.pages for row in page.rows):
                patch.undo()
                await chat.client.write(edit(ANN, "second", b"edited"))
                await chat.drain()
                await asyncio.sleep(0.1)  # for the follower
            return response

        patch.setattr(Cells, "read_rows", read_and_edit)
        (change,) = (await device.step()).changes
    assert change.entries[-1].message.payload == b""
    await device.catch_up()
    assert device.state == await load(chat.client, BOB)


@chatting
async def test_a_group_can_be_read_although_a_message_arrives_during_every_call_to_its_cell(
    chat: Chat,
) -> None:
    device, read_rows, numbers = await member(chat, BOB), Cells.read_rows, count()

    async def send_and_read(*arguments):
        await chat.send(ANN, "team", f"m{next(numbers)}")
        await chat.drain()
        return await read_rows(*arguments)

    await chat.send(ANN, "team", "second")
    await chat.drain()
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Cells, "read_rows", send_and_read)
        patch.setattr(frames, "LINGER_S", 0.001)  # or `drain` would make the cell seem unavailable
        assert len((await device.step()).changes) == 1
        for request in (
            history_pb2.ListHistoryRequest(user_id=BOB, group_id="team"),
            history_pb2.GetConversationRequest(user_id=BOB, group_id="team"),
            history_pb2.ListConversationsRequest(user_id=BOB),
        ):
            assert await chat.client.read(request) != "OVERLOADED"
    await device.catch_up()
    assert device.state == await load(chat.client, BOB)


@chatting
async def test_a_cursor_survives_a_move_and_an_election(chat: Chat) -> None:
    device = await member(chat, BOB)
    await chat.client.write(edit(BOB, "first", b"edited"))
    await chat.site.move(BOB, 2)
    chat.site.world.cells[2].elect(0.3)
    await chat.send(ANN, BOB, "direct")
    await chat.settle()
    assert [each.group_id or each.peer_id for each in await device.catch_up()] == ["team", ANN]
    assert (device.state, device.events["reload"]) == (await load(chat.client, BOB), 1)


@chatting
async def test_a_sender_and_a_returning_member_get_the_read_markers_of_a_group(chat: Chat) -> None:
    device = await member(chat, BOB)
    (revision,) = device.state.entries[TEAM]

    async def mark_read(user: str) -> None:
        await chat.client.write(
            history_pb2.MarkReadRequest(user_id=user, group_id="team", through_revision=revision)
        )
        await chat.drain()
        await device.catch_up()

    await mark_read(ANN)
    assert device.state.markers[TEAM] == {ANN: revision}
    await chat.client.write(group_pb2.RemoveGroupMembersRequest(group_id="team", user_ids=[BOB]))
    await mark_read(CY)
    assert device.state.markers[TEAM] == {ANN: revision}
    await chat.client.write(group_pb2.AddGroupMembersRequest(group_id="team", user_ids=[BOB]))
    await device.catch_up()
    assert device.state.markers[TEAM] == {ANN: revision, CY: revision}


@chatting
async def test_a_sender_gets_the_read_marker_of_a_reader_who_has_rejoined(chat: Chat) -> None:
    """The marker was deleted when the reader left. The next one causes no receipt for the same message."""

    async def mark_read() -> int:
        revision = max((await load(chat.client, CY)).entries[TEAM])
        await chat.client.write(
            history_pb2.MarkReadRequest(user_id=CY, group_id="team", through_revision=revision)
        )
        await chat.drain()
        await device.catch_up()
        return revision

    device = await member(chat, BOB)
    await mark_read()
    await chat.client.write(group_pb2.RemoveGroupMembersRequest(group_id="team", user_ids=[CY]))
    await chat.client.write(group_pb2.AddGroupMembersRequest(group_id="team", user_ids=[CY]))
    await chat.send(ANN, "team", "later")
    await chat.drain()
    await device.catch_up()
    revision = await mark_read()
    assert device.state.markers[TEAM] == {CY: revision}


@chatting
async def test_a_block_hides_when_a_reader_who_has_rejoined_reads(chat: Chat) -> None:
    device = await member(chat, BOB)
    await chat.client.write(contact_pb2.BlockUserRequest(user_id=BOB, blocked_id=CY))
    await chat.client.write(group_pb2.RemoveGroupMembersRequest(group_id="team", user_ids=[CY]))
    await chat.client.write(group_pb2.AddGroupMembersRequest(group_id="team", user_ids=[CY]))
    await chat.send(ANN, "team", "later")
    await chat.drain()
    await device.catch_up()
    revision = max(device.state.entries[TEAM])
    await chat.client.write(
        history_pb2.MarkReadRequest(user_id=CY, group_id="team", through_revision=revision)
    )
    await chat.drain()
    assert await device.catch_up() == []


@chatting
async def test_a_user_gets_their_own_message_during_a_backup(chat: Chat) -> None:
    device = await member(chat, BOB)
    await chat.hold()
    await chat.send(BOB, CY, "direct")
    (change,) = await device.catch_up()
    assert [each.message.message_id for each in change.entries] == ["direct"]
    await chat.client.write(message_pb2.ClearConversationRequest(user_id=BOB, peer_id=CY))
    await chat.settle()
    await device.catch_up()
    assert list(device.state.entries) == [TEAM]

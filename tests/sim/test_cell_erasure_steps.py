"""An erasure of many commands completes across a failover, a move and a restore."""

from __future__ import annotations

import asyncio

import pytest

from kvraft.api.reasons import Reason
from kvraft.api.shards import shard_of
from kvraft.internal.v1.cell_pb2 import CellCommand
from kvraft.internal.v1.command_pb2 import Command
from kvraft.machine import machine, work
from kvraft.machine.cells import directory, erasure_notices
from kvraft.machine.users.core import erasing, group_rows, keys
from kvraft.machine.users.history import history_rows, reaction_rows
from kvraft.node.cells import host
from tests.sim.cells import at_rest, rollbacks
from tests.sim.cells.mutants import STEPPED_ERASURE_MUTANTS, Mutant
from tests.sim.cells.site import ThreeCells, on_three_cells, send, succeeded

GONE, PEER = ThreeCells.user(1), ThreeCells.user(2)
MESSAGES = 60


@pytest.fixture(autouse=True)
def small_steps(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(machine, "COMMAND_WORK_MAX", 100)
    monkeypatch.setattr(work, "BACKGROUND_WORK_MAX", 40)


async def begin(site: ThreeCells) -> int:
    """Begins to erase a user who has reacted in a group and on a peer's side, both in another cell."""
    await site.move("club", 2)
    await site.apply(0, create_group={"group": {"group_id": "club"}, "owner_id": PEER, "member_ids": [GONE]})
    for number in range(MESSAGES):
        for to, whose in (({"user_id": GONE}, {"peer_id": PEER}), ({"group_id": "club"},) * 2):
            message = {"message_id": f"m{number}", "sender_id": PEER, "content_type": 1, **to}
            sent = await site.apply(0, send_message={"message": message, "keep_history": True})
            await site.apply(
                0, set_reaction={"user_id": GONE, "revision": sent.revision, "value": b"+", **whose}
            )
    await asyncio.sleep(1)
    erasure_id = (await site.apply(0, erase_user={"user_id": GONE})).result.response.erasure_id
    assert list(erasing.users(site.node(1).state)) == [GONE]
    assert not succeeded(await site.write(0, send(GONE, "late", PEER)))
    return erasure_id


async def check_complete(site: ThreeCells, erasure_id: int) -> None:
    await asyncio.sleep(30)
    end = erasing.end_of(site.node(1).state, erasure_id)
    assert end is not None, "the erasure has ended in another cell"
    assert end.revision > erasure_id
    for cell in site.world.cells:
        assert [key for key in cell.state.rows if keys.user_key(GONE) in key] == []
        assert erasure_notices.is_settled(cell.state, end.time_ms)
        at_rest.check_state(cell)
    state = site.node(2).state
    assert group_rows.member_ids(state, "club") == [PEER]
    for log in (history_rows.group_log("club"), history_rows.direct(PEER, GONE)):
        assert list(state.scan(*reaction_rows.user_range(log, GONE))) == []
    await site.apply(0, register_device={"user_id": GONE, "device_id": "phone"})
    assert site.queue(GONE) == []


async def with_a_failover_and_a_move(site: ThreeCells) -> None:
    erasure_id = await begin(site)
    site.world.cells[1].elect(0.1)
    move = {"first_shard": shard_of(GONE), "shard_count": 1, "destination": 0}
    await host.apply(site.node(0).cells, 0, CellCommand(change_map={"begin": move}))
    await check_complete(site, erasure_id)
    assert directory.read(site.node(0).state).owners[shard_of(GONE)] == 0


async def with_a_restore(site: ThreeCells) -> None:
    erasure_id = await begin(site)
    backup = rollbacks.back_up(site.world, 1)
    rollbacks.destroy(site.world, 1)
    rollbacks.restore(site.world, 1, backup)
    await rollbacks.rejoined(site.world, 1)
    await check_complete(site, erasure_id)
    assert await rollbacks.findings(site.world) == []


@pytest.mark.parametrize("story", [with_a_failover_and_a_move, with_a_restore])
def test_an_erasure_completes(story) -> None:
    on_three_cells(story)


def test_a_group_in_another_cell_refuses_a_member_whose_erasure_has_not_reached_it(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    def post(name: str, sender_id: str = GONE) -> dict:
        return {
            "message": {"message_id": name, "sender_id": sender_id, "group_id": "last", "content_type": 1}
        }

    async def story(site: ThreeCells) -> None:
        await site.move("last", 2)
        for name in (*(f"earlier{number}" for number in range(40)), "last"):
            await site.apply(
                0, create_group={"group": {"group_id": name}, "owner_id": GONE, "member_ids": [PEER]}
            )
        await site.apply(0, send_message=post("own"))
        await site.apply(0, send_message=post("other", PEER))
        await asyncio.sleep(1)
        with monkeypatch.context() as patch:
            patch.setattr(work, "BACKGROUND_WORK_MAX", -1)  # the erasure stays where its first command ends
            await site.apply(0, erase_user={"user_id": GONE})
            await asyncio.sleep(0.2)
            assert GONE in group_rows.member_ids(site.node(2).state, "last")
            group = {"group_id": "last"}
            for command in (
                {"send_message": post("late")},
                {"edit_message": group | {"message_id": "own", "sender_id": GONE, "payload": b"new"}},
                {"delete_message": group | {"message_id": "other", "sender_id": PEER, "actor_id": GONE}},
                {"remove_group_members": group | {"user_ids": [PEER], "actor_id": GONE}},
            ):
                answer = await site.write(0, Command(user_data=command))
                assert not succeeded(answer), command
                assert answer.result.reason is Reason.NOT_MEMBER
        await asyncio.sleep(30)
        await site.apply(0, register_device={"user_id": GONE, "device_id": "phone"})
        await site.apply(0, add_group_members={"group_id": "last", "user_ids": [GONE]})
        await site.apply(0, send_message=post("of the next owner"))

    on_three_cells(story)


@pytest.mark.sampled
@pytest.mark.parametrize("mutant", STEPPED_ERASURE_MUTANTS, ids=lambda each: each.name)
def test_a_faulty_erasure_is_caught(mutant: Mutant, monkeypatch: pytest.MonkeyPatch) -> None:
    mutant.inject(monkeypatch)
    with pytest.raises(AssertionError):
        on_three_cells(with_a_failover_and_a_move)

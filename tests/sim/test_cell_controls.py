"""Quotas and suspensions apply in every cell. Stories for `tests.sim.cells`, in virtual time."""

from __future__ import annotations

import asyncio

from kvraft.api.reasons import Reason
from kvraft.internal.v1.command_pb2 import Command
from kvraft.machine.users.core import quotas
from kvraft.machine.users.queues import queues
from tests.sim.cells.site import CELLS, ThreeCells, on_three_cells, send, succeeded

DAY_S = 86_400


def test_quotas_reach_every_cell() -> None:
    async def story(site: ThreeCells) -> None:
        await site.apply(2, update_quotas={"quotas": {"queue_share_percent": 10}})
        await asyncio.sleep(1)
        assert [quotas.of(site.node(each).state).queue_share_percent for each in range(CELLS)] == [10] * CELLS

    on_three_cells(story)


def test_a_suspension_holds_in_every_cell_and_after_a_move() -> None:
    async def story(site: ThreeCells) -> None:
        spammer = site.user(1)

        async def sends(message_id: str) -> list[object]:
            await asyncio.sleep(1)
            commands = [send(site.user(each, 1), message_id, spammer) for each in range(CELLS)]
            answers = [await site.write(0, each) for each in commands]
            return [succeeded(each) or each.result.reason for each in answers]

        end_time = {"seconds": site.node(1).time_ms() // 1_000 + DAY_S}
        await site.apply(0, suspend_user={"user_id": spammer, "end_time": end_time})
        assert await sends("before") == [Reason.USER_SUSPENDED] * CELLS
        await site.move(spammer, 2)
        assert await sends("moved") == [Reason.USER_SUSPENDED] * CELLS
        await site.apply(0, suspend_user={"user_id": spammer})
        assert await sends("after") == [True] * CELLS

    on_three_cells(story)


def test_a_member_in_another_cell_is_told_to_synchronize(monkeypatch) -> None:
    async def story(site: ThreeCells) -> None:
        ann, bob = site.user(0), site.user(1)
        await site.apply(
            0, create_group={"group": {"group_id": "team"}, "owner_id": ann, "member_ids": [bob]}
        )
        monkeypatch.setattr(queues, "MESSAGES_MAX", 0)
        message = {"message_id": "m", "sender_id": ann, "group_id": "team", "content_type": 1}
        sent = await site.write(
            0, Command(user_data={"send_message": {"message": message, "keep_history": True}})
        )
        await asyncio.sleep(1)
        (queued,) = queues.live_after(site.node(1).state, bob, "phone", 0, 0)
        request = queued.message.event.synchronize
        assert (request.group_id, request.after_revision) == ("team", sent.revision - 1)

    on_three_cells(story)

"""One plan by load evens out four secured cells, while end users chat through a gateway."""

from __future__ import annotations

import asyncio
import itertools
import json
import uuid
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import pytest

from kvraft.client import Client
from tests.cluster.support.cell_admin import kvctl
from tests.cluster.support.cells import Cells
from tests.cluster.support.fronts import Front, bearer, secured_front
from tests.cluster.support.harness import eventually

CELLS, HOT_USERS, OTHER_USERS = 4, 96, 8
"""Users in cell 0 and in each other cell. All are equally active."""
PERIOD_S = 30


class Chat:
    """In each round, every user writes to another of the same initial cell, who receives and acknowledges it.
    After the moves, most of cell 0's conversations cross cells, which adds load that no plan has seen."""

    def __init__(self, cells: Cells, gateway: Front, circles: Sequence[Sequence[str]]) -> None:
        self.gateway, self.circles, self.rounds = gateway, circles, itertools.count()
        self.tokens = {user: bearer(cells[0].user_token(user)) for circle in circles for user in circle}

    def ask(self, user: str, verb: str, path: str, body: Any = None) -> Any:
        answer = self.gateway.ask(verb, path, body, self.tokens[user])
        assert answer.status == 200, answer.body
        return answer.json

    def exchange(self, sender: str, recipient: str) -> None:
        message = {"messageId": str(uuid.uuid4()), "senderId": sender, "userId": recipient}
        text = {"contentType": "CONTENT_TYPE_TEXT", "payload": "aGk="}
        self.ask(sender, "POST", "/v1/messages", {"message": message | text, "keepHistory": True})
        queue = f"/v1/users/{recipient}/devices/phone/messages"
        (delivery,) = self.ask(recipient, "GET", queue)["deliveries"]
        assert delivery["message"]["messageId"] == message["messageId"]
        self.ask(recipient, "POST", f"{queue}:acknowledge", {"throughSeq": delivery["seq"]})

    async def round(self) -> None:
        distance = next(self.rounds) * 37
        pairs = [
            (user, circle[(at + 1 + distance % (len(circle) - 1)) % len(circle)])
            for circle in self.circles
            for at, user in enumerate(circle)
        ]
        await asyncio.gather(*(asyncio.to_thread(self.exchange, *each) for each in pairs))

    async def measure(self, cells: Cells, admin: Client) -> list[float]:
        """Returns the commands of each cell in 3 rounds, relative to the mean."""

        async def counts() -> list[float]:
            await cells.settled()
            usages = [await admin.cells.usage(each) for each in range(CELLS)]
            assert all(0 < each.period_s < 300 for usage in usages for each in usage.shards)
            return [
                sum(each.commands_per_second * each.period_s for each in usage.shards) for usage in usages
            ]

        before = await counts()
        for _ in range(3):
            await self.round()
        applied = [new - old for new, old in zip(await counts(), before, strict=True)]
        print("commands by cell:", [round(each) for each in applied])
        return [each * CELLS / sum(applied) for each in applied]


@pytest.mark.nightly(
    covered_by="unit/cli/test_weighted_plan.py::test_one_plan_spreads_a_hot_cell_with_few_moves"
)
def test_one_plan_brings_every_cell_within_a_quarter_of_the_mean(tmp_path: Path) -> None:
    async def story(cells: Cells, admin: Client, chat: Chat) -> None:
        async def is_measured() -> bool:
            await chat.round()
            status = json.loads(await kvctl(cells, "shard", "status", "-o", "json"))
            return all(each["period_s"] >= PERIOD_S for each in status["cells"])

        plan = ("shard", "plan", "--by=load", f"--min-period={PERIOD_S}s", "-f", tmp_path / "plan.json")
        assert "try again in" in await kvctl(cells, *plan, exit_code=1)
        for user in chat.tokens:
            await asyncio.to_thread(chat.ask, user, "PUT", f"/v1/users/{user}/devices/phone")
        await eventually(is_measured, "the load is measured", 3 * PERIOD_S)
        assert (await chat.measure(cells, admin))[0] == pytest.approx(0.8 * CELLS, rel=0.02)

        print(await kvctl(cells, *plan))
        applying = asyncio.create_task(kvctl(cells, "shard", "apply", tmp_path / "plan.json"))
        while not applying.done():
            await chat.round()
        await applying
        assert await chat.measure(cells, admin) == pytest.approx([1] * CELLS, abs=0.25)
        print(await kvctl(cells, "shard", "status"))
        status = json.loads(await kvctl(cells, "shard", "status", "--top=1", "--by=bytes", "-o", "json"))
        assert 0 < status["shards"][0]["size_bytes"] < sum(each["size_bytes"] for each in status["cells"])

    async def run() -> None:
        async with Cells(tmp_path, cells=CELLS, auth=True) as cells, cells.admin() as admin:
            await cells.spread()
            circles = [
                await cells.users_in(each, OTHER_USERS if each else HOT_USERS) for each in range(CELLS)
            ]
            with secured_front(cells[0]) as gateway:
                await story(cells, admin, Chat(cells, gateway, circles))

    asyncio.run(run())

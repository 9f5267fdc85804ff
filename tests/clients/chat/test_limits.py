"""With the default options, an app learns what the cluster's limits refuse or drop."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from tests.clients.chat.test_removal import SUPPORT, Login, Story, restart, started
from tests.cluster.support.harness import eventually

pytestmark = pytest.mark.needs("node")

MIB = 1 << 20


async def full_queue(story: Story) -> None:
    """The phone is offline while the laptop takes more messages without history than a queue holds."""
    phone, laptop = [await story.install("ann", name, Login(None)) for name in ("phone", "laptop")]
    await phone.network.go_down()
    sent = 40
    for number in range(1, sent + 1):
        await story.admin.messages.send("support", to="ann", text="x" * 60_000)

        async def has_arrived(count: int = number) -> bool:
            return len(laptop.announced) == count

        await eventually(has_arrived, "the laptop has the message")
    phone.network.repair()
    await phone.do("reconnect")
    phone_id, _ = await story.device_ids("ann")

    async def has_caught_up() -> bool:
        return not (await story.admin.messages.pull("ann", phone_id)).deliveries

    await eventually(has_caught_up, "the phone has acknowledged everything")
    await restart(phone)
    (lost,) = await phone.do("lost")
    assert (lost["conversation"], lost["count"]) == (dict([SUPPORT]), sent - len(phone.announced))
    assert await laptop.do("lost") == []


async def full_history(story: Story) -> None:
    phone = await story.install("bob", "phone", Login(None))
    notes = "groupId", "notes"
    await phone.do("createGroup", None, {"groupId": "notes", "title": "Notes"})
    for _ in range(20):
        last_id = await phone.do("send", notes, "x" * 60_000)

    async def outcomes() -> list[tuple[str, str | None]]:
        messages = await phone.do("view", notes)
        return [(each["status"], each.get("error")) for each in messages if each["type"] == "text"]

    async def has_settled() -> bool:
        return ("pending", None) not in await outcomes()

    await eventually(has_settled, "the outbox has been tried")
    assert set(await outcomes()) == {("sent", None), ("failed", "HISTORY_FULL")}

    await story.admin.admin.update_quotas(group_history_bytes=2 * MIB)
    accepted = (await outcomes()).count(("sent", None))
    await phone.do("retry", notes, last_id)
    await eventually(has_settled, "the message has been tried again")
    assert (await outcomes()).count(("sent", None)) == accepted + 1


def test_an_app_learns_of_a_full_queue_and_a_full_history(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with started(tmp_path, cell_count=1) as story:
            await story.admin.admin.update_quotas(group_history_bytes=MIB)
            await full_history(story)
            await story.admin.admin.update_quotas(queue_share_percent=1)
            await full_queue(story)

    asyncio.run(scenario())

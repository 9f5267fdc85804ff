"""An encrypted app is reinstalled with a new device ID, while one of its senders leaves their group."""

from __future__ import annotations

import asyncio
from contextlib import AsyncExitStack
from pathlib import Path

from tests.clients.chat import encrypted
from tests.clients.chat.deployment import Deployment


class Story(encrypted.Story):
    repairs_new_devices = True

    async def run(self) -> None:
        ann, bob, cyd = await asyncio.gather(
            *(self._add_device(each, "first") for each in ("ann", "bob", "cyd"))
        )
        group, direct = ("groupId", "team"), ("peerId", "ann")
        await ann.do("createGroup", None, {"groupId": "team", "title": "Team", "memberIds": ["bob", "cyd"]})
        received = await self._send(ann, ("peerId", "bob"))
        await self._until(ann, ("peerId", "bob"), received.id, lambda each: each["status"] == "delivered")
        await bob.kill()
        waiting = {direct: await self._send(ann, ("peerId", "bob")), group: await self._send(ann, group)}
        farewell = await self._send(cyd, group)
        await ann.do("removeMembers", group, ["cyd"])

        bob = await self._add_device("bob", "second")
        for target, written in waiting.items():
            await self._until(bob, target, written.id, lambda each, text=written.text: each["text"] == text)
        await self._until(
            bob,
            direct,
            received.id,
            lambda each: each["encryption"] == "undecryptable" and not each.get("waitingFor"),
        )
        lost = [{"userId": "bob", "deviceId": "second", "state": "lost"}]
        await self._until(cyd, group, farewell.id, lambda each: each.get("unreadableBy") == lost)


async def run(directory: Path) -> None:
    """Needs the builds of the SDK and of the example."""
    encrypted.bundle(directory)
    async with Deployment(directory) as deployment, AsyncExitStack() as stack:
        await Story(1, deployment, directory, stack).run()

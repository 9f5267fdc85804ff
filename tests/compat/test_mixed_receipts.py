"""Receipts reach every device of a user, whichever SDK, gateway and node it has, throughout an upgrade."""

from __future__ import annotations

import asyncio
import shutil
from contextlib import AsyncExitStack
from pathlib import Path

import pytest

from tests.clients.chat.device import Device, Target
from tests.clients.chat.network import Network
from tests.cluster.support.fronts import secured_front
from tests.cluster.support.harness import Cluster, eventually
from tests.compat.releases import CURRENT, Tree
from tests.compat.test_upgrade_to_cells import upgrade

pytestmark = pytest.mark.needs("node")

DEVICES = (
    ("ann", "phone", "new", "new"),
    ("ann", "laptop", "old", "new"),
    ("ann", "tablet", "new", "old"),
    ("bob", "phone", "new", "new"),
    ("bob", "laptop", "old", "old"),
)
"""The user, the device, and the versions of its SDK and its gateway."""


async def shows(devices: list[Device], target: Target, text: str, status: str, unread: int) -> None:
    async def all_do() -> bool:
        listed = [
            each for device in devices for each in await device.do("list") if target[1] == each.get(target[0])
        ]
        last = [(each.get("lastMessage", {}), each["unreadCount"]) for each in listed]
        found = [(message.get("text"), message.get("status"), count) for message, count in last]
        return found == [(text, status, unread)] * len(devices)

    await eventually(all_do, f"{devices} show {text!r} as {status}, with {unread} unread")


async def chat(devices: list[Device], text: str) -> None:
    ann, bob = devices[:3], devices[3:]
    for to_bob, to_ann in ((("peerId", "bob"), ("peerId", "ann")), (("groupId", "team"),) * 2):
        await ann[0].do("send", to_bob, text)
        await shows(ann, to_bob, text, "delivered", 0)
        await shows(bob, to_ann, text, "sent", 1)
        await bob[1].do("markRead", to_ann)
        await shows(ann, to_bob, text, "read", 0)
        await shows(bob, to_ann, text, "sent", 0)


def test_every_version_shows_the_same_receipts(tmp_path: Path, releases: dict[str, Tree]) -> None:
    trees = {"old": releases["0.7.0"], "new": CURRENT}
    cluster = Cluster(tmp_path / "cluster", nodes=1, auth=True)
    cluster.variables = {1: trees["old"].environment}

    async def story() -> None:
        async with cluster, AsyncExitStack() as stack:
            ports, devices = {}, []
            for name, tree in trees.items():
                (tmp_path / name).mkdir()
                shutil.copy(tree.path / "kvraft/gateway/static/chat.js", tmp_path / name / "chat.mjs")
                with pytest.MonkeyPatch.context() as patch:
                    for variable, value in tree.environment.items():
                        patch.setenv(variable, value)
                    ports[name] = stack.enter_context(secured_front(cluster)).port
            for user_id, device_id, sdk, gateway in DEVICES:
                network = await stack.enter_async_context(Network(ports[gateway]))
                devices.append(
                    device := Device(user_id, device_id, tmp_path / sdk, network, cluster.user_token)
                )
                await device.start()
                stack.push_async_callback(device.kill)
            for device in devices:
                await device.has_status("online")
            await devices[0].do(
                "createGroup", None, {"groupId": "team", "title": "Team", "memberIds": ["bob"]}
            )
            await chat(devices, "old node")
            await upgrade(cluster, 1)
            await chat(devices, "new node")
            async with cluster.admin() as admin:
                await admin.cluster.finalize_upgrade()
                await chat(devices, "new level")
                await devices[0].kill()
                await devices[0].start()
                await devices[0].has_status("online")
                await chat(devices, "new session")
                lines = [each async for each in admin.admin.export_user("ann")]
            assert [
                bool(each.get("delivered_revision")) for each in lines if each["kind"] == "conversation"
            ] == [True] * 2

    asyncio.run(story())

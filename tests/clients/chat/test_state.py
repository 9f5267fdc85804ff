"""The chat SDK's state against a real node: backlogs, groups, upgrades, logins and a new cluster."""

from __future__ import annotations

import asyncio
import shutil
from collections.abc import Callable
from pathlib import Path
from urllib.parse import urlsplit

import pytest

from kvraft.client import Client
from kvraft.testing import LocalCluster
from tests.clients.chat.device import Device
from tests.clients.chat.network import Network
from tests.cluster.support.harness import eventually
from tests.compat.releases import ROOT, unpack

pytestmark = pytest.mark.needs("node", "releases")

BUNDLE = Path("kvraft/gateway/static/chat.js")
ANN = "peerId", "ann"


async def send(server: Client, *texts: str) -> None:
    for text in texts:
        await server.messages.send("ann", to="bob", text=text, keep_history=True)


async def register(server: Client) -> None:
    for user_id in ("ann", "bob"):
        await server.sessions.register_device(user_id, "phone")


async def until(device: Device, command: str, matches: Callable[[list[dict]], bool]) -> None:
    async def does_match() -> bool:
        return matches(await device.do(command, ANN))

    await eventually(does_match, f"{command} is as expected")


def has_texts(texts: list[str]) -> Callable[[list[dict]], bool]:
    return lambda messages: [each["text"] for each in messages] == texts


async def play(first: LocalCluster, directory: Path) -> None:
    unpack("0.4.0", directory, BUNDLE)
    shutil.copy(directory / BUNDLE, directory / "chat.mjs")
    texts = [str(number) for number in range(270)]
    async with Client(first.endpoints) as server, Network(urlsplit(first.gateway_url).port) as network:
        await register(server)
        await send(server, *texts[:120])
        device = Device("bob", "phone", directory, network, lambda *_, **__: "none")
        await device.start()
        try:
            # The released SDK fills the cache, and the current one shows it offline.
            await device.has_status("online")
            await until(device, "view", has_texts(texts[:120]))
            await device.do("close")
            await device.kill()
            await network.go_down()
            shutil.copy(ROOT / BUNDLE, directory / "chat.mjs")
            await device.start()
            await device.do("open", ANN)
            assert has_texts(texts[:120])(await device.do("shown", ANN))

            # More messages than a response holds neither shorten the timeline nor go unannounced.
            await send(server, *texts[120:])
            network.repair()
            await device.do("reconnect")
            await device.has_status("online")
            await until(device, "shown", lambda _: len(device.announced) == len(texts))
            assert has_texts(texts)(await device.do("shown", ANN))
            assert set(device.announced.values()) == {1}

            await server.groups.create("team", "ann", title="Team")
            await server.groups.add("team", ["bob"])
            await until(device, "list", lambda states: "Team" in [each["title"] for each in states])

            await log_in_twenty_times(server, device)
            await network.go_down()
            await start_again(device, (await server.history.synchronize("bob")).header.revision)
        finally:
            await device.kill()


async def log_in_twenty_times(server: Client, phone: Device) -> None:
    """The phone is connected during ten logins, and idle for longest during the others."""
    (before,) = (await server.sessions.list_devices("bob")).devices
    await phone.do("setPushToken", None, {"provider": "apns", "token": "740f"})
    logins = [await phone.do("logIn") for _ in range(10)]
    await phone.do("close")
    logins += [await phone.do("logIn") for _ in range(10)]
    assert {(each["state"], each["conversations"]) for each in logins} == {("online", 2)}
    assert len({each["deviceId"] for each in logins}) == 20
    devices = (await server.sessions.list_devices("bob")).devices
    assert (devices[0], len(devices)) == (before, 6)
    refused = await phone.do("logIn", None, {"replaceIdleDevice": False})
    assert (refused["state"], refused["error"]) == ("stopped", "TOO_MANY_DEVICES")
    kept = (await server.sessions.list_devices("bob")).devices
    assert [each.device_id for each in kept] == [each.device_id for each in devices]
    await phone.kill()
    await phone.start()
    await phone.do("open", ANN)
    await phone.has_status("online")


async def start_again(device: Device, revision: int) -> None:
    """A new cluster at the device's URL repeats the ID, users, revisions and sequence numbers."""
    texts = [f"new {number}" for number in range(300)]
    with LocalCluster(1, gateway=True) as second:
        async with Client(second.endpoints) as server:
            await register(server)
            await send(server, *texts)
            for number in range(revision):
                await server.kv.put(b"filler", b"%d" % number)
            device.announced.clear()
            device.network.port = urlsplit(second.gateway_url).port
            device.network.repair()
            await device.do("reconnect")
            await until(device, "view", has_texts(texts))
            await until(device, "shown", lambda _: len(device.announced) == len(texts))
            assert [each["title"] for each in await device.do("list")] == ["ann"]


def test_device_state_tracks_the_server(tmp_path: Path) -> None:
    with LocalCluster(1, gateway=True) as cluster:
        asyncio.run(play(cluster, tmp_path))

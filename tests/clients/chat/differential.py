"""The chat SDK shows the same with and without delivery markers and advancing cursors.

Two sets of devices share a cluster, and perform the same seeded actions under the same faults. The SDK of the
first set asks for neither mode. Both synchronize every second instead of every 10 minutes. Whenever all is
delivered, each pair of devices must have equal lists, timelines and `onMessage` calls.
"""

from __future__ import annotations

import asyncio
import base64
import json
import re
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, closing
from difflib import unified_diff
from itertools import count
from pathlib import Path
from random import Random
from typing import Any

from kvraft.rpc.users.history import sync_cursor
from tests.clients.chat.deployment import CELLS, Deployment
from tests.clients.chat.device import Device, Target
from tests.clients.chat.network import Network
from tests.clients.chat.progress import Progress
from tests.cluster.support.fronts import bearer
from tests.cluster.support.harness import PATIENCE_S, eventually

DEVICES = (("ann", "phone"), ("ann", "laptop"), ("bob", "phone"), ("bob", "laptop"), ("cyd", "phone"))
USERS, TEAM = ("ann", "bob", "cyd"), "team"
FAULTS = ("lost_connection", "dropped_events", "failover", "move", "block", "absence")
MUTANTS = {
    "a synchronized marker is ignored": (rb"deliveredRevision:(\w+)", rb"unused:\1=0"),
    "a marker's event is ignored": (rb'(==="delivered"\)return )', rb"\1!1;if(0)return "),
}
"""Edits of the SDK that has the modes."""
_FIELDS = ("type", "text", "status", "senderId", "readBy", "reactions")


def _bundle(source: bytes, *, has_modes: bool, mutant: str) -> bytes:
    edits = [(rb"=6e5(,\s*\w+=50,)", rb"=1e3\1")]  # the period of Synchronize
    if not has_modes:
        edits += [(each, b"unused_" + each) for each in (b"receiptMarkers:", b"advanceCursor:")]
    elif mutant:
        edits.append(MUTANTS[mutant])
    for pattern, replacement in edits:
        source, found = re.subn(pattern, replacement, source)
        assert found == 1, f"the bundle has {found} of {pattern!r}"
    return source


class World:
    """One set of users. Its methods take the names of users and the positions of devices."""

    def __init__(self, deployment: Deployment, ids: dict[str, str]) -> None:
        self.deployment, self.ids = deployment, ids
        self.devices: list[Device] = []
        self._texts: dict[str, str] = {}
        """By message ID."""

    def target(self, name: str) -> Target:
        return "groupId" if name == TEAM else "peerId", self.ids[name]

    async def act(self, at: int, to: str, action: str, text: str) -> None:
        device, target = self.devices[at], self.target(to)
        messages = [each for each in await device.do("view", target) if each["type"] == "text"]
        name = {"deviceId": device.device_id, target[0]: target[1]}
        if action in ("send", "reply") or not messages:
            if action == "reply":
                destination = {"groupId" if to == TEAM else "userId": target[1]}
                message = {
                    "messageId": text,
                    "senderId": device.user_id,
                    "senderDeviceId": device.device_id,
                    "requestReceipt": True,
                    **destination,
                }
                message |= {"contentType": "CONTENT_TYPE_TEXT", "payload": _encoded(text)}
                await self._post(
                    device, "/v1/messages", message=message, keepHistory=True, copyToSender=to != TEAM
                )
                self._texts[text] = text
            else:
                self._texts[await device.do("send", target, text)] = text

            async def is_accepted() -> bool:
                return any(
                    each.get("text") == text and "revision" in each
                    for each in await device.do("view", target)
                )

            await eventually(is_accepted, f"{device} shows {text} ({action})")
        elif action == "read":
            await device.do("markRead", target)
        elif action == "react":
            await device.do("react", target, messages[-1], text)
        else:
            path, revision = f"/v1/users/{device.user_id}/history:", str(messages[-1]["revision"])
            if action == "dismiss":
                await self._post(device, path + "markRead", throughRevision=revision, **name)
            else:
                await self._post(device, path + "react", revision=revision, value=_encoded(text), **name)

    async def _post(self, device: Device, path: str, **body: object) -> None:
        """Writes over REST with a device's token, as the button of a notification does."""
        token = self.deployment.cells[0].user_token(device.user_id, device_id=device.device_id)

        async def succeeds() -> bool:
            answer = await asyncio.to_thread(self.deployment.gateway.ask, "POST", path, body, bearer(token))
            assert answer.status in (200, 503, 504), answer.body
            return answer.status == 200

        await eventually(succeeds, path)

    async def states(self, positions: list[int]) -> list[str]:
        states = await asyncio.gather(*map(self._state, positions))
        return [
            f"{DEVICES[at]} {line}" for at, lines in zip(positions, states, strict=True) for line in lines
        ]

    async def _state(self, at: int) -> list[str]:
        device, lines = self.devices[at], []
        for each in await device.do("list"):
            lines.append([each.get("peerId") or each["groupId"], each["unreadCount"]])
            lines[-1].append(each.get("lastMessage", {}).get("status"))
        lines.sort()
        for to in (*USERS, TEAM):
            if self.ids[to] != device.user_id:
                lines += ([to, *map(each.get, _FIELDS)] for each in await device.do("view", self.target(to)))
        lines.append(
            sorted((self._texts[each.split()[0]], calls) for each, calls in device.announced.items())
        )
        text = "\n".join(map(json.dumps, [*lines, device.violations]))
        for name, owner_id in self.ids.items():
            text = text.replace(owner_id, name)
        return text.splitlines()

    async def queue(self, at: int) -> Any:
        device = self.devices[at]
        return (await self.deployment.admin.messages.queue(device.user_id, device.device_id)).queue

    def has_advanced(self) -> bool:
        """Returns whether a device has stored an advanced cursor."""
        cursors = (
            sync_cursor.decode(device.user_id, found)
            for device in self.devices
            for found in re.findall(r'cursor\\":\\"([\w=-]+)', device.storage.read_text())
        )
        return any(each.last_pass() != each.since and not each.deferred for each in cursors)


def _encoded(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


class Twins:
    def __init__(self, random: Random, deployment: Deployment, worlds: list[World], steps: int) -> None:
        self._random, self._deployment, self._worlds, self._steps = random, deployment, worlds, steps
        self._numbers = count(1)
        self._away: set[int] = set()
        self._has_advanced = [False, False]
        self._unrest = ""
        """What the running comparison has last found."""
        self.progress = Progress(self._describe)

    def _describe(self) -> str:
        statuses = (f"{each}: {each.statuses[-6:]}" for world in self._worlds for each in world.devices)
        return "\n".join([self._unrest, *statuses])

    async def both(self, step: Callable[[World], Awaitable[object]]) -> None:
        await asyncio.gather(*map(step, self._worlds))

    async def run(self, faults: Sequence[str]) -> None:
        def create_group(world: World) -> Awaitable[object]:
            members = [world.ids[each] for each in USERS[1:]]
            group = {"groupId": world.ids[TEAM], "title": "Team", "memberIds": members}
            return world.devices[0].do("createGroup", None, group)

        await self.both(create_group)
        await self.compare()
        for fault in self._random.sample(faults, len(faults)):
            at = self._random.randrange(4)  # its user has another device
            self.progress.begin(f"{fault} with {DEVICES[at]}")
            async with getattr(self, fault)(at):
                await self.chat()
            await self.chat()
        await self.chat("reply", "dismiss", "button")
        await asyncio.sleep(2.5)  # two periods
        await self.compare()
        assert self._has_advanced == [False, True]
        queued = [
            sum([(await world.queue(at)).next_seq for at in range(len(DEVICES))]) for world in self._worlds
        ]
        assert queued[1] < 0.6 * queued[0], "the modes keep receipts out of the queues"

    async def chat(self, *actions: str) -> None:
        random = self._random
        kinds = ("send", "reply", "read", "dismiss", "react", "button")
        for action in actions or random.choices(kinds, (8, 2, 4, 1, 1, 1), k=self._steps):
            at = random.choice([each for each in range(len(DEVICES)) if each not in self._away])
            await self.act(
                at, random.choice([TEAM, *(each for each in USERS if each != DEVICES[at][0])]), action
            )

    async def act(self, at: int, to: str, action: str) -> None:
        await self.compare()
        text = f"t{next(self._numbers)}"
        self.progress.begin(f"    {DEVICES[at]} {action} {to} {text}")
        await self.both(lambda world: world.act(at, to, action, text))

    async def compare(self) -> None:
        """Waits until the devices that are present have received everything, and each pair stays equal."""
        present = [each for each in range(len(DEVICES)) if each not in self._away]
        deadline, last = time.monotonic() + PATIENCE_S, None
        while True:
            queues = await asyncio.gather(*(world.queue(at) for world in self._worlds for at in present))
            is_idle = not any(each.live for each in queues)
            old, new = await asyncio.gather(*(world.states(present) for world in self._worlds))
            is_idle &= all(world.devices[at].status == "online" for world in self._worlds for at in present)
            if is_idle and old == new == last:
                break
            difference = "\n".join(unified_diff(old, new, "without the modes", "with them", lineterm=""))
            waiting = {f"{each.user_id}/{each.device_id}": each.live for each in queues if each.live}
            self._unrest = f"{difference or 'the devices do not come to rest'}\nunacknowledged: {waiting}"
            assert time.monotonic() < deadline, self._describe()
            last = new if is_idle else None
            await asyncio.sleep(0.1)
        self._unrest = ""
        self._has_advanced = [
            had or world.has_advanced() for had, world in zip(self._has_advanced, self._worlds, strict=True)
        ]

    @asynccontextmanager
    async def _without(self, at: int, switch: str) -> AsyncIterator[None]:
        """While a fault of its network is on, a device misses receipts and a read marker of its user."""
        await self.compare()
        self._away.add(at)
        for world in self._worlds:
            setattr(world.devices[at].network, switch, True)
        if switch == "is_stalled":
            await self.both(lambda world: self._flood(world.devices[at]))
        peer = 4 if at < 2 else 0
        await self.act(peer, TEAM, "send")
        for action, to in (("read", TEAM), ("send", DEVICES[peer][0])):
            await self.act(at ^ 1, to, action)
        yield
        await self.compare()
        self._away.remove(at)

    async def _flood(self, device: Device) -> None:
        """Fills the buffers of a connection, so that the gateway drops its ephemeral events."""
        for _ in range(200):
            await self._deployment.admin.messages.send(
                "flood", to=device.user_id, text="x" * 60_000, ephemeral=True
            )

    @asynccontextmanager
    async def lost_connection(self, at: int) -> AsyncIterator[None]:
        async with self._without(at, "drops_responses"):
            yield
        for world in self._worlds:
            await world.devices[at].network.go_down()
            await world.devices[at].has_status("offline")
            world.devices[at].network.repair()
            await world.devices[at].do("reconnect")

    @asynccontextmanager
    async def dropped_events(self, at: int) -> AsyncIterator[None]:
        """The app is suspended meanwhile, or it would give up the connection."""
        await self.compare()
        for world in self._worlds:
            world.devices[at].suspend(True)
        self._away.add(at)
        async with self._without(at, "is_stalled"):
            yield
        for world in self._worlds:
            world.devices[at].network.repair()
            world.devices[at].suspend(False)

    @asynccontextmanager
    async def failover(self, at: int) -> AsyncIterator[None]:
        await self.act(at, TEAM, "send")
        leaders = [(cell, await cell.leader()) for cell in self._deployment.cells]
        for cell, leader in leaders:
            await cell.kill(leader)
        yield
        for cell, leader in leaders:
            await cell.leader()
            cell.start(leader)

    @asynccontextmanager
    async def move(self, at: int) -> AsyncIterator[None]:
        cells = self._deployment.cells
        await self.act(at, TEAM, "send")
        for owner_id in (world.ids[name] for world in self._worlds for name in (DEVICES[at][0], TEAM)):
            await cells.move(owner_id, (await cells.owner(owner_id) + 1) % CELLS)
        yield

    @asynccontextmanager
    async def block(self, at: int) -> AsyncIterator[None]:
        """Cyd is blocked, and the first to receive a message in the group."""
        others = {each for each in range(4) if each // 2 != at // 2}
        apps = [world.devices[each] for world in self._worlds for each in others]
        await self.compare()
        await self.both(lambda world: world.devices[at].do("setBlocked", None, world.ids["cyd"], True))
        self._away |= others
        await asyncio.gather(*(each.kill() for each in apps))
        await self.act(at, TEAM, "send")
        await self.compare()
        await asyncio.gather(*(each.start() for each in apps))
        self._away -= others
        yield
        await self._unblock(at)

    async def _unblock(self, at: int) -> None:
        """No receipt reports what the two users have read during the block. A device shows that only if it
        happens to read the group's markers again, so both send a new receipt before the next comparison."""
        for each in (4, at):
            await self.act(each, TEAM, "send")
        await self.compare()

        async def unblock_and_read(world: World) -> None:
            await world.devices[at].do("setBlocked", None, world.ids["cyd"], False)
            for each in (4, at):
                await world.act(each, TEAM, "read", "")

        await self.both(unblock_and_read)

    @asynccontextmanager
    async def absence(self, at: int) -> AsyncIterator[None]:
        """Its user's other device rests, because only markers show an absent device those receipts."""
        admin = self._deployment.admin
        await self.compare()
        await admin.admin.update_quotas(absent_after_s=1)
        await self._deployment.cells.settled()
        self._away |= {at, at ^ 1}
        await self.both(lambda world: world.devices[at].kill())
        for _ in range(2):
            await self.act(4, TEAM, "send")

        async def is_absent(device: Device) -> bool:
            pulled = (await admin.messages.pull(device.user_id, device.device_id)).deliveries
            return [each.message.event and each.message.event.kind for each in pulled] == ["synchronize"]

        await self.both(
            lambda world: eventually(lambda: is_absent(world.devices[at]), "the device is absent")
        )
        yield
        await self.compare()
        await self.both(lambda world: world.devices[at].start())
        self._away.clear()
        await admin.admin.update_quotas(absent_after_s=0)


async def run(
    seed: int, directory: Path, *, steps: int, faults: Sequence[str] = FAULTS, mutant: str = ""
) -> None:
    """Injects each fault once, with `steps` random actions during it and after it."""
    print(f"seed {seed}, {steps} steps, faults: {', '.join(faults)}")
    random = Random(seed)
    cell_ids = {"ann": 0, "bob": 1, "cyd": random.randrange(CELLS), TEAM: random.randrange(CELLS)}
    async with Deployment(directory) as deployment, AsyncExitStack() as stack:
        cells, worlds = deployment.cells, []
        for name in ("without", "with"):
            (apps := directory / name).mkdir()
            source = deployment.gateway.ask("GET", "/v1/chat.js").body
            (apps / "chat.mjs").write_bytes(_bundle(source, has_modes=name == "with", mutant=mutant))
            ids = {each: await cells.user_in(cell_id, f"{name}-{each}") for each, cell_id in cell_ids.items()}
            worlds.append(world := World(deployment, ids))
            for user, device_id in DEVICES:
                network = await stack.enter_async_context(Network(deployment.gateway.port))
                world.devices.append(
                    device := Device(ids[user], device_id, apps, network, cells[0].user_token)
                )
                await device.start()
                stack.push_async_callback(device.kill)
        for device in (each for world in worlds for each in world.devices):
            await device.has_status("online")
        twins = Twins(random, deployment, worlds, steps)
        with closing(twins.progress):
            await twins.run(faults)
    assert "Traceback" not in deployment.gateway_log.read_text()

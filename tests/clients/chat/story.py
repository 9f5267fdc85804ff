"""Three users chat on five devices while devices, networks and the cluster fail.

The seed decides the actions and the faults. Their timing is that of real processes.

The devices are Node processes, behind a gateway of 2 secured cells. The faults include lost responses, late
frames, killed and suspended apps, wrong clocks, full storage, a slow link, token expiry, removal from a
group, a full queue, leader kills, a shard move and a restore.

After each fault, every device must show no error and the server's conversations, timelines, members, unread
counts, read markers and mutes. Every typed message must be in the history once and in its device's order, or
be shown as failed and arrive when it is retried.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import AbstractAsyncContextManager, AsyncExitStack, asynccontextmanager
from datetime import UTC, datetime, timedelta
from pathlib import Path
from random import Random

from kvraft.client import KvraftError
from tests.clients.chat.checks import converge
from tests.clients.chat.deployment import CELLS, Deployment
from tests.clients.chat.device import Device
from tests.clients.chat.network import Network
from tests.clients.chat.users import DELETED, Users
from tests.cluster.support.harness import PATIENCE_S, eventually

STEPS = 12
"""Actions before, during and after each fault."""
CLOCK_ERRORS_MS = (299_000, 0, -86_400_000, 60_000, 2 * 86_400_000)
"""Those of the devices, from the start."""
Fault = Callable[[Device], AbstractAsyncContextManager[None]]


async def run(seed: int, directory: Path, *, overlap: bool) -> None:
    """Runs each fault once. `overlap` adds the long faults, and random combinations."""
    random = Random(seed)
    async with Deployment(directory) as deployment, AsyncExitStack() as stack:
        (directory / "chat.mjs").write_bytes(deployment.gateway.ask("GET", "/v1/chat.js").body)
        cells, devices = deployment.cells, []
        for name, cell_id, device_ids in (
            ("ann", 0, ("phone", "laptop")),
            ("bob", 1, ("phone", "laptop")),
            ("cyd", random.randrange(CELLS), ("phone",)),
        ):
            user_id = await cells.user_in(cell_id, name)
            for device_id in device_ids:
                network = await stack.enter_async_context(Network(deployment.gateway.port))
                devices.append(Device(user_id, device_id, directory, network, cells[0].user_token))
                devices[-1].phone["clockErrorMs"] = CLOCK_ERRORS_MS[len(devices) - 1]
                await devices[-1].start()
                stack.push_async_callback(devices[-1].kill)
        users = Users(random, devices, await cells.user_in(random.randrange(CELLS), "team"))
        await Story(random, deployment, users).run(overlap=overlap)
    assert "Traceback" not in deployment.gateway_log.read_text()


class Story:
    def __init__(self, random: Random, deployment: Deployment, users: Users) -> None:
        self._random, self._deployment, self._users = random, deployment, users

    async def run(self, *, overlap: bool) -> None:
        random, users = self._random, self._users
        for device in users.devices:
            await device.has_status("online")
            await self._open_some(device)
        group = {"groupId": users.group[1], "title": "Team", "memberIds": users.user_ids[1:]}
        await users.devices[0].do("createGroup", None, group)
        await users.chat(2 * STEPS)
        await self._converge()
        # A round has faults, which end before the devices must agree, and conditions, which last beyond that.
        rounds: list[tuple[list[Fault], list[Fault]]] = [
            ([self.lost_response], [self.clock_steps]),
            ([self.reload], []),
            ([self.token_expiry, self.full_storage], []),
            ([self.removal], []),
            ([self.late_frames, self.full_queue], []),
            ([self.suspension, self.leader_kills], [self.slow_link]),
            ([self.shard_move], []),
            ([self.restore], []),
        ]
        if overlap:
            local = [self.lost_response, self.reload, self.token_expiry, self.removal, self.late_frames]
            lasting = [self.slow_link, self.clock_steps]
            remote = [self.full_queue, self.leader_kills, self.shard_move]
            rounds += [([random.choice(local), fault], [random.choice(lasting)]) for fault in remote]
            long = [self.silent_loss, self.long_absence, self.long_suspension, self.full_storage]
            rounds += [([fault], [random.choice(lasting)]) for fault in long]
        for faults, conditions in random.sample(rounds, len(rounds)):
            devices = iter(random.sample(users.devices, len(users.devices)))
            async with self._during(conditions, devices):
                await users.chat(STEPS)
                async with self._during(faults, devices):
                    await users.chat(STEPS)
                await users.chat(STEPS)
                for device in () if overlap else users.devices:
                    if device.status == "offline" and not device.network.is_slow:
                        await device.do("reconnect")  # ends the backoff, to keep the run short
                await self._converge()
        await self._converge()
        assert {"edit", "delete", "markRead", "mute"} <= set(users.completed)

    @asynccontextmanager
    async def _during(self, faults: list[Fault], devices: Iterator[Device]) -> AsyncIterator[None]:
        async with AsyncExitStack() as stack:
            for fault, device in zip(faults, devices, strict=False):
                print(f"{time.strftime('%X')} {fault.__name__} with {device}")
                await stack.enter_async_context(fault(device))
            yield

    async def _converge(self) -> None:
        """Also retries the failed messages, which must then arrive."""
        users = self._users
        failed = await converge(users, self._deployment.admin)
        for typed in users.typed.values():
            typed.may_fail_with.clear()
        for message_id in sorted(failed, key=list(users.typed).index):
            typed = users.typed[message_id] = users.typed.pop(message_id)
            await typed.device.do("retry", typed.target, message_id)
        if failed:
            await converge(users, self._deployment.admin)

    async def _open_some(self, device: Device) -> None:
        for target in self._random.sample(self._users.targets(device.user_id), 2):
            await device.do("open", target)

    async def _restart(self, device: Device) -> None:
        await device.kill()
        await device.start()
        await self._open_some(device)

    async def _lose_response(self, device: Device) -> None:
        """Returns once the server has a message whose sender does not know that."""
        users = self._users
        await device.has_status("online")
        device.network.drops_responses = True
        await users.send(device, self._random.choice(users.targets(device.user_id)))
        await asyncio.wait_for(device.network.dropped_response.wait(), PATIENCE_S)
        await users.chat(STEPS // 2, device)

    @asynccontextmanager
    async def lost_response(self, device: Device) -> AsyncIterator[None]:
        await self._lose_response(device)
        await device.network.go_down()
        await device.has_status("offline")
        yield
        device.network.repair()

    @asynccontextmanager
    async def silent_loss(self, device: Device) -> AsyncIterator[None]:
        device.network.drops_requests = device.network.drops_responses = True
        yield
        await device.has_status("offline")
        device.network.repair()

    @asynccontextmanager
    async def late_frames(self, device: Device) -> AsyncIterator[None]:
        """Calls and then a hello are stuck in the network until the device has connected again."""
        users, network = self._users, device.network
        await device.has_status("online")
        network.holds_frames = True
        await users.send(device, users.group)
        await users.chat(STEPS // 2, device)
        for is_hello in (False, True):
            await asyncio.wait_for(network.held_frame.wait(), PATIENCE_S)
            await network.go_down()
            await device.has_status("offline")
            network.repair()
            network.holds_frames = not is_hello
            await device.do("reconnect")
        await device.has_status("online")
        await users.chat(STEPS // 2, device)
        await network.deliver_late()
        yield

    @asynccontextmanager
    async def suspension(self, device: Device) -> AsyncIterator[None]:
        """The app is stopped with calls in flight, and its connection stays open."""
        await self._users.chat(STEPS // 2, device)
        device.suspend(True)
        yield
        device.suspend(False)

    @asynccontextmanager
    async def long_suspension(self, device: Device) -> AsyncIterator[None]:
        """The app is stopped until the gateway has ended its session."""
        await self._converge()
        device.suspend(True)
        yield

        async def has_ended() -> bool:
            listed = await self._deployment.admin.sessions.list_devices(device.user_id)
            return not any(each.connected for each in listed.devices if each.device_id == device.device_id)

        await eventually(has_ended, "the gateway ends a silent session", 2 * PATIENCE_S)
        device.suspend(False)

    @asynccontextmanager
    async def slow_link(self, device: Device) -> AsyncIterator[None]:
        """The device connects at 256 kbit/s with a round trip of 2 s, and finds large messages."""
        users = self._users
        # A token of `token_expiry` lasts two such round trips, which the handshake alone takes.
        device.token_lifetime_s = max(device.token_lifetime_s, 20)
        await device.network.go_down()
        device.network.is_slow = True
        device.network.repair()
        await device.do("reconnect")
        for _ in range(5):
            await users.send(self._random.choice(users.awake), users.group, 6_000)
        yield
        device.network.is_slow = False

    @asynccontextmanager
    async def full_storage(self, device: Device) -> AsyncIterator[None]:
        """The storage takes nothing more, so the device refuses sends. At the end the app restarts."""
        start = len(device.statuses)
        await device.change_phone(quota=1)
        sender = next(each for each in self._users.awake if each is not device)
        await self._users.send(sender, self._users.group, 4_000)
        yield

        async def has_failed() -> bool:
            return any("STORAGE_FAILED" in each for each in device.statuses[start:])

        await eventually(has_failed, f"the storage of {device} fails")
        await self._restart(device)
        await device.change_phone(quota=None)

    @asynccontextmanager
    async def clock_steps(self, device: Device) -> AsyncIterator[None]:
        """The clock is set back by an hour while the app is busy, and later forward by three."""
        await self._users.chat(STEPS // 2, device)
        await device.change_phone(clockErrorMs=device.phone["clockErrorMs"] - 3_600_000)
        yield
        await device.change_phone(clockErrorMs=device.phone["clockErrorMs"] + 3 * 3_600_000)

    @asynccontextmanager
    async def long_absence(self, device: Device) -> AsyncIterator[None]:
        """The group gets more messages than a response of Synchronize holds, and the queue loses them."""
        users = self._users
        others = [each for each in users.devices if each is not device]
        await self._converge()
        await device.network.go_down()
        for _ in range(110):
            await users.send(self._random.choice(others), users.group)
        await users.chat(STEPS, *others)
        await converge(users, self._deployment.admin, others)
        await self._deployment.admin.messages.purge(device.user_id, device.device_id)
        yield
        device.network.repair()

    @asynccontextmanager
    async def reload(self, device: Device) -> AsyncIterator[None]:
        """The app is killed with sends in flight, with unsent messages while offline, and while online."""
        await self._lose_response(device)
        await device.network.go_down()
        await self._restart(device)
        yield
        await self._users.chat(STEPS // 2, device)
        await self._restart(device)
        device.network.repair()
        await device.has_status("online")
        await self._users.chat(STEPS // 2)
        await self._restart(device)

    @asynccontextmanager
    async def token_expiry(self, device: Device) -> AsyncIterator[None]:
        """The login service is down until the token has expired. The device keeps getting short tokens."""
        device.token_lifetime_s = 4
        await self._restart(device)
        await device.has_status("online")
        device.can_log_in = False
        await device.has_status("offline")
        yield
        await self._users.chat(STEPS // 2, device)
        device.can_log_in = True

    @asynccontextmanager
    async def removal(self, _: Device) -> AsyncIterator[None]:
        """A user is removed from the group, and writes to it until they are added again."""
        users, owner, device = self._users, self._users.devices[0], self._users.devices[-1]
        await self._converge()
        earlier = set(users.typed)
        await owner.do("removeMembers", users.group, [device.user_id])
        users.muted[device.user_id, users.group].allowed = {False, True}  # leaving ends a mute
        refused = await users.send(device, users.group)

        async def has_failed() -> bool:
            shown = await device.do("view", users.group)
            return any(
                each["status"] == "failed" and {each["text"]} == refused.text.allowed for each in shown
            )

        await eventually(has_failed, "a former member's message fails")
        yield
        await self._deployment.admin.groups.add(users.group[1], [device.user_id])
        for message_id in users.typed.keys() - earlier:
            if (users.typed[message_id].device, users.typed[message_id].target) == (device, users.group):
                users.typed[message_id].may_fail_with.add("NOT_MEMBER")

    @asynccontextmanager
    async def full_queue(self, device: Device) -> AsyncIterator[None]:
        """Scheduled messages use up the other users' shares of the queue. They are canceled afterwards."""
        admin, users = self._deployment.admin, self._users
        senders = [each for each in users.awake if each.user_id != device.user_id]
        await admin.admin.update_quotas(queue_share_percent=1)
        await self._deployment.cells.settled()
        fillers = []
        for sender_id in dict.fromkeys(each.user_id for each in senders):
            fillers += [(sender_id, each) for each in await self._fill(sender_id, device.user_id)]
        before = await self._dropped(device)
        yield
        for sender in senders:
            await users.send(sender, ("peerId", device.user_id))

        async def has_dropped() -> bool:
            return await self._dropped(device) > before

        await eventually(has_dropped, "the full queue drops a message")
        for sender_id, message_id in fillers:
            await admin.messages.delete(sender_id, message_id, to=device.user_id)
        await admin.admin.update_quotas(queue_share_percent=25)

    async def _fill(self, sender_id: str, user_id: str) -> list[str]:
        due, message_ids = datetime.now(UTC) + timedelta(days=1), []
        for size in (65_000, 8_000, 1_000, 1):
            for _ in range(100):
                try:
                    sent = await self._deployment.admin.messages.send(
                        sender_id, to=user_id, text="x" * size, deliver_time=due, sender_device_id="filler"
                    )
                except KvraftError as error:
                    if error.reason != "QUEUE_FULL":
                        raise
                    break
                message_ids.append(sent.message_id)
        return message_ids

    async def _dropped(self, device: Device) -> int:
        return (await self._deployment.admin.messages.queue(device.user_id, device.device_id)).queue.dropped

    @asynccontextmanager
    async def leader_kills(self, _: Device) -> AsyncIterator[None]:
        leaders = [(cell, await cell.leader()) for cell in self._deployment.cells]
        for cell, leader in leaders:
            await self._users.chat(STEPS // 2)
            await cell.kill(leader)
        yield
        for cell, leader in leaders:
            await cell.leader()
            cell.start(leader)

    @asynccontextmanager
    async def shard_move(self, device: Device) -> AsyncIterator[None]:
        """Moves a user and the group, while another of the devices is away."""
        cells, users = self._deployment.cells, self._users
        away = next(each for each in reversed(users.devices) if each.user_id == device.user_id)
        was_up = not (away.network.is_down or away.network.drops_responses)
        if was_up:
            await away.network.go_down()
        owner_ids = (device.user_id, users.group[1])
        destinations = [(await cells.owner(each) + 1) % CELLS for each in owner_ids]
        for owner_id, cell_id in zip(owner_ids, destinations, strict=True):
            await cells.move(owner_id, cell_id, wait=False)
            await users.chat(STEPS // 2)
        yield
        await cells.moved()
        assert [await cells.owner(each) for each in owner_ids] == destinations
        if was_up:
            away.network.repair()

    @asynccontextmanager
    async def restore(self, device: Device) -> AsyncIterator[None]:
        """The cluster loses what follows its backup. One device is away from then until after the restore."""
        deployment, users = self._deployment, self._users
        await self._converge()
        saved = set(users.typed)
        values = [*(each.text for each in users.typed.values()), *users.muted.values()]
        earlier = [set(each.allowed) for each in values]
        await deployment.back_up()
        await users.chat(2 * STEPS)
        await self._converge()
        await device.network.go_down()
        await deployment.destroy()
        for value, allowed in zip(values, earlier, strict=True):
            value.allowed = allowed
        for message_id in users.typed.keys() - saved:
            assert DELETED not in users.typed[message_id].text.allowed
            users.typed[message_id].may_fail_with.add("MESSAGE_LOST")
        users.sent = [each for each in users.sent if each in saved]
        yield
        await deployment.restore()
        await users.chat(STEPS)
        device.network.repair()

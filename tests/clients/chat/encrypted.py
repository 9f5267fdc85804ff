"""Three users chat with the hooks of examples/encrypted, while devices lose their keys and the cluster fails.

After each fault, every message must be readable on the devices that are entitled to it and on no others. An
entitled device that cannot read one must be named to its sender. No key encrypts twice, and the servers never
hold what the users write. The seed decides who chats between the faults.
"""

from __future__ import annotations

import asyncio
import base64
import itertools
import re
import sys
from collections.abc import Callable, Iterator
from contextlib import AsyncExitStack, suppress
from dataclasses import dataclass, field
from pathlib import Path
from random import Random
from typing import Any

from tests.clients.chat import build
from tests.clients.chat.deployment import Deployment
from tests.clients.chat.device import Device, Rejected, Target
from tests.clients.chat.network import Network
from tests.cluster.support.harness import PATIENCE_S, eventually

if sys.version_info >= (3, 14):
    from compression import zstd
else:
    from backports import zstd

SECRET, CONTROL = "top-secret-words", "in-the-clear-words"
"""Everything that the users write has the first. What the back end sends unencrypted has the second."""
APP = Path(__file__).with_name("encrypted.mjs")
SKIPPED = 300


@dataclass
class Written:
    """A message, and what each device must show of it."""

    id: str
    text: str
    user_ids: set[str]
    readers: set[Device]
    """The other devices of `user_ids` show it as undecryptable."""
    sender: Device
    reactions: dict[str, str] = field(default_factory=dict)
    lost_on: list[Device] = field(default_factory=list)
    """The sender's devices name these."""
    is_deleted: bool = False

    def seen_by(self, device: Device) -> tuple[object, ...]:
        lost_on = self.lost_on if device.user_id == self.sender.user_id else []
        lost = [f"{each} lost" for each in lost_on if each is not device]
        if self.is_deleted or device not in self.readers:
            return self.id, None if self.is_deleted else "undecryptable", None, lost, "", []
        values = list(self.reactions.values())
        own = self.reactions.get(device.user_id)
        return (
            self.id,
            "encrypted",
            None,
            lost,
            self.text,
            sorted({(each, values.count(each), each == own) for each in values}),
        )


class Story:
    repairs_new_devices = False

    def __init__(self, seed: int, deployment: Deployment, directory: Path, stack: AsyncExitStack) -> None:
        self._random = Random(seed)
        self._deployment, self._directory, self._stack = deployment, directory, stack
        self._numbers = itertools.count()
        self._devices: list[Device] = []
        self._members: set[str] = set()
        self._written: dict[Target | frozenset[str], list[Written]] = {}

    async def run(self) -> None:
        cells = self._deployment.cells
        ann, bob, cyd, team = [
            await cells.user_in(cell_id, name)
            for name, cell_id in (("ann", 0), ("bob", 1), ("cyd", 0), ("team", 1))
        ]
        group = "groupId", team
        pairs = itertools.product((ann, bob, cyd), ("phone", "laptop"))
        ann1, ann2, bob1, bob2, cyd1, cyd2 = await asyncio.gather(*itertools.starmap(self._add_device, pairs))
        await bob2.do("setPushToken", None, {"provider": "apns", "token": "laptop"})
        self._members = {ann, bob, cyd}
        await ann1.do("createGroup", None, {"groupId": team, "title": "Team", "memberIds": [bob, cyd]})

        first, *_ = [await self._send(device, group) for device in (ann1, bob1, cyd1, ann2)]
        direct = await self._send(ann1, ("peerId", bob))
        await self._send(bob2, ("peerId", ann))
        await self._send(cyd2, ("peerId", bob))
        photo = await self._send(bob1, group, "sendFile")
        await self._check()
        await self._edit(ann2, group, first)
        await self._edit(ann1, ("peerId", bob), direct)
        for device, value in ((ann1, "+"), (bob2, "+"), (cyd1, "-")):
            await self._react(device, group, first, value)
        await self._react(bob1, ("peerId", ann), direct, "+")
        await self._check()

        # While two devices are off, a message in their queues is edited with a key that follows it.
        await asyncio.gather(bob2.kill(), cyd2.kill())
        queued = await self._send(ann1, group)
        pushed = await self._push_entries_until(queued.id)
        await bob1.do("setBlocked", None, ann, True)
        bob3 = await self._add_device(bob, "tablet")
        await self._edit(ann1, group, queued)
        await self._react(cyd1, group, queued, "+")
        await self._send(ann1, group, replyTo=await self._find(ann1, group, first))
        await self._send(bob1, group)
        await self._send(bob3, group)
        await asyncio.gather(bob2.start(), cyd2.start())
        await self._check()
        for device in (ann2, cyd2):
            file = (await self._find(device, group, photo))["file"]
            assert (file["name"], file["mimeType"]) == (f"{SECRET}.png", f"image/{SECRET}")
            assert await device.do("download", None, file) == photo.text * 100

        await bob1.do("setBlocked", None, ann, False)
        await self._block_at_first_contact(ann1, cyd1)
        await self._late_verification(ann1, bob3, group)
        await self._logout(cyd1, ann1, cyd2, group)
        await self._skipped_messages(ann1, cyd1, [ann2, cyd1, cyd2])
        await self._sender_reinstalls(cyd2, bob1, group)
        await self._suspended_tab(ann2, group)

        await ann1.do("removeMembers", group, [cyd])
        self._members.remove(cyd)
        await self._send(bob1, group)
        await self._restored_storage(bob2, group)
        for cell in cells:
            await cell.kill(await cell.leader())
        await asyncio.gather(self._send(ann1, group), self._send(cyd1, ("peerId", bob)))
        await asyncio.gather(ann1.kill(), bob3.kill())
        await asyncio.gather(ann1.start(), bob3.start())
        await self._react(bob3, group, await self._send(ann1, group), "+")
        await self._check()
        await self._search_servers(pushed, bob2, cyd)
        await self._restored_cluster(ann1, bob1, group)
        used_keys = (self._directory / "used-keys").read_text().split()
        assert len(set(used_keys)) == len(used_keys) > SKIPPED

    async def _chat(self, group: Target, *absent: Device) -> None:
        """Two of the devices write, and one of them edits or reacts."""
        present = [each for each in self._devices if each not in absent and each.user_id in self._members]
        first, second = self._random.sample(present, 2)
        peer_id = self._random.choice(sorted(self._members - {second.user_id}))
        written = await self._send(first, group)
        await self._send(second, ("peerId", peer_id))
        if self._random.random() < 0.5:
            await self._edit(first, group, written)
        else:
            await self._react(second, group, written, "+")

    async def _block_at_first_contact(self, sender: Device, blocker: Device) -> None:
        """The block drops the keys together with the first message."""
        target = "peerId", blocker.user_id
        await blocker.do("setBlocked", None, sender.user_id, True)
        (await self._send(sender, target)).user_ids = {sender.user_id}
        await blocker.do("setBlocked", None, sender.user_id, False)
        await self._send(sender, target)
        await self._check()

    async def _late_verification(self, careful: Device, reinstalled: Device, group: Target) -> None:
        await careful.change_phone(distrusts=[repr(reinstalled)])
        await self._reinstall(reinstalled)
        first = await self._send(reinstalled, ("peerId", careful.user_id))
        await self._send(reinstalled, ("peerId", careful.user_id), "sendFile")
        await self._edit(reinstalled, group, await self._send(reinstalled, group))
        to_sender = "peerId", reinstalled.user_id
        await self._until(careful, to_sender, first.id, lambda shown: shown.get("waitingFor") == "trust")
        waiting = [{"userId": careful.user_id, "deviceId": careful.device_id, "state": "waiting"}]
        target = "peerId", careful.user_id
        await self._until(reinstalled, target, first.id, lambda shown: shown.get("unreadableBy") == waiting)
        refused = await careful.do("send", group, SECRET)
        await self._until(careful, group, refused, lambda shown: shown.get("error") == "ENCRYPTION_FAILED")
        await careful.do("discard", group, refused)
        await careful.change_phone(distrusts=[])
        await self._chat(group)
        await self._check()

    async def _logout(self, device: Device, sender: Device, sibling: Device, group: Target) -> None:
        """Messages wait for the device's old key. Their sender is offline when it logs in again."""
        await self._acknowledged()
        await device.do("logout")
        await device.kill()
        self._forget(device)
        target = "peerId", device.user_id
        await self._send(sibling, ("peerId", sender.user_id))
        photo = await self._send(sender, group, "sendFile")
        await self._react(sibling, group, photo, "+")
        await self._edit(sender, target, await self._send(sender, target))
        deleted = await self._send(sender, target)
        await sender.do("delete", target, deleted.id)
        deleted.is_deleted = True
        await self._chat(group, device)
        senders = [each for each in self._devices if each.user_id == sender.user_id]
        await self._check(device)
        await asyncio.gather(*(each.kill() for each in senders))
        await self._log_in(device)
        await self._until(device, group, photo.id, lambda shown: shown.get("waitingFor") == "sender")
        await sender.start()
        file = (await self._find(device, group, photo))["file"]
        assert await device.do("download", None, file) == photo.text * 100
        await asyncio.gather(*(each.start() for each in senders if each is not sender))
        await self._check()

    async def _skipped_messages(self, sender: Device, peer: Device, absent: list[Device]) -> None:
        target, admin = ("peerId", peer.user_id), self._deployment.admin
        await asyncio.gather(*(each.kill() for each in absent))
        await sender.do("setDisappearAfter", target, 1_000)
        await asyncio.gather(*(sender.do("send", target, SECRET) for _ in range(SKIPPED)))

        async def have_disappeared() -> bool:
            return (await admin.messages.queue(peer.user_id, peer.device_id)).queue.expired >= SKIPPED

        await eventually(have_disappeared, "the messages disappear", 4 * PATIENCE_S)
        await sender.do("setDisappearAfter", target, 0)
        await self._send(sender, target)
        await sender.kill()  # no repair must be needed
        await asyncio.gather(*(each.start() for each in absent if each.user_id == peer.user_id))
        await self._find(peer, ("peerId", sender.user_id), self._last)
        await asyncio.gather(*(each.start() for each in [sender, *absent] if each.user_id != peer.user_id))
        await self._check()

    async def _sender_reinstalls(self, sender: Device, reader: Device, group: Target) -> None:
        """Queues lose a message, and the only device that could repair it loses its storage."""
        siblings = [each for each in self._devices if each.user_id == sender.user_id and each is not sender]
        await self._acknowledged()
        await asyncio.gather(*(each.kill() for each in [reader, *siblings]))
        lost = await self._send(sender, ("peerId", reader.user_id))
        lost.lost_on = [reader, *siblings]
        lost.readers -= {*lost.lost_on}
        for device in lost.lost_on:
            await self._purge(device)
        await self._reinstall(sender, reader, *siblings)
        await asyncio.gather(*(each.start() for each in [reader, *siblings]))
        await self._chat(group)
        await self._check()

    async def _suspended_tab(self, device: Device, group: Target) -> None:
        texts = [f"{SECRET} {next(self._numbers)}" for _ in range(2)]
        for message_id, text in zip(await device.do("suspendTab", group, *texts), texts, strict=True):
            readers = self._readers(self._members)
            self._written[group].append(Written(message_id, text, set(self._members), readers, device))
        await device.kill()
        await device.start()
        await self._send(device, group)
        await self._check()

    async def _restored_storage(self, device: Device, group: Target) -> None:
        """The device goes back to a state that it has used, and lacks messages that it has acknowledged."""
        await self._send(device, group)
        await self._check()
        backup = device.storage.read_bytes()
        await self._send(device, group)
        await self._chat(group)
        await self._check()
        await self._acknowledged()
        await device.kill()
        device.storage.write_bytes(backup)
        await device.start()
        await self._send(device, group)

    async def _restored_cluster(self, sender: Device, peer: Device, group: Target) -> None:
        """The devices' keys are ahead of the backup, which lacks a message."""
        deployment = self._deployment
        lost = await self._send(sender, group)
        await self._find(peer, group, lost)
        await deployment.destroy()
        await deployment.restore()
        for device in self._devices:
            await device.do("reconnect")
        await self._until(sender, group, lost.id, lambda shown: shown.get("error") == "MESSAGE_LOST")
        await sender.do("retry", group, lost.id)
        await self._find(sender, group, lost)
        await self._chat(group)
        await self._check()
        assert not _has(SECRET, list(_contents(deployment.cells.directory)))

    async def _acknowledged(self, *absent: Device) -> None:
        """What a device has not acknowledged would be repaired for its next login."""

        async def are_empty() -> bool:
            queue = self._deployment.admin.messages.queue
            present = [each for each in self._devices if each not in absent]
            return not any([(await queue(each.user_id, each.device_id)).queue.live for each in present])

        await eventually(are_empty, "the queues are empty")

    async def _purge(self, device: Device) -> None:
        """Waits for the last message first, because a copy may still be on its way from another cell."""
        messages = self._deployment.admin.messages

        async def is_queued() -> bool:
            pulled = await messages.pull(device.user_id, device.device_id)
            return any(each.message.message_id == self._last.id for each in pulled.deliveries)

        await eventually(is_queued, f"the queue of {device} has the message")
        await messages.purge(device.user_id, device.device_id)

    async def _reinstall(self, device: Device, *absent: Device) -> None:
        await self._acknowledged(*absent)
        await device.kill()
        device.storage.unlink()
        self._forget(device)
        await self._log_in(device)

    def _forget(self, device: Device) -> None:
        for written in itertools.chain(*self._written.values()):
            written.readers.discard(device)

    async def _log_in(self, device: Device) -> None:
        """A token from the second of a logout is revoked too."""
        await device.start()

        async def is_online() -> bool:
            if device.status == "stopped":
                await device.do("reconnect")
            return device.status == "online"

        await eventually(is_online, f"{device} logs in")

    async def _until(
        self, device: Device, target: Target, message_id: str, matches: Callable[[dict[str, Any]], bool]
    ) -> None:
        found: list[dict[str, Any]] = []

        async def shows_it() -> bool:
            with suppress(Rejected):
                found[:] = [each for each in await device.do("view", target) if each["id"] == message_id]
            return any(map(matches, found))

        try:
            await eventually(shows_it, f"{device} shows the state of {message_id}")
        finally:
            assert any(map(matches, found)), found

    async def _add_device(self, user_id: str, device_id: str) -> Device:
        deployment = self._deployment
        network = await self._stack.enter_async_context(Network(deployment.gateway.port))
        device = Device(user_id, device_id, self._directory, network, deployment.cells[0].user_token)
        device.phone["newDevices"] = self.repairs_new_devices
        await device.start()
        self._stack.push_async_callback(device.kill)
        await device.has_status("online")
        self._devices.append(device)
        return device

    def _readers(self, user_ids: set[str]) -> set[Device]:
        return {each for each in self._devices if each.user_id in user_ids}

    async def _send(
        self, device: Device, target: Target, command: str = "send", **content: object
    ) -> Written:
        is_group = target[0] == "groupId"
        user_ids = set(self._members) if is_group else {device.user_id, target[1]}
        text = f"{SECRET} {next(self._numbers)}"
        if command == "sendFile":
            content = {"content": text * 100, "name": f"{SECRET}.png", "type": f"image/{SECRET}"}
        written = self._last = Written(
            await device.do(command, target, {"text": text, **content}),
            text,
            user_ids,
            self._readers(user_ids),
            device,
        )
        self._written.setdefault(target if is_group else frozenset(user_ids), []).append(written)
        await self._find(device, target, written)
        return written

    async def _find(self, device: Device, target: Target, written: Written) -> dict[str, Any]:
        """Waits until a device shows a message as sent and decrypted."""
        found: list[dict[str, Any]] = []

        async def shows_it() -> bool:
            found[:] = [each for each in await device.do("shown", target) if each["id"] == written.id]
            assert all(each["status"] != "failed" for each in found), found
            return any(each.get("revision") and each["text"] for each in found)

        await eventually(shows_it, f"{device} shows {written.text}")
        return found[0]

    async def _edit(self, device: Device, target: Target, written: Written) -> None:
        """The new text is encrypted for the devices of now."""
        written.text += " edited"
        written.readers = self._readers(written.user_ids)
        await device.do("edit", target, written.id, written.text)

    async def _react(self, device: Device, target: Target, written: Written, value: str) -> None:
        written.reactions[device.user_id] = SECRET + value
        await device.do("react", target, await self._find(device, target, written), SECRET + value)

    async def _check(self, *absent: Device) -> None:
        await asyncio.gather(*(self._check_device(each) for each in self._devices if each not in absent))

    async def _check_device(self, device: Device) -> None:
        for name, messages in self._written.items():
            expected = [each.seen_by(device) for each in messages if device.user_id in each.user_ids]
            if expected:
                target = name if isinstance(name, tuple) else ("peerId", *(name - {device.user_id}))
                await self._shows(
                    device,
                    target,
                    expected,
                    has_reactions=isinstance(name, frozenset) or device.user_id in self._members,
                )
        assert not device.violations

    async def _shows(
        self, device: Device, target: Target, expected: list[Any], *, has_reactions: bool
    ) -> None:
        """The server does not tell a former member of reactions."""
        end = None if has_reactions else -1
        shown: list[Any] = []

        async def matches() -> bool:
            with suppress(Rejected):
                shown[:] = [
                    (
                        each["id"],
                        each.get("encryption"),
                        each.get("waitingFor"),
                        self._reported(each),
                        each["text"],
                        sorted((one["value"], one["count"], one["own"]) for one in each["reactions"]),
                    )[:end]
                    for each in await device.do("view", target)
                    if each["type"] != "membership" and each["id"] != "control"
                ]
            return shown == [each[:end] for each in expected]

        try:
            await eventually(matches, f"{device} shows {target}")
        finally:
            assert shown == [each[:end] for each in expected], device

    def _reported(self, shown: dict[str, Any]) -> list[str]:
        """Omits the devices that are not entitled to a message. They report it if it was unread."""
        unentitled = [
            f"{device} lost"
            for written in itertools.chain(*self._written.values())
            if written.id == shown["id"]
            for device in self._devices
            if device not in {*written.readers, *written.lost_on}
        ]
        reports = ["{userId}/{deviceId} {state}".format(**each) for each in shown.get("unreadableBy", [])]
        return [each for each in reports if each not in unentitled]

    async def _push_entries_until(self, message_id: str) -> bytes:
        """An entry names its message. It has no content even without encryption."""
        push, entries = self._deployment.admin.push, []

        async def has_it() -> bool:
            if leased := (await push.lease(wait_s=1)).entries:
                entries.extend(leased)
                await push.acknowledge([each.result() for each in leased])
            return message_id in repr(entries)

        await eventually(has_it, f"a push entry announces {message_id}")
        return repr(entries).encode()

    async def _search_servers(self, pushed: bytes, device: Device, sender_id: str) -> None:
        deployment = self._deployment
        await device.kill()
        await deployment.admin.messages.send(
            sender_id, to=device.user_id, text=CONTROL, message_id="control", keep_history=True
        )
        await deployment.admin.media.upload(sender_id, CONTROL.encode(), mime_type="text/plain")
        pushed += await self._push_entries_until("control")
        await asyncio.gather(device.start(), deployment.back_up())
        places = {
            "push entries": [pushed],
            "backup": list(_contents(self._directory / "backup0")),
            "media store": list(_contents(deployment.cells.directory / "media")),
            **{cell.directory.name: list(_contents(cell.directory)) for cell in deployment.cells},
        }
        found = {
            word: {name for name, data in places.items() if _has(word, data)} for word in (SECRET, CONTROL)
        }
        assert found[SECRET] == set()
        assert found[CONTROL] >= places.keys() - {"push entries", "cell0"}
        assert not _has(SECRET, [deployment.gateway_log.read_bytes()])


def _contents(path: Path) -> Iterator[bytes]:
    """Yields the files at a path, and every zstd frame in them."""
    for file in filter(Path.is_file, [path, *path.rglob("*")]):
        with suppress(FileNotFoundError):
            yield (data := file.read_bytes())
            for frame in re.finditer(rb"\x28\xb5\x2f\xfd", data):
                with suppress(zstd.ZstdError):
                    yield zstd.ZstdDecompressor().decompress(data[frame.start() :])


def _has(word: str, contents: list[bytes]) -> bool:
    """Also finds the word in base64, at any offset."""
    forms = [word.encode(), *(base64.b64encode(word[skipped:][:12].encode()) for skipped in range(3))]
    return any(form in data for data in contents for form in forms)


def bundle(directory: Path) -> None:
    """Writes the app's chat.mjs. Devices start many times, and a bundle loads in a third of the time."""
    flags = "--bundle", "--platform=node", "--format=esm", "--outfile=chat.mjs"
    build.run(directory, build.BIN / "esbuild", APP, *flags)


async def run(seed: int, directory: Path) -> None:
    """Needs the builds of the SDK and of the example."""
    bundle(directory)
    async with Deployment(directory) as deployment, AsyncExitStack() as stack:
        await Story(seed, deployment, directory, stack).run()

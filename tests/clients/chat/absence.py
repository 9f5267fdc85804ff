"""Devices stay away until they are absent, and return to the conversations that their users have elsewhere.

Ann and Bob each leave a laptop, and Cyd leaves their only device.
"""

from __future__ import annotations

import asyncio
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Any

from tests.clients.chat import encrypted
from tests.clients.chat.deployment import Deployment
from tests.clients.chat.device import Device, Target
from tests.clients.chat.network import Network
from tests.cluster.support.harness import eventually

_FIELDS = ("id", "revision", "type", "text", "editTime", "reactions", "status", "readBy", "encryption")


async def run(directory: Path) -> None:
    """Needs the builds of the SDK and of the encrypted example."""
    async with Deployment(directory) as deployment:
        await deployment.admin.admin.update_quotas(absent_after_s=1)
        await deployment.cells.settled()
        for name in ("plain", "encrypted"):
            (apps := directory / name).mkdir()
            if name == "plain":
                (apps / "chat.mjs").write_bytes(deployment.gateway.ask("GET", "/v1/chat.js").body)
            else:
                encrypted.bundle(apps)
            async with AsyncExitStack() as stack:
                await _story(deployment, apps, stack)


async def _story(deployment: Deployment, directory: Path, stack: AsyncExitStack) -> None:
    admin, cells = deployment.admin, deployment.cells

    async def add(user_id: str, device_id: str) -> Device:
        network = await stack.enter_async_context(Network(deployment.gateway.port))
        device = Device(user_id, device_id, directory, network, cells[0].user_token)
        await device.start()
        stack.push_async_callback(device.kill)
        await device.has_status("online")
        return device

    async def queued(device: Device) -> list[Any]:
        return [
            each.message for each in (await admin.messages.pull(device.user_id, device.device_id)).deliveries
        ]

    names = enumerate(("ann", "bob", "cyd", "team"))
    *user_ids, team = [await cells.user_in(at % 2, f"{directory.name}-{name}") for at, name in names]
    ann, bob, cyd = await asyncio.gather(*(add(each, "phone") for each in user_ids))
    anns, bobs = await asyncio.gather(*(add(each, "laptop") for each in user_ids[:2]))
    group, (to_ann, to_bob, to_cyd) = ("groupId", team), (("peerId", each) for each in user_ids)
    await ann.do("createGroup", None, {"groupId": team, "title": "Team", "memberIds": user_ids[1:]})
    await bobs.do("setPushToken", None, {"provider": "apns", "token": directory.name})
    early = {target: await _send(ann, target, 2) for target in (group, to_bob)}
    await _agree(anns, ann, group, to_bob)
    await _agree(bobs, bob, group, to_ann)

    away = anns, bobs, cyd
    await asyncio.gather(*(each.kill() for each in away))
    backlog = await _send(ann, group, 3)

    async def are_absent() -> bool:
        events = [[each.event.kind for each in await queued(device) if each.event] for device in (anns, cyd)]
        return all("synchronize" in each for each in events)

    await eventually(are_absent, "the devices are absent")
    for target, reverse in ((group, group), (to_bob, to_ann)):
        for edited, deleted in (early[target], await _send(ann, target, 2)):
            await ann.do("edit", target, edited, "edited")
            await ann.do("delete", target, deleted)
            await bob.do("react", reverse, await _shown(bob, reverse, edited, text="edited"), "+")
        await _send(bob, reverse, 2)
        await bob.do("markRead", reverse)
        await _shown(ann, target, edited, status="read")
    waiting = await _send(ann, to_cyd, 3)
    (last,) = await _send(ann, group, 1)
    await _shown(bob, group, last)

    async def is_announced() -> bool:
        entries = (await admin.push.lease()).entries
        if entries:
            await admin.push.acknowledge([each.result() for each in entries])
        return any(each.alert and each.alert.message_id == last for each in entries)

    await eventually(is_announced, "Bob's laptop gets an alert")
    await bob.do("markRead", group)
    await _shown(ann, group, last, status="read")
    await _shown(ann, to_cyd, waiting[0], status="sent")
    for device in away:
        held = {each.message_id for each in await queued(device)}
        assert held.isdisjoint(backlog) if directory.name == "plain" else held.issuperset(backlog), device

    await asyncio.gather(*(each.start() for each in away))
    await _agree(anns, ann, group, to_bob)
    await _agree(cyd, bob, group, fields=("id", "type", "text", "encryption"))
    for number, each in enumerate(waiting):
        await _shown(cyd, to_ann, each, text=f"text {number}")
        await _shown(ann, to_cyd, each, status="delivered")
    # Bob's laptop has missed the delivery receipts for what his phone sent, so it needs the read markers.
    for target in (group, to_bob):
        await ann.do("markRead", target)
    await _agree(bobs, bob, group, to_ann)
    assert [each.violations for each in away] == [[], [], []]


async def _send(device: Device, target: Target, count: int) -> list[str]:
    await device.do("open", target)
    message_ids = [await device.do("send", target, f"text {number}") for number in range(count)]
    await _shown(device, target, message_ids[-1])
    return message_ids


async def _shown(device: Device, target: Target, message_id: str, **fields: str) -> dict[str, Any]:
    """Waits until a device shows an accepted message with these fields, and returns it."""
    found: dict[str, Any] = {}

    async def is_shown() -> bool:
        found.update(*(each for each in await device.do("view", target) if each["id"] == message_id))
        return "revision" in found and all(found.get(name) == value for name, value in fields.items())

    await eventually(is_shown, f"{device} shows {message_id} with {fields}")
    return found


async def _agree(device: Device, other: Device, *targets: Target, fields: tuple[str, ...] = _FIELDS) -> None:
    """Waits until two devices show the same timelines and, if they have one user, the same unread counts."""
    states: list[object] = []

    async def state_of(viewer: Device) -> object:
        messages = [each for target in targets for each in await viewer.do("view", target)]
        listed = await viewer.do("list") if device.user_id == other.user_id else []
        return [[each.get(name) for name in fields] for each in messages], [
            each["unreadCount"] for each in listed
        ]

    async def are_equal() -> bool:
        states[:] = [await state_of(device), await state_of(other)]
        return states[0] == states[1]

    await device.has_status("online")
    try:
        await eventually(are_equal, f"{device} agrees with {other}")
    except AssertionError as error:
        error.add_note("\n".join(map(str, states)))
        raise

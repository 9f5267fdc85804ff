"""Compares every device with the server, and the server with what the users did."""

from __future__ import annotations

import asyncio
import difflib
import time
from datetime import UTC, datetime, timedelta
from typing import Any

from kvraft.client import Client, HistoryEntry
from tests.clients.chat.device import Device, Rejected, Target
from tests.clients.chat.users import DELETED, Users
from tests.cluster.support.harness import PATIENCE_S

_EPOCH = datetime.fromtimestamp(0, UTC)


async def converge(users: Users, server: Client, devices: list[Device] | None = None) -> list[str]:
    """Waits until these or all devices show the server's state, and checks it. Returns the failed IDs."""
    failed = await agree(users, server, devices)
    await _check_messages(users, server, failed)
    await _check_mutes(users, server)
    return list(failed)


async def agree(
    users: Users, server: Client, devices: list[Device] | None = None
) -> dict[str, tuple[Device, str]]:
    """Only waits until the devices show the server's state. Returns the failed messages and their reasons."""
    await users.finish()
    deadline = time.monotonic() + PATIENCE_S
    while True:
        failed: dict[str, tuple[Device, str]] = {}
        if not (difference := await _first_difference(users, server, devices or users.devices, failed)):
            break
        assert time.monotonic() < deadline, difference
        await asyncio.sleep(0.2)
    for device in users.devices:
        assert device.violations == [], f"{device} broke a timeline or crashed: {device.violations}"
        assert [each for each in device.statuses if each.startswith("stopped")] == [], device
        assert [each for each, count in device.announced.items() if count > 1] == [], device
    return failed


def _named(target: Target) -> dict[str, str]:
    return {target[0].removesuffix("Id"): target[1]}


async def _history(server: Client, user_id: str, target: Target) -> list[HistoryEntry]:
    entries = [each async for each in server.history.all_messages(user_id, **_named(target))]
    return sorted(entries, key=lambda entry: entry.revision)


def _text(entry: HistoryEntry) -> str:
    return DELETED if entry.deleted else "" if entry.message.event else entry.message.text


def _absences(history: list[HistoryEntry]) -> list[tuple[str, int, int]]:
    """Returns each user who was added to the group, with the revisions between which they were not in it."""
    left: dict[str, int] = {}
    absences = []
    for entry in history:
        if (event := entry.message.event) and event.kind == "membership":
            if event.change in ("removed", "left"):
                left |= dict.fromkeys(event.user_ids, entry.revision)
            elif event.change == "added":
                absences += [(each, left.get(each, 0), entry.revision) for each in event.user_ids]
    return absences


async def _first_difference(
    users: Users, server: Client, devices: list[Device], failed: dict[str, tuple[Device, str]]
) -> str:
    for user_id in users.user_ids:
        expected = await _server_state(users, server, user_id)
        for device in (each for each in devices if each.user_id == user_id):
            if not device.status or device.statuses[-1] != "online":
                return f"{device} is not online: {device.statuses[-8:]}"
            try:
                shown = await _device_state(users, device, failed)
            except Rejected as rejection:
                return f"{device} cannot load a timeline: {rejection}"
            if shown != expected:
                return "\n".join(difflib.unified_diff(expected, shown, "server", str(device), lineterm=""))
    return ""


async def _server_state(users: Users, server: Client, user_id: str) -> list[str]:
    listed = {each.peer_id or each.group_id: each async for each in server.history.all_conversations(user_id)}
    muted, group_id = await _muted(server, user_id), users.group[1]
    members = {each.user_id: each.role.value async for each in server.groups.all_members(group_id)}
    title = (await server.groups.get(group_id)).group.title or group_id
    lines = [f"{group_id}: {title!r} as {members[user_id]} with {sorted(members.items())}"]
    for target in users.targets(user_id):
        name, markers = target[1], ()
        if name in listed:
            markers = (await server.history.conversation(user_id, **_named(target))).read_markers
            last, unread = listed[name].last_entry.revision, listed[name].unread_count
            lines.append(f"{name}: last {last}, unread {unread}, muted {name in muted}")
        history = await _history(server, user_id, target)
        absences = _absences(history)
        for entry in history:
            message, text = entry.message, _text(entry)
            absent = {each for each, left, added in absences if left < entry.revision < added}
            has_receipts = message.sender_id == user_id and text not in ("", DELETED)
            readers = [
                each.user_id
                for each in markers
                if has_receipts and each.read_revision >= entry.revision and each.user_id not in absent
            ]
            time_ms = (entry.accept_time - _EPOCH) // timedelta(milliseconds=1)
            is_edited = message.edit_time is not None and not entry.deleted
            lines.append(_line(name, entry.revision, time_ms, message.sender_id, text, is_edited, readers))
    return lines


async def _device_state(users: Users, device: Device, failed: dict[str, tuple[Device, str]]) -> list[str]:
    states = await device.do("list")
    listed = {each.get("peerId") or each["groupId"]: each for each in states}
    members = sorted((each["userId"], each["role"]) for each in await device.do("members", users.group))
    group = listed.get(users.group[1], {})
    lines = [f"{users.group[1]}: {group.get('title')!r} as {group.get('role')} with {members}"]
    times = [each.get("lastMessage", {}).get("time", 0) for each in states]
    if times != sorted(times, reverse=True) or len(listed) != len(states):
        lines.append(f"the list is out of order, or has a conversation twice: {states}")
    for target in users.targets(device.user_id):
        name, messages = target[1], await device.do("view", target)
        unsent = [each for each in messages if each["status"] == "failed"]
        accepted = messages[: len(messages) - len(unsent)]
        failed |= {each["id"]: (device, each["error"]) for each in unsent}
        state: dict[str, Any] = listed.pop(name, {})
        newest = max(unsent[-1:] + accepted[-1:], key=lambda each: each["time"], default={})
        if _preview(state.get("lastMessage", {})) != _preview(newest):
            lines.append(f"{name}: the list shows {state.get('lastMessage')} instead of {newest}")
        if accepted:
            unread, is_muted = state.get("unreadCount"), "mutedUntil" in state
            lines.append(f"{name}: last {accepted[-1].get('revision')}, unread {unread}, muted {is_muted}")
        for each in accepted:
            text = DELETED if each["type"] == "deleted" else each["text"]
            fields = each.get("revision", 0), each["time"], each["senderId"], text, "editTime" in each
            lines.append(_line(name, *fields, each["readBy"]))
            if (each["status"] == "read") != bool(each["readBy"]):
                lines.append(f"{name}: the status contradicts the readers: {each}")
    return lines + [f"{name} is listed" for name in listed]


def _preview(message: dict[str, Any]) -> list[object]:
    return [message.get(field) for field in ("id", "time", "type", "text", "status")]


def _line(
    name: str, revision: int, time_ms: int, sender_id: str, text: str, is_edited: bool, readers: list[str]
) -> str:
    content = f"{text.rstrip('.')!r} of {len(text)}{', edited' * is_edited}"
    return f"{name} {revision} at {time_ms} from {sender_id}: {content}, read by {sorted(readers)}"


async def _check_messages(users: Users, server: Client, failed: dict[str, tuple[Device, str]]) -> None:
    """Each typed message is in both histories once and in its device's order, or else shown as failed."""
    for message_id, (device, reason) in failed.items():
        typed = users.typed[message_id]
        assert (device, reason in typed.may_fail_with) == (typed.device, True), f"{typed} failed: {reason}"
    users.sent = [each for each in users.typed if each not in failed]
    owner_id = users.user_ids[0]  # is never removed from the group
    for device in users.devices:
        for target in users.targets(device.user_id):
            ids = {key for key, each in users.typed.items() if (each.device, each.target) == (device, target)}
            sides = [(device.user_id, target), (target[1], ("peerId", device.user_id))]
            for user_id, side in [(owner_id, target)] if target == users.group else sides:
                entries = [each for each in await _history(server, user_id, side) if not each.message.event]
                assert [each for each in entries if each.message.message_id not in users.typed] == []
                found = {each.message.message_id: _text(each) for each in entries}
                assert len(found) == len(entries), f"{user_id} has a message twice in {side}"
                expected = [each for each in users.sent if each in ids]
                assert [each for each in found if each in ids] == expected, f"{device} to {target}: {found}"
                for each in expected:
                    assert found[each] in users.typed[each].text.allowed, users.typed[each]


async def _muted(server: Client, user_id: str) -> set[str]:
    settings = server.settings.all_conversations(user_id)
    return {each.peer_id or each.group_id async for each in settings if each.settings.mute_until}


async def _check_mutes(users: Users, server: Client) -> None:
    muted = {user_id: await _muted(server, user_id) for user_id in users.user_ids}
    for (user_id, target), value in users.muted.items():
        assert (target[1] in muted[user_id]) in value.allowed, f"the mute of {user_id} for {target}"

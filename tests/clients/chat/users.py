"""Users who chat at random, and a record of what they may expect of the result."""

from __future__ import annotations

import asyncio
import itertools
from collections import Counter
from collections.abc import Coroutine
from dataclasses import dataclass, field
from random import Random
from typing import Any

import pytest

from tests.clients.chat.device import Device, Rejected, Target

DELETED = "(deleted)"
"""Stands for the text of a deleted message."""
_EXCUSES = {"KILLED", "OFFLINE", "TRANSIENT", "NOT_MEMBER", "NOT_LOADED"}
"""The reasons for which the faults may make an edit, a deletion or a mute fail."""


@dataclass
class Value:
    """The text of a message, or whether a conversation is muted."""

    allowed: set[object]
    """More than one while a change is in flight, and for good after one whose outcome is unknown."""


@dataclass
class Typed:
    """A message that `send` has accepted."""

    device: Device
    target: Target
    text: Value
    may_fail_with: set[str] = field(default_factory=set)


class Users:
    """Each step is one action on one device. Actions that need the server complete in the background."""

    def __init__(self, random: Random, devices: list[Device], group_id: str) -> None:
        self._random = random
        self._numbers = itertools.count(1)
        self._changes: list[asyncio.Task[None]] = []
        self.devices = devices
        self.group: Target = ("groupId", group_id)
        self.user_ids = list(dict.fromkeys(device.user_id for device in devices))
        self.typed: dict[str, Typed] = {}
        """By message ID, in the order of typing."""
        self.sent: list[str] = []
        """The messages that the last check found on the server. Only these are edited and deleted."""
        self.muted = {
            (user_id, target): Value({False}) for user_id in self.user_ids for target in self.targets(user_id)
        }
        self.completed = Counter[str]()

    def targets(self, user_id: str) -> list[Target]:
        return [self.group, *(("peerId", other) for other in self.user_ids if other != user_id)]

    @property
    def awake(self) -> list[Device]:
        return [each for each in self.devices if not each.is_suspended]

    async def chat(self, steps: int, *devices: Device) -> None:
        """Acts on these devices, or on all that are awake."""
        for _ in range(steps):
            device = self._random.choice(devices or self.awake)
            target = self._random.choice([self.group, *self.targets(device.user_id)])
            action = self._random.choices(("send", "edit", "delete", "read", "mute"), (10, 3, 2, 3, 2))[0]
            pick = self._random.random()  # drawn in every step, so that timing does not shift the later ones
            if action == "send" and device.phone["quota"]:
                with pytest.raises(Rejected, match="STORAGE_FAILED"):
                    await self.send(device, target)
            elif action == "send":
                await self.send(device, target)
            elif action == "read":
                await device.do("markRead", target)
                self.completed["markRead"] += 1
            elif action == "mute":
                muted = self.muted[device.user_id, target]
                wanted = muted.allowed == {False}
                self._change(muted, wanted, device, "mute" if wanted else "unmute", target)
            elif own := self._changeable(device.user_id):
                self.revise(device, own[int(pick * len(own))], action)

    async def send(self, device: Device, target: Target, size: int = 0) -> Typed:
        text = f"{device} #{next(self._numbers)}".ljust(size, ".")
        typed = self.typed[await device.do("send", target, text)] = Typed(device, target, Value({text}))
        return typed

    def revise(self, device: Device, message_id: str, action: str) -> None:
        typed = self.typed[message_id]
        if action == "edit":
            text = f"{device} edit #{next(self._numbers)}"
            self._change(typed.text, text, device, "edit", typed.target, message_id, text)
        else:
            self._change(typed.text, DELETED, device, "delete", typed.target, message_id)

    async def finish(self) -> None:
        """Waits for the actions in the background."""
        changes, self._changes = self._changes, []
        await asyncio.gather(*changes)

    def _changeable(self, user_id: str) -> list[str]:
        return [
            each
            for each in self.sent
            if self.typed[each].device.user_id == user_id and DELETED not in self.typed[each].text.allowed
        ]

    def _change(self, value: Value, new: object, device: Device, method: str, *arguments: Any) -> None:
        async def change(call: Coroutine[Any, Any, None]) -> None:
            try:
                await call
            except Rejected as rejection:
                if str(rejection) not in _EXCUSES:
                    raise
            else:
                value.allowed = {new}
                self.completed[method] += 1

        if len(value.allowed) == 1:
            value.allowed = value.allowed | {new}
            self._changes.append(asyncio.create_task(change(device.do(method, *arguments))))

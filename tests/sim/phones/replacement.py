"""Logins from new devices, against the rules of "Replacement" in docs/guides/sessions.md."""

from __future__ import annotations

import random
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass

import pytest

from kvraft.api.limits import DEVICES_MAX
from kvraft.api.reasons import Reason
from kvraft.machine import features
from kvraft.machine.users.accounts import idle_devices
from kvraft.machine.users.core.rows import find_user
from kvraft.v1 import message_pb2, push_pb2, session_pb2
from tests.sim.history import Violation
from tests.unit.machine.users.test_gateway_leases import findings, hello
from tests.unit.machine.users.user_store import UserStore

HOUR_MS = 3_600_000
KINDS = ("logged out", "idle", "notified")
"""In order of replacement."""

MUTANTS: dict[str, Callable[[pytest.MonkeyPatch], None]] = {
    "a device in regular use is replaced": lambda patch: patch.setattr(idle_devices, "REGULAR_MS", 1 << 60),
    "a logged-out device does not go first": lambda patch: patch.setattr(
        idle_devices, "_LOGGED_OUT", idle_devices._IDLE
    ),
    "a device is replaced with its only copy of a message": lambda patch: patch.setattr(
        features, "REPLACEMENT_KEEPS_MESSAGES", features.LATEST + 1
    ),
}


@dataclass
class Device:
    create_ms: int
    seen_ms: int = 0
    epoch: int = 0
    """0 while it is not connected."""
    has_token: bool = False
    is_logged_out: bool = False
    message_end_ms: int = 0
    """Until when its queue holds a message without history."""

    def kind(self, now_ms: int) -> str | None:
        """Returns None if it must stay."""
        is_recent = now_ms - self.seen_ms < 7 * 24 * HOUR_MS
        if now_ms < self.message_end_ms and is_recent:
            return None
        if self.is_logged_out:
            return "logged out"
        if self.epoch or (is_recent and self.seen_ms - self.create_ms >= 12 * HOUR_MS):
            return None
        return "notified" if self.has_token and is_recent else "idle"


def _log_in(store: UserStore, model: dict[str, Device], device_id: str) -> str:
    """Returns what the login has required."""
    outcome = "room"
    if device_id not in model and len(model) == DEVICES_MAX:
        kinds = {name: each.kind(store.now_ms) for name, each in model.items()}
        order = [(KINDS.index(kind), model[name].seen_ms, name) for name, kind in kinds.items() if kind]
        outcome = KINDS[min(order)[0]] if order else "refused"
        if order:
            del model[min(order)[-1]]
    result = store.do("connect_device", hello(device_id=device_id, may_replace=True))
    if (result is Reason.TOO_MANY_DEVICES) != (outcome == "refused"):
        raise Violation(f"the login of {device_id} should have found {outcome!r}: {result}")
    if outcome != "refused":
        device = model.setdefault(device_id, Device(store.now_ms))
        device.epoch, device.is_logged_out = result.session.epoch, False
    return outcome


def _send(store: UserStore, model: dict[str, Device], *, keep_history: bool) -> None:
    """Queues a message for every device. The connected ones acknowledge it, with all earlier ones."""
    store.do("register_device", session_pb2.RegisterDeviceRequest(user_id="bob", device_id="phone"))
    message = {"message_id": str(store.now_ms), "sender_id": "bob", "user_id": "alice", "payload": b"hi"}
    request = message_pb2.SendMessageRequest(message=message, keep_history=keep_history)
    for each in store.do("send_message", request).device_results:
        device = model[each.device_id]
        if not keep_history:
            device.message_end_ms = store.now_ms + 30 * 24 * HOUR_MS
        if device.epoch:
            device.message_end_ms = 0
            fields = {"user_id": "alice", "device_id": each.device_id, "through_seq": each.seq}
            acknowledgement = message_pb2.AcknowledgeMessagesRequest(**fields, epoch=device.epoch)
            store.do("acknowledge_messages", acknowledgement)


def run(seed: int, steps: int = 400) -> Counter[str]:
    """Returns what happened. Raises Violation."""
    chance, store, happened = random.Random(seed), UserStore(), Counter[str]()
    model: dict[str, Device] = {}
    for _ in range(steps):
        store.now_ms += chance.randrange(1, chance.choices((1, 24, 240), (80, 17, 3))[0] * HOUR_MS)
        connected = [name for name, each in model.items() if each.epoch]
        if model and chance.random() < 0.08:
            _send(store, model, keep_history=chance.random() < 0.7)
        elif not connected or chance.random() < 0.35:
            happened[_log_in(store, model, chance.choice("aaabbbcdefghijkl"))] += 1
        else:
            name = {"user_id": "alice", "device_id": chance.choice(connected)}
            device, roll = model[name["device_id"]], chance.random()
            if roll < 0.35:
                token = {"token": name["device_id"]}
                store.do("set_push_token", push_pb2.SetPushTokenRequest(**name, token=token))
                device.has_token = True
                continue
            if roll < 0.42:
                store.do("revoke_sessions", session_pb2.RevokeSessionsRequest(**name))
                device.has_token, device.is_logged_out = False, True
            else:
                store.do("close_session", session_pb2.CloseSessionRequest(**name, epoch=device.epoch))
            device.epoch, device.seen_ms = 0, store.now_ms
        if (stored := [each.device_id for each in find_user(store.state, "alice")[0].devices]) != list(model):
            raise Violation(f"the devices are {stored} instead of {list(model)}")
    if found := findings(store):
        raise Violation(f"a replaced device has left rows: {found}")
    return happened

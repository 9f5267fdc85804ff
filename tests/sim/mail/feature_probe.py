"""Commands whose results depend on the feature level, checked against the level at their place in the log."""

from __future__ import annotations

import json
import random
from typing import Any

from kvraft.api.errors import RequestError
from kvraft.internal.v1 import command_pb2
from kvraft.machine import features
from kvraft.machine.caller import END_USER
from kvraft.machine.results import Answer, Failed
from kvraft.raft.configuration import Configuration
from kvraft.raft.types import EntryKind
from tests.sim.history import Violation
from tests.sim.host import EPOCH_MS, World
from tests.sim.hostile import submit
from tests.sim.raft_safety import Journal
from tests.sim.timeline import SECOND_US

PACE_US = SECOND_US
_KEY = {"kid": "1", "kty": "OKP", "crv": "Ed25519", "x": "11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo"}
_ISSUER = {"name": "login", "audience": "chat", "jwks": json.dumps({"keys": [_KEY]})}
EXPECTED = {
    1: {"members": 2, "messages": 1, "last_seq": 2, "revoked": False},
    2: {"members": 1, "messages": 2, "last_seq": 3, "revoked": True},
}


def _command(user_id: str, blocked_id: str) -> bytes:
    """Revokes an unregistered device, registers it twice, collapses across senders, adds a user to the
    group of someone blocked, and blocks the sender of a scheduled message."""
    phone = {"user_id": user_id, "device_id": "phone"}
    blocked_phone = phone | {"user_id": blocked_id}
    later = {"message_id": "m", "sender_id": "d", "user_id": blocked_id}

    def send(sender_id: str) -> dict[str, Any]:
        message = {"message_id": "m", "sender_id": sender_id, "user_id": user_id}
        return {"send_message": {"message": message, "collapse_key": "k"}}

    steps = [
        {"update_issuer": {"issuer": _ISSUER}},
        {"revoke_sessions": phone},
        {"register_device": phone},
        {"register_device": phone | {"device_id": "tv"}},
        {"register_device": blocked_phone},
        send("a"),
        {"remove_device": phone},
        {"register_device": phone},
        send("b"),
        send("c"),
        {"block_user": {"user_id": user_id, "blocked_id": blocked_id}},
        {"create_group": {"group": {"group_id": user_id}, "owner_id": blocked_id, "member_ids": [user_id]}},
        {"purge_queue": phone},
        {"acknowledge_messages": phone},
        {"send_message": {"message": later, "deliver_time": {"seconds": EPOCH_MS // 1_000 + 86_400}}},
        {"block_user": {"user_id": blocked_id, "blocked_id": "d"}},
        {"purge_queue": blocked_phone},
    ]
    commands = [{"user_data": step} for step in steps]
    return command_pb2.Command(list={"commands": commands}, principal=END_USER + "a").SerializeToString()


class FeatureProbe:
    """Submits such commands throughout a run, each for new users."""

    def __init__(self, world: World, chance: random.Random) -> None:
        self._world = world
        self._chance = chance
        self._count = 0
        self._observed: dict[bytes, dict[str, int]] = {}
        self.is_stopped = False
        world.timeline.after(PACE_US, self._step)

    def check(self, journal: Journal) -> None:
        """Raises Violation."""
        level, recorded, is_standard = 1, 0, False
        for index, entry in sorted(journal.items()):
            if entry.kind is EntryKind.CONFIGURATION:
                is_new, recorded = not recorded, Configuration.decode(entry.data).level
                level = recorded or 1
                is_standard |= level == features.MESSAGE_LIFETIME or (is_new and level == features.LATEST)
            for command, observed in self._observed.items():
                if command in entry.data:
                    self._world.report.events[f"probe at feature level {level}"] += 1
                    if observed != EXPECTED[min(level, 2)] | {"scheduled": int(not is_standard)}:
                        raise Violation(f"entry {index} at feature level {level} resulted in {observed}")

    def _step(self) -> None:
        if self.is_stopped:
            return
        self._world.timeline.after(PACE_US, self._step)
        self._count += 1
        command = _command(f"p{self._count}", f"q{self._count}")

        def answered(answer: Answer | RequestError) -> None:
            if isinstance(answer, Answer):
                created, purged, acknowledged, scheduled = (
                    answer.result.answers[at].result.response for at in (-6, -5, -4, -1)
                )
                self._observed[command] = {
                    "members": created.group.member_count,
                    "messages": purged.purged,
                    "last_seq": acknowledged.ack_floor,
                    "scheduled": scheduled.unscheduled,
                    "revoked": not isinstance(answer.result.answers[1].result, Failed),
                }

        submit(self._world, self._chance, command, answered)

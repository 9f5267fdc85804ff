"""A phone abandons connection attempts, whose hellos and closes arrive later. None may end its session."""

from __future__ import annotations

import random
from collections import Counter
from collections.abc import Callable
from types import SimpleNamespace
from typing import Any

import pytest

from kvraft.api.reasons import Reason
from kvraft.machine.users.accounts import devices, sessions
from kvraft.v1.session_pb2 import CloseSessionRequest
from tests.sim.history import Violation
from tests.unit.machine.users.test_gateway_leases import hello
from tests.unit.machine.users.user_store import UserStore


def _unfenced(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(devices, "sessions", SimpleNamespace(**vars(sessions) | {"find": lambda *_: None}))


def _same_epoch(patch: pytest.MonkeyPatch) -> None:
    open_on = sessions.open_on

    def continuing(space: Any, index: Any, request: Any, hello: Any) -> Any:
        current = sessions.find(space.state, request.user_id, request.device_id)
        hello.continued_epoch = current.epoch if current else 0
        return open_on(space, index, request, hello)

    patch.setattr(sessions, "open_on", continuing)


MUTANTS: dict[str, Callable[[pytest.MonkeyPatch], None]] = {
    "a hello's previous epoch is ignored": _unfenced,
    "a takeover keeps the epoch": _same_epoch,
}


def run(seed: int, steps: int = 200) -> Counter[str]:
    """Returns what happened. Raises Violation."""
    chance, store, happened = random.Random(seed), UserStore(), Counter[str]()
    late: list[tuple[str, Any]] = []
    known_epoch, is_connected = 0, False

    def epoch() -> int:
        session = sessions.find(store.state, "alice", "phone")
        return session.epoch if session else 0

    def attempt() -> Any:
        return hello(previous_epoch=known_epoch, lease_id=chance.choice((101, 102)))

    def close_later(closed: int) -> None:
        late.append(("close_session", CloseSessionRequest(user_id="alice", device_id="phone", epoch=closed)))

    for _ in range(steps):
        store.now_ms += chance.randrange(1, 500)
        if late and chance.random() < 0.5:
            kind, request = late.pop(chance.randrange(len(late)))
            result = store.do(kind, request)
            if result is Reason.SESSION_OPEN:
                happened["late hello refused"] += 1
            elif kind == "connect_device":
                happened["late hello accepted"] += 1
                close_later(result.session.epoch)
        elif is_connected:
            if chance.random() < 0.4:  # the link is lost
                is_connected = False
                close_later(known_epoch)
        elif chance.random() < 0.5:
            late.append(("connect_device", attempt()))
        else:
            if store.do("connect_device", attempt()) is Reason.SESSION_OPEN:
                happened["second attempt"] += 1
                known_epoch = epoch()  # the refusal names it
                if isinstance(store.do("connect_device", attempt()), Reason):
                    raise Violation("a hello that names the open session was refused")
            known_epoch, is_connected = epoch(), True
        if is_connected and not 0 < known_epoch == epoch():
            raise Violation(f"an abandoned attempt has ended the session {known_epoch}")
    return happened

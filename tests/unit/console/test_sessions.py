"""Who is logged in, and for how long."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace

import pytest

from kvraft.console import sessions
from kvraft.console.sessions import IDLE_S, LOGIN_S, SESSIONS_MAX, Sessions


class AnyClient:
    """One that every cluster lets in."""

    closed = 0

    def __init__(self, *_: object, **__: object) -> None:
        self.auth = self

    async def who_am_i(self) -> SimpleNamespace:
        return SimpleNamespace(user_id="")

    async def close(self) -> None:
        AnyClient.closed += 1


class Clock:
    """Stands still."""

    now_s = 0.0

    def __call__(self) -> float:
        return self.now_s


@pytest.fixture
def clock(monkeypatch: pytest.MonkeyPatch) -> Clock:
    clock = Clock()
    monkeypatch.setattr(sessions, "monotonic", clock)
    monkeypatch.setattr(sessions, "Client", AnyClient)
    return clock


def test_open_page_does_not_extend_an_idle_login(clock: Clock) -> None:
    found = Sessions("127.0.0.1:1", None, 1)
    cookie = asyncio.run(found.log_in("token"))
    clock.now_s += IDLE_S / 2
    assert found.find(cookie, is_active=True).is_logged_in
    for _ in range(2):
        clock.now_s += IDLE_S / 2
        assert found.find(cookie, is_active=False).is_logged_in
    clock.now_s += 1
    assert not found.find(cookie, is_active=True).is_logged_in


def test_login_expires_after_a_working_day(clock: Clock) -> None:
    found = Sessions("127.0.0.1:1", None, 1)
    cookie = asyncio.run(found.log_in("token"))
    while clock.now_s <= LOGIN_S:
        assert found.find(cookie, is_active=True).is_logged_in
        clock.now_s += IDLE_S / 2
    assert not found.find(cookie, is_active=True).is_logged_in


def test_number_of_console_logins_is_bounded(clock: Clock) -> None:
    async def story() -> None:
        found = Sessions("127.0.0.1:1", None, 1)
        cookies = [await found.log_in("token") for _ in range(SESSIONS_MAX + 1)]
        logged_in = [found.find(cookie, is_active=True).is_logged_in for cookie in cookies]
        assert logged_in == [False] + [True] * SESSIONS_MAX

    asyncio.run(story())

"""The logout or removal of one device, with default settings and tokens without a `dev` claim."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any

import pytest

from kvraft.rpc.core import token_clock
from kvraft.v1.session_pb2 import RegisterDeviceRequest, RemoveDeviceRequest
from tests.unit.rpc.auth.test_end_users import NOW_S, signed
from tests.unit.rpc.auth.test_issuers import refusal, wait
from tests.unit.rpc.secured_port import SecuredPort, secured_port

TABLET = {"user_id": "ann", "device_id": "tablet"}
TABLET_LOGIN_S, LAPTOP_LOGIN_S = NOW_S - 100, NOW_S - 200
LOGOUTS = pytest.mark.parametrize("logout", ["revoke_sessions", "remove_device"])


@pytest.fixture(autouse=True)
def clock(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(token_clock, "wall_clock_ms", lambda: NOW_S * 1_000)
    monkeypatch.setattr("kvraft.rpc.auth.logout.MARGIN_MS", 0)


def refreshed(**claims: Any) -> str:
    return signed(iat=NOW_S + 1, **claims)


def with_tablet(story: Callable[[SecuredPort], Awaitable[None]], **claims: Any) -> None:
    async def run() -> None:
        async with secured_port() as port:
            assert (await port.ask(signed(**claims), RegisterDeviceRequest(**TABLET))).created
            await story(port)

    asyncio.run(run())


@LOGOUTS
def test_the_token_of_a_device_without_a_login_time_is_refused(logout: str) -> None:
    async def story(port: SecuredPort) -> None:
        port.node.do(**{logout: TABLET})
        assert await refusal(port, signed()) == "CREDENTIALS_INVALID"

    with_tablet(story)


@LOGOUTS
@pytest.mark.parametrize(("login_s", "reason"), [(TABLET_LOGIN_S, "SESSION_REVOKED"), (LAPTOP_LOGIN_S, "")])
def test_only_the_other_logins_can_refresh_their_tokens(logout: str, login_s: int, reason: str) -> None:
    async def story(port: SecuredPort) -> None:
        port.node.do(**{logout: TABLET})
        wait(port, 1)
        assert await refusal(port, refreshed(auth_time=login_s)) == reason

    with_tablet(story, auth_time=TABLET_LOGIN_S)


@LOGOUTS
def test_a_token_for_another_device_needs_no_refresh(logout: str) -> None:
    async def story(port: SecuredPort) -> None:
        port.node.do(**{logout: TABLET})
        assert await refusal(port, signed(dev="laptop")) == ""

    with_tablet(story)


def test_a_removal_spares_the_login_of_its_caller() -> None:
    async def story(port: SecuredPort) -> None:
        removed = await port.ask(signed(auth_time=TABLET_LOGIN_S), RemoveDeviceRequest(**TABLET))
        assert removed.device_set_revision
        wait(port, 1)
        assert await refusal(port, refreshed(auth_time=TABLET_LOGIN_S)) == ""

    with_tablet(story, auth_time=TABLET_LOGIN_S)


def test_an_end_user_cannot_spare_another_login() -> None:
    async def story(port: SecuredPort) -> None:
        request = RemoveDeviceRequest(**TABLET, login_time={"seconds": TABLET_LOGIN_S})
        await port.ask(signed(auth_time=LAPTOP_LOGIN_S), request)
        wait(port, 1)
        assert await refusal(port, refreshed(auth_time=TABLET_LOGIN_S)) == "SESSION_REVOKED"

    with_tablet(story, auth_time=TABLET_LOGIN_S)


@pytest.mark.parametrize(
    ("token", "reason"),
    [
        pytest.param(refreshed(), "DEVICE_NOT_FOUND", id="no login time"),
        pytest.param(refreshed(auth_time=LAPTOP_LOGIN_S), "DEVICE_NOT_FOUND", id="earlier login"),
        pytest.param(refreshed(auth_time=NOW_S + 1), "", id="later login"),
        pytest.param("service", "", id="back end"),
    ],
)
def test_register_device_admits_a_removed_device_only_after_a_login(token: str, reason: str) -> None:
    async def story(port: SecuredPort) -> None:
        port.node.do(remove_device=TABLET)
        wait(port, 1)
        request = RegisterDeviceRequest(**TABLET, login_time={"seconds": NOW_S + 1})
        assert getattr(await port.ask(token, request), "reason", "") == reason

    with_tablet(story)


@LOGOUTS
@pytest.mark.parametrize("label", ["", "iPad"])
def test_every_login_that_registered_a_device_is_revoked(logout: str, label: str) -> None:
    async def story(port: SecuredPort) -> None:
        for login_s in (NOW_S - 50, NOW_S - 150):
            await port.ask(signed(auth_time=login_s), RegisterDeviceRequest(**TABLET, label=label))
        port.node.do(**{logout: TABLET})
        wait(port, 1)
        for login_s in (NOW_S - 50, NOW_S - 150, TABLET_LOGIN_S):
            assert await refusal(port, refreshed(auth_time=login_s)) == "SESSION_REVOKED"
        assert await refusal(port, refreshed(auth_time=LAPTOP_LOGIN_S)) == ""

    with_tablet(story, auth_time=TABLET_LOGIN_S)


@LOGOUTS
def test_a_device_that_renames_another_keeps_its_login(logout: str) -> None:
    async def story(port: SecuredPort) -> None:
        laptop = signed(auth_time=NOW_S - 50)
        await port.ask(laptop, RegisterDeviceRequest(user_id="ann", device_id="laptop"))
        await port.ask(laptop, RegisterDeviceRequest(**TABLET, label="lost"))
        port.node.do(**{logout: TABLET})
        wait(port, 1)
        assert await refusal(port, refreshed(auth_time=TABLET_LOGIN_S)) == "SESSION_REVOKED"
        assert await refusal(port, refreshed(auth_time=NOW_S - 50)) == ""

    with_tablet(story, auth_time=TABLET_LOGIN_S)


@LOGOUTS
def test_a_device_that_registers_again_with_a_shared_login_revokes_it(logout: str) -> None:
    async def story(port: SecuredPort) -> None:
        shared = signed(auth_time=NOW_S - 50)
        await port.ask(shared, RegisterDeviceRequest(user_id="ann", device_id="laptop"))
        await port.ask(shared, RegisterDeviceRequest(**TABLET))
        port.node.do(**{logout: TABLET})
        wait(port, 1)
        for login_s in (NOW_S - 50, TABLET_LOGIN_S):
            assert await refusal(port, refreshed(auth_time=login_s)) == "SESSION_REVOKED"

    with_tablet(story, auth_time=TABLET_LOGIN_S)


@LOGOUTS
def test_a_device_that_returns_to_a_shared_login_revokes_it(logout: str) -> None:
    async def story(port: SecuredPort) -> None:
        shared = signed(auth_time=NOW_S - 50)
        await port.ask(shared, RegisterDeviceRequest(user_id="ann", device_id="laptop"))
        for token in (shared, signed(auth_time=TABLET_LOGIN_S), shared):
            await port.ask(token, RegisterDeviceRequest(**TABLET))
        port.node.do(**{logout: TABLET})
        wait(port, 1)
        for login_s in (NOW_S - 50, TABLET_LOGIN_S):
            assert await refusal(port, refreshed(auth_time=login_s)) == "SESSION_REVOKED"

    with_tablet(story, auth_time=TABLET_LOGIN_S)


@LOGOUTS
def test_a_shared_login_is_revoked_if_it_registers_a_device_after_renaming_it(logout: str) -> None:
    async def story(port: SecuredPort) -> None:
        shared = signed(auth_time=NOW_S - 50)
        await port.ask(shared, RegisterDeviceRequest(user_id="ann", device_id="laptop"))
        for _ in range(2):
            await port.ask(shared, RegisterDeviceRequest(**TABLET, label="iPad"))
        port.node.do(**{logout: TABLET})
        wait(port, 1)
        assert await refusal(port, refreshed(auth_time=NOW_S - 50)) == "SESSION_REVOKED"

    with_tablet(story, auth_time=TABLET_LOGIN_S)


@LOGOUTS
def test_a_device_that_added_another_keeps_its_login(logout: str) -> None:
    async def story(port: SecuredPort) -> None:
        laptop = RegisterDeviceRequest(user_id="ann", device_id="new-laptop")
        assert (await port.ask(signed(auth_time=LAPTOP_LOGIN_S), laptop)).created
        await port.ask(signed(auth_time=TABLET_LOGIN_S), RegisterDeviceRequest(**TABLET))
        port.node.do(**{logout: TABLET})
        wait(port, 1)
        assert await refusal(port, refreshed(auth_time=TABLET_LOGIN_S)) == "SESSION_REVOKED"
        assert await refusal(port, refreshed(auth_time=LAPTOP_LOGIN_S)) == ""

    with_tablet(story, auth_time=LAPTOP_LOGIN_S)


@pytest.mark.parametrize("claims", [{}, {"auth_time": TABLET_LOGIN_S}])
def test_a_removal_reports_a_login_that_it_cannot_revoke(claims: dict[str, int]) -> None:
    async def story(port: SecuredPort) -> None:
        removed = await port.ask(signed(**claims), RemoveDeviceRequest(**TABLET))
        assert removed.login_unknown == (not claims)

    with_tablet(story, **claims)


def test_an_erasure_frees_the_id_of_a_removed_device() -> None:
    async def story(port: SecuredPort) -> None:
        port.node.do(remove_device=TABLET)
        wait(port, 1)
        port.node.do(erase_user={"user_id": "ann"})
        wait(port, 1)
        assert (await port.ask(signed(iat=NOW_S + 2), RegisterDeviceRequest(**TABLET))).created
        port.node.do(register_device={"user_id": "ann", "device_id": "phone"})
        port.node.do(remove_device=TABLET)
        wait(port, 1)
        refused = await port.ask(signed(iat=NOW_S + 3), RegisterDeviceRequest(**TABLET))
        assert refused.reason == "DEVICE_NOT_FOUND"

    with_tablet(story)

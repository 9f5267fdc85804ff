"""Requests that need a feature level, before and after the node has learned the cluster's level."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import replace
from pathlib import Path

import pytest

from kvraft.client import Client, FailedPrecondition, RefusedError
from kvraft.machine import features
from tests.support.fakes.one_node import one_node
from tests.unit.rpc.fake_node import FakeNode

Request = Callable[[Client], Awaitable[object]]
REQUESTS: dict[str, Request] = {
    "read": lambda client: client.history.conversations("ann"),
    "write": lambda client: client.push.set_token("ann", "phone", "token"),
    "send option": lambda client: client.messages.send("ann", to="ann", text="hi", keep_history=True),
    "group option": lambda client: client.groups.create("g", "ann", membership_events=True),
}


class Starting:
    """Makes a node learn its level just after a request has found it unknown."""

    def __init__(self, node: FakeNode, level: int) -> None:
        self._node, self._level = node, level
        self.was_asked = False

    def members(self) -> object:
        known = replace(self._node.roster.configuration, level=self._level)
        if self.was_asked:
            return known
        asyncio.get_running_loop().call_soon(self._learn)
        return replace(known, level=0)

    def _learn(self) -> None:
        self.was_asked = True
        self._node.told.feature_level = self._level


async def send_at_start(request: Request, level: int, monkeypatch: pytest.MonkeyPatch) -> None:
    async with one_node() as served, Client(served.endpoints) as client:
        await client.sessions.register_device("ann", "phone")
        served.node.told.feature_level, served.node.told.feature_level_max = 1, features.LATEST
        starting = Starting(served.node, level)
        monkeypatch.setattr(FakeNode, "members", property(lambda _: starting.members()))
        await request(client)
        assert starting.was_asked


@pytest.mark.parametrize("name", REQUESTS)
def test_a_request_is_retried_until_the_level_is_known(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    asyncio.run(send_at_start(REQUESTS[name], 2, monkeypatch))


@pytest.mark.parametrize("name", REQUESTS)
def test_level_1_is_a_permanent_refusal(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    with pytest.raises(RefusedError, match="needs feature level 2, and the cluster is at 1"):
        asyncio.run(send_at_start(REQUESTS[name], 1, monkeypatch))


JWKS = Path(__file__).parents[2] / "cli/scripts/jwks.json"
GUARDED: dict[str, Request] = {
    "absent devices": lambda client: client.admin.update_quotas(absent_after_s=7 * 86_400),
    "eviction": lambda client: client.admin.update_quotas(evict_reactions=True),
    "issuer": lambda client: client.auth.update_issuer(
        "login", JWKS.read_text(), audience="chat", login_time_claim="auth_time"
    ),
    "audiences": lambda client: client.auth.update_issuer(
        "login", JWKS.read_text(), audience="web", additional_audiences=["ios"]
    ),
}


@pytest.mark.parametrize("name", GUARDED)
def test_the_library_waits_for_the_level_that_it_checks(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    asyncio.run(send_at_start(GUARDED[name], features.LATEST, monkeypatch))


@pytest.mark.parametrize("name", GUARDED)
def test_the_library_refuses_a_low_level(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    with pytest.raises(FailedPrecondition, match=r"needs? feature level \d; see"):
        asyncio.run(send_at_start(GUARDED[name], 2, monkeypatch))

"""How a gateway watches the nodes of its streams and long polls, in virtual time."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from typing import Any
from unittest.mock import AsyncMock

import pytest

from kvraft.api.authorization import CLIENT_HEADER
from kvraft.client.wire.endpoint import Endpoint, answer
from kvraft.proxy.callers import Caller
from kvraft.proxy.policy import Policy
from kvraft.proxy.pool import headers_for
from kvraft.proxy.routing import Nodes, Target
from kvraft.v1 import message_pb2
from tests.support.fakes.skipping_loop import SkippingLoop

HUNG, HEALTHY = "127.0.0.1:1", "127.0.0.1:2"


@pytest.fixture(autouse=True)
def sent(monkeypatch: pytest.MonkeyPatch) -> list[dict[str, str]]:
    """Replaces the network, and collects the headers of all calls."""
    headers = []

    async def unary(endpoint: Endpoint, method: Any, _request: object, timeout_s: float) -> object:
        headers.append(dict(endpoint._headers))
        await answer(asyncio.sleep(3_600 if endpoint.address == HUNG else 0), timeout_s)
        return method.parse(b"")

    monkeypatch.setattr(Endpoint, "unary", unary)
    monkeypatch.setattr(Endpoint, "settle", AsyncMock())
    return headers


@pytest.fixture
def runner() -> Iterator[asyncio.Runner]:
    with asyncio.Runner(loop_factory=SkippingLoop) as runner:
        yield runner


def test_probes_do_not_undo_the_renewal_of_a_token(runner: asyncio.Runner, sent: list[Any]) -> None:
    async def story() -> None:
        route = Nodes(f"{HUNG},{HEALTHY}", None, 5).to_leader(headers_for("old", "socket"))
        waiting = asyncio.create_task(route.wait_for_successor(route.endpoint_at(Target(HEALTHY))))
        await asyncio.sleep(1)
        route.headers = headers_for("new", "socket")
        await asyncio.sleep(1)
        waiting.cancel()

    runner.run(story())
    assert {each["authorization"] for each in sent} == {"Bearer new"}
    assert "socket" not in {each[CLIENT_HEADER] for each in sent}


@pytest.mark.parametrize("has_workers", [False, True])
def test_only_workers_keep_a_relay_to_a_reachable_leader(runner: asyncio.Runner, has_workers: bool) -> None:
    async def is_kept() -> bool:
        nodes = Nodes(HEALTHY, None, 5)
        nodes.leader.find = AsyncMock(return_value=Target("leader:1"))
        route = nodes.to_leader(headers_for(""))
        attach = {"fail_on_disconnect": has_workers}
        route.note_request(message_pb2.ReceiveMessagesRequest(commands=[{"attach": attach}]))
        waiting = asyncio.create_task(route.wait_for_successor(route.endpoint_at(Target(HEALTHY, True))))
        await asyncio.sleep(10)
        return waiting.cancel()

    assert runner.run(is_kept()) == has_workers


def test_a_long_poll_leaves_a_hung_node_within_3_seconds(runner: asyncio.Runner) -> None:
    async def story() -> None:
        caller = Caller(Nodes(f"{HUNG},{HEALTHY}", None, 5), headers_for(""), Policy().allowance())
        await caller.call(message_pb2.PullMessagesRequest(wait={"seconds": 60}))

    runner.run(story())
    assert runner.get_loop().time() < 3.1

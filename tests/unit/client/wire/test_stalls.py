"""When streams leave their node, in virtual time."""

from __future__ import annotations

import asyncio
import math
from contextlib import ExitStack
from dataclasses import dataclass
from typing import Any

import grpc
import pytest

from kvraft.client.wire import stalls
from kvraft.client.wire.endpoint import failed
from kvraft.client.wire.method import Method
from tests.support.fakes.skipping_loop import SkippingLoop


@dataclass(eq=False)
class Node:
    address: str
    round_trip_s: float = 0.001
    outage_s: tuple[float, float] = (0, 0)
    backlog_s: float = 0
    """Delays responses on the shared connection only."""
    probes: int = 0

    @property
    def owner(self) -> Node:
        return self

    async def unary(self, method: Method[Any], _request: object, timeout_s: float) -> None:
        self.probes += method.name == "GetLease"
        now_s, (start_s, end_s) = asyncio.get_running_loop().time(), self.outage_s
        delay_s = self.round_trip_s + self.backlog_s + (end_s - now_s if start_s <= now_s < end_s else 0)
        await asyncio.sleep(min(delay_s, timeout_s))
        if delay_s > timeout_s:
            raise failed(grpc.StatusCode.DEADLINE_EXCEEDED, "")

    def unshared(self) -> Node:
        return Node(self.address, 4 * self.round_trip_s, self.outage_s)

    async def close(self) -> None:
        pass


def interruptions_s(*nodes: Node, streams: int = 1) -> list[float]:
    """Keeps streams at the first node for a minute."""
    times: list[float] = []

    async def run() -> None:
        with ExitStack() as stack:
            for _ in range(streams):
                stack.enter_context(stalls.on_stall(nodes[0], nodes, lambda: times.append(clock())))
            await asyncio.sleep(60)
        await asyncio.sleep(1)
        assert len(asyncio.all_tasks()) == 1

    with asyncio.Runner(loop_factory=SkippingLoop) as runner:
        clock = runner.get_loop().time
        runner.run(run())
    return times


@pytest.mark.parametrize("start_s", [9.01, 9.5, 10.4])
def test_all_streams_leave_a_stalled_node_within_3_seconds(start_s: float) -> None:
    nodes = Node("a", outage_s=(start_s, math.inf)), Node("b", outage_s=(0, math.inf)), Node("c")
    first, second, *_ = interruptions_s(*nodes, streams=2)
    assert start_s < first == second < start_s + 3.01


@pytest.mark.parametrize("duration_s", [1, 4, 5.6, 20, math.inf])
def test_streams_stay_during_an_election(duration_s: float) -> None:
    late = Node("a", outage_s=(10, 10.5 + duration_s))
    assert not interruptions_s(late, Node("b", outage_s=(10, 10 + duration_s)))


@pytest.mark.parametrize("round_trip_s", [0.001, 0.8])
def test_streams_stay_behind_a_large_message_on_a_slow_link(round_trip_s: float) -> None:
    assert not interruptions_s(Node("a", round_trip_s, backlog_s=30), Node("b", round_trip_s))


def test_streams_share_a_probe_and_a_single_endpoint_needs_none() -> None:
    used, other, only = Node("a"), Node("b"), Node("c")
    assert not interruptions_s(used, other, streams=100) + interruptions_s(only)
    assert (used.probes, other.probes, only.probes) == (39, 0, 0)

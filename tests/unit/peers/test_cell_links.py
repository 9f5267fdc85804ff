"""Connecting to another cell and waiting for it to accept a tunnel, in simulated time."""

from __future__ import annotations

import asyncio
import time
from types import SimpleNamespace

import pytest

from kvraft.api.errors import RequestError
from kvraft.internal.v1.cell_peer_pb2 import TunnelRequest, TunnelResponse
from kvraft.peers.cell_links import ACCEPT_S, CellLinks
from kvraft.v1.cell_pb2 import ShardMap
from tests.sim.cells.virtual_loop import VirtualLoop


def links_to(cell: dict) -> CellLinks:
    cells = SimpleNamespace(shard_map=lambda: ShardMap(cells=[cell]), state={}, now_s=time.monotonic)
    cells.spawn, cells.has_stopped = asyncio.create_task, False
    links = CellLinks(cells, "test", None, "auto")
    links._probes.close()  # these nodes do not exist
    return links


def accepted(delays_s: list[float]) -> list[bool]:
    """Opens tunnels at once, which the node accepts after these delays."""
    links, delays = links_to({"cell_id": 1, "members": [{"peer_address": "cell1:7002"}]}), iter(delays_s)

    async def connect(_cell_id: int):
        return "cell1:7002", None

    def open_tunnel(*_):
        delay_s = next(delays)
        return SimpleNamespace(read=lambda: asyncio.sleep(delay_s, TunnelResponse()), close=lambda: None)

    async def story() -> list[bool]:
        calls = [links.tunnel(1, TunnelRequest()) for _ in delays_s]
        results = await asyncio.gather(*calls, return_exceptions=True)
        assert all(isinstance(each, RequestError | SimpleNamespace) for each in results), results
        return [not isinstance(each, RequestError) for each in results]

    links.connect, links._tunnels = connect, SimpleNamespace(open=open_tunnel)
    with asyncio.Runner(loop_factory=VirtualLoop) as runner:
        return runner.run(story())


def test_a_tunnel_waits_while_the_node_works_through_a_burst() -> None:
    assert all(accepted([0.7 * ACCEPT_S * number for number in range(1, 6)]))


def test_a_tunnel_fails_when_the_node_accepts_none() -> None:
    assert accepted([0.1, 3 * ACCEPT_S]) == [True, False]


def test_a_restored_cell_without_addresses_names_the_remedy() -> None:
    with pytest.raises(RequestError, match="kvctl cell add"):
        asyncio.run(links_to({"cell_id": 1}).connect(1))


def cell_at(*addresses: str) -> dict:
    return {"cell_id": 1, "members": [{"peer_address": each} for each in addresses]}


def test_failures_at_former_addresses_do_not_count_against_a_cell() -> None:
    links = links_to(cell := cell_at("old:1"))
    links.note_failure(1, "old:1")
    assert links.failing_since_s(1) is not None
    cell.update(cell_at("new:1"))
    assert links.failing_since_s(1) is None
    links.note_failure(1, "old:1")  # a call that was in progress
    assert links.failing_since_s(1) is None


def test_a_call_tries_every_node_although_other_calls_change_the_preferred_one() -> None:
    links = links_to(cell_at("dead:1", "dead:2", "refusing:3"))

    async def callee(address: str) -> None:
        if address.startswith("dead"):
            for each in ("dead:1", "dead:2", "refusing:3"):
                links.note_failure(1, each)
            raise TimeoutError

    links._callee = callee
    assert asyncio.run(links.connect(1))[0] == "refusing:3"

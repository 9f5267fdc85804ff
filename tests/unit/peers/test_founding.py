"""A cluster begins when its initial members have met, and only if there is none."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import grpc
import grpc.aio
import pytest
from structlog.testing import capture_logs

from kvraft.internal.v1 import raft_pb2, raft_pb2_grpc
from kvraft.local.child_nodes import loopback_members
from kvraft.peers import channels, founding
from kvraft.peers.founding import Founder
from kvraft.peers.port import PeerPort
from kvraft.storage.errors import DataDirectoryError
from tests.unit.client.wire.test_connecting import distant


class Living(raft_pb2_grpc.RaftServiceServicer):
    """An initial member that belongs to the cluster."""

    def __init__(self, *, joins: bool = False) -> None:
        self._joins = joins

    async def Meet(self, request: raft_pb2.MeetRequest, context: Any) -> raft_pb2.MeetResponse:  # noqa: N802
        if not self._joins:
            await context.abort(grpc.StatusCode.FAILED_PRECONDITION, "kvctl member reseed 1")
        return raft_pb2.MeetResponse(joins=True, cluster_id=9)


@asynccontextmanager
async def ports(count: int) -> AsyncIterator[tuple[list[PeerPort], dict[int, str]]]:
    addresses = {node_id: each.peer_address for node_id, each in loopback_members(count).items()}
    opened = [PeerPort(address, None) for address in addresses.values()]
    try:
        yield opened, addresses
    finally:
        for port in opened:
            await port.close()


def founder(node_id: int, addresses: dict[int, str], cluster_id: int = 7, name: str = "chat") -> Founder:
    return Founder(
        cluster_id=cluster_id,
        cluster_name=name,
        node_id=node_id,
        peer_addresses=addresses,
        credentials=None,
    )


def test_a_cluster_begins_when_all_its_initial_members_are_up() -> None:
    async def story() -> None:
        async with ports(3) as ((one, two, three), addresses):
            early = [
                asyncio.create_task(founder(n, addresses).meet(port)) for n, port in ((1, one), (2, two))
            ]
            done, _ = await asyncio.wait(early, timeout=0.3)
            assert not done
            late = Living(joins=False)
            late.Meet = founder(3, addresses).Meet  # type: ignore[method-assign]
            await three.serve(late)
            assert await asyncio.gather(*early) == [None, None]

    asyncio.run(story())


def test_two_wiped_members_do_not_bootstrap_beside_the_third() -> None:
    async def story() -> None:
        async with ports(3) as ((one, two, three), addresses):
            await three.serve(Living())
            wiped = [founder(n, addresses).meet(port) for n, port in ((1, one), (2, two))]
            for outcome in await asyncio.gather(*wiped, return_exceptions=True):
                assert isinstance(outcome, DataDirectoryError)
                assert "kvctl member reseed 1" in str(outcome)

    asyncio.run(story())


def test_empty_member_joins_on_one_peers_reply_without_waiting_for_all() -> None:
    async def story() -> None:
        async with ports(3) as ((one, two, _), addresses):
            await two.serve(Living(joins=True))
            assert await founder(1, addresses).meet(one) == 9

    asyncio.run(story())


@pytest.mark.parametrize(
    ("name", "problem"),
    [
        ("chta", "cluster_name is 'chta' on node 2 but 'chat' on node 1"),
        ("chat", "node 2 has the initial members 1, 2, but node 1 lists others"),
    ],
)
def test_a_misconfigured_member_is_reported_and_awaited(
    monkeypatch: pytest.MonkeyPatch, name: str, problem: str
) -> None:
    monkeypatch.setattr(founding, "ANSWER_TIMEOUT_S", 0.2)

    async def story() -> None:
        async with ports(2) as ((one, two), addresses):
            await two.serve(founder(2, addresses, cluster_id=8, name=name))
            with capture_logs() as lines:
                correct = asyncio.create_task(founder(1, addresses).meet(one))
                while not (correct.done() or any(problem in each.get("problem", "") for each in lines)):
                    await asyncio.wait((correct,), timeout=0.01)
            assert not correct.done()
            await two.serve(founder(2, addresses))
            assert await correct is None

    asyncio.run(asyncio.wait_for(story(), 60))


class Foreign(raft_pb2_grpc.RaftServiceServicer):
    """A member of a running cluster with another name."""

    def __init__(self) -> None:
        self.was_asked_again = asyncio.Event()
        self._calls = 0

    async def Meet(self, request: raft_pb2.MeetRequest, context: Any) -> None:  # noqa: N802
        self._calls += 1
        if self._calls > 1:
            self.was_asked_again.set()
        await context.abort(founding.OTHER_CLUSTER, founding.difference(request, 2, "test", 0))


def test_only_a_majority_in_another_cluster_stops_a_new_node(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(founding, "ANSWER_TIMEOUT_S", 0.2)

    async def story() -> None:
        async with ports(3) as ((one, two, three), addresses):
            await two.serve(foreign := Foreign())
            new = asyncio.create_task(founder(1, addresses).meet(one))
            await foreign.was_asked_again.wait()
            assert not new.done()
            await three.serve(Foreign())
            with pytest.raises(DataDirectoryError, match="is 'test' on node 2 but 'chat' on node 1"):
                await new

    asyncio.run(asyncio.wait_for(story(), 60))


def test_a_distant_peer_is_reached_with_grpcio() -> None:
    async def story() -> None:
        async with ports(1) as ((one,), addresses), distant(addresses[1]) as address:
            await one.serve(Living(joins=True))
            async with channels.channel(address, None, "grpcio") as channel:
                stub = raft_pb2_grpc.RaftServiceStub(channel)
                assert (await stub.Meet(raft_pb2.MeetRequest(), wait_for_ready=True, timeout=30)).joins

    asyncio.run(story())


def test_a_node_without_data_tells_a_restored_leader_to_call_again() -> None:
    async def story() -> None:
        async with ports(2) as ((one, _), addresses), grpc.aio.insecure_channel(addresses[1]) as channel:
            await one.serve(founder(1, addresses))
            stub = raft_pb2_grpc.RaftServiceStub(channel)
            calls = [
                stub.RequestVote(raft_pb2.RequestVoteRequest()),
                *(method() for method in (stub.AppendEntries, stub.InstallSnapshot, stub.Forward)),
            ]
            assert {await call.code() for call in calls} == {grpc.StatusCode.UNAVAILABLE}

    asyncio.run(story())

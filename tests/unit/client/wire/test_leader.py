"""How the library finds the node that leads, for what only the leader does."""

from __future__ import annotations

import asyncio

import pytest

from kvraft.api.addresses import MemberAddresses
from kvraft.client import Unauthenticated, Unavailable
from kvraft.client.wire.failover import Failover
from kvraft.client.wire.leader import ELECTION_S, LeaderTracker
from kvraft.v1 import cluster_pb2
from tests.support.fakes.one_node import one_node
from tests.unit.client.secured import enable_auth, user_token
from tests.unit.rpc.fake_node import FakeNode

PATIENCE_S = 10.0


async def found(endpoints: str, token: str | None = None) -> str:
    failover = Failover(endpoints, timeout_s=PATIENCE_S, token=token)
    leader = LeaderTracker(failover)
    try:
        return (await leader.find()).address
    finally:
        await leader.close()
        await failover.close()


def test_leader_discovery_waits_at_the_nodes_during_an_election() -> None:
    """An election is heard of when it is over, not when it is asked about again."""

    async def run() -> None:
        asked, elected = asyncio.Event(), asyncio.Event()

        async def fresh() -> None:
            asked.set()
            await elected.wait()

        async with asyncio.timeout(PATIENCE_S), one_node() as served:
            served.node.leader_id = 0
            served.node.fresh = fresh  # type: ignore[method-assign]
            finding = asyncio.create_task(found(served.endpoints))
            await asked.wait()
            served.node.lead()
            elected.set()
            assert await finding == served.addresses[0]

    asyncio.run(run())


def test_unresponsive_endpoint_does_not_delay_leader_discovery() -> None:
    async def run() -> None:
        never = asyncio.Event()

        async def fresh() -> None:
            await never.wait()

        async with one_node() as hanging, one_node() as served:
            hanging.node.fresh = fresh  # type: ignore[method-assign]
            served.node.lead()
            async with asyncio.timeout(ELECTION_S):  # the hanging one is given up after that
                assert await found(f"{hanging.endpoints},{served.endpoints}") == served.addresses[0]

    asyncio.run(run())


def test_a_follower_relays_until_the_leader_responds(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("kvraft.client.wire.leader.RECHECK_S", 0)

    async def run() -> None:
        async with asyncio.timeout(6 * PATIENCE_S), one_node() as leading:
            leading.node.lead()
            await leading.servers[0].stop(None)
            async with one_node(members={3: MemberAddresses(leading.endpoints, "")}) as follower:
                failover = Failover(f"{leading.endpoints},{follower.endpoints}", timeout_s=PATIENCE_S)
                leader = LeaderTracker(failover)
                relay = await leader.find()
                assert (relay.address, relay.is_relay) == (follower.endpoints, True)
                assert not leader.move(), "a pipeline stays where it is"
                await leading.serve(leading.endpoints)
                while not leader.is_direct():  # noqa: ASYNC110 - asking starts the search
                    await asyncio.sleep(0.05)
                assert await leader.find() is failover.endpoints[0]
                await leader.close()
                await failover.close()

    asyncio.run(run())


def test_discovery_picks_the_leader_of_the_latest_term() -> None:
    """Whoever answers first: a node may not have heard of the election yet."""

    async def run() -> None:
        old = {3: MemberAddresses("192.0.2.3:1", "192.0.2.3:2")}
        new = {2: MemberAddresses("192.0.2.2:1", "192.0.2.2:2")}
        async with asyncio.timeout(PATIENCE_S), one_node(members=old) as late, one_node(members=new) as early:
            late.node.leader_id, early.node.leader_id = 3, 2
            early.node.term += 1
            for endpoints in (f"{late.endpoints},{early.endpoints}", f"{early.endpoints},{late.endpoints}"):
                assert await found(endpoints) == "192.0.2.2:1"

    asyncio.run(run())


def test_discovery_prefers_a_leading_endpoint_to_an_advertised_address() -> None:
    """Which clients may be unable to reach: the nodes may be given to them under other names."""

    async def run() -> None:
        told = asyncio.Event()

        async def fresh() -> None:
            await told.wait()

        def status() -> cluster_pb2.StatusResponse:
            told.set()
            return FakeNode.status(follower.node)

        members = {3: MemberAddresses("192.0.2.1:1", "192.0.2.1:2")}
        async with (
            asyncio.timeout(PATIENCE_S),
            one_node(members=members) as follower,
            one_node() as leader,
        ):
            leader.node.fresh = fresh  # type: ignore[method-assign]
            follower.node.status = status  # type: ignore[method-assign]
            leader.node.lead()
            assert await found(f"{follower.endpoints},{leader.endpoints}") == leader.addresses[0]
            assert await found(follower.endpoints) == "192.0.2.1:1"

    asyncio.run(run())


def test_discovery_needs_authentication_but_no_permission() -> None:
    async def run() -> None:
        async with one_node() as served:
            served.node.lead()
            for token in (await enable_auth(served), user_token("ann")):
                served.node.waits.clear()
                assert await found(served.endpoints, token) == served.addresses[0]
                assert "fresh" in served.node.waits, "it would have waited for an election"
            for bad in (None, "kvr1_unknown", user_token("ann", lifetime_s=-3_600)):
                with pytest.raises(Unauthenticated):
                    await found(served.endpoints, bad)

    asyncio.run(run())


def test_a_node_that_does_not_know_the_token_yet_does_not_fail_discovery() -> None:
    async def run() -> None:
        async with one_node() as lagging, one_node() as leader:
            leader.node.lead()
            await enable_auth(lagging)
            token = await enable_auth(leader)
            assert await found(f"{lagging.endpoints},{leader.endpoints}", token) == leader.addresses[0]

    asyncio.run(run())


def test_without_member_addresses_the_leader_must_be_an_endpoint() -> None:
    async def run() -> None:
        async with one_node() as follower, one_node() as leader:
            leader.node.lead()
            assert await found(f"{follower.endpoints},{leader.endpoints}") == leader.addresses[0]
            with pytest.raises(Unavailable, match="List every node"):
                await found(follower.endpoints)

    asyncio.run(run())

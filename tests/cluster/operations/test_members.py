"""Nodes join, lead and leave while clients write; nothing that was acknowledged is lost."""

from __future__ import annotations

import asyncio
import signal
from pathlib import Path

import pytest

from kvraft.api.addresses import MemberAddresses
from kvraft.client import STALE, AtLeast, Client, NotFound, RefusedError
from kvraft.local.child_nodes import loopback_members
from kvraft.process import exit_codes
from kvraft.version import __version__
from tests.cluster.support.harness import Cluster, Load, eventually, run


async def _join(cluster: Cluster, client: Client, *, standby: bool = False) -> int:
    """Adds a node and starts it with what that answers; its id."""
    (addresses,) = loopback_members(1).values()
    added = await client.cluster.add_member(
        addresses.client_address, addresses.peer_address, labels={"zone": "b"}, standby=standby
    )
    node_id = added.member.id
    cluster.join(node_id, added.invitation)
    cluster.members[node_id] = MemberAddresses(addresses.client_address, addresses.peer_address)
    return node_id


async def _voters(client: Client) -> set[int]:
    return {member.id for member in (await client.cluster.status()).members if not member.learner}


async def _leave(cluster: Cluster, client: Client, node_id: int) -> None:
    """Removes a node, which then ends by itself, and whenever it is started again."""
    await client.cluster.remove_member(node_id)
    assert await cluster.ended(node_id) == exit_codes.REMOVED
    cluster.start(node_id)
    assert await cluster.ended(node_id) == exit_codes.REMOVED
    del cluster.members[node_id]


async def _replace(cluster: Cluster, old: int) -> None:
    async with cluster.client() as client:
        new = await _join(cluster, client)

        async def votes() -> bool:
            return new in await _voters(client)

        await eventually(votes, f"node {new} keeps up and votes")
    async with cluster.client(*(each for each in cluster.node_ids if each != old)) as rest:
        await _leave(cluster, rest, old)
        assert old not in await _voters(rest)


@pytest.mark.release(covered_by="test_a_standby_votes_only_when_it_is_promoted")
def test_every_node_is_replaced_while_clients_write(tmp_path: Path) -> None:
    async def story() -> None:
        async with Cluster(tmp_path) as cluster:
            follower, last = await cluster.followers()
            leader = await cluster.leader()
            async with Load(cluster, writers=8) as load:
                await load.more(50)
                await _replace(cluster, follower)
                await _replace(cluster, leader)
                await load.more(50)
            await _replace(cluster, last)  # the only one that the load's clients were told of
            assert cluster.node_ids == [4, 5, 6]
            await load.assert_nothing_lost()

    asyncio.run(story())


def test_leadership_is_handed_to_the_named_node(tmp_path: Path) -> None:
    async def story() -> None:
        async with Cluster(tmp_path) as cluster, cluster.client() as client:
            for node_id in await cluster.followers():
                assert (await client.cluster.transfer_leadership(node_id)).leader_id == node_id
                assert await cluster.leader() == node_id
            assert (await client.cluster.transfer_leadership()).leader_id != node_id

    asyncio.run(story())


def test_rolling_restart_covers_all_nodes_and_aborts_on_an_unhealthy_one(tmp_path: Path) -> None:
    async def story() -> None:
        async with Cluster(tmp_path) as cluster:
            (tmp_path / "asked").mkdir()
            rolling = ("--endpoints", cluster.endpoints, "rolling-restart", "--pause", "1")
            ask = ("--", "sh", "-c", f"touch {tmp_path}/asked/$KVRAFT_MEMBER_ID")
            leader = await cluster.leader()

            async def operate() -> list[int]:
                restarted: list[int] = []
                while len(restarted) < len(cluster.members):
                    for file in (tmp_path / "asked").iterdir():
                        node_id = int(file.name)
                        file.unlink()
                        cluster.signal(node_id, signal.SIGTERM)
                        assert await cluster.ended(node_id) == exit_codes.OK
                        cluster.start(node_id)
                        restarted.append(node_id)
                    await asyncio.sleep(0.05)
                return restarted

            async with Load(cluster, writers=8) as load:
                operating = asyncio.create_task(operate())
                text = await run("kvctl", *rolling, *ask)
                assert sorted(await operating) == [1, 2, 3]
                assert (await operating)[-1] == leader
                assert text.count(f"runs {__version__}, and was up after") == 3
                await load.more(20)
            await load.assert_nothing_lost()

            with pytest.raises(
                AssertionError, match=r"exited with code 1 for node \d; rolling restart aborted"
            ):
                await run("kvctl", *rolling, "--", "false")
            sick, _ = await cluster.followers()
            await cluster.kill(sick)
            with pytest.raises(AssertionError, match="is unreachable"):
                await run("kvctl", *rolling, *ask)
            assert list((tmp_path / "asked").iterdir()) == []

    asyncio.run(story())


def test_reads_that_need_no_leader_stay_in_their_zone(tmp_path: Path) -> None:
    async def story() -> None:
        async with Cluster(tmp_path) as cluster, cluster.client() as client:
            near, _ = await cluster.followers()
            await client.cluster.update_member(near, labels={"zone": "b"})
            revision = (await client.kv.put(b"key", b"value")).header.revision
            async with Client(cluster.endpoints, zone="b", timeout_s=20) as reader:
                for consistency in (STALE, AtLeast(revision)) * 5:
                    assert (await reader.kv.get(b"key", consistency=consistency)).header.member_id == near
                assert (await reader.kv.range(consistency=STALE)).header.member_id == near
                await cluster.kill(near)
                got = await reader.kv.get(b"key", consistency=AtLeast(revision))
                assert got.kv is not None
                assert got.header.member_id != near

    asyncio.run(story())


def test_a_standby_votes_only_when_it_is_promoted(tmp_path: Path) -> None:
    async def story() -> None:
        async with Cluster(tmp_path) as cluster, cluster.client() as client:
            await client.kv.put(b"key", b"value")
            node_id = await _join(cluster, client, standby=True)
            await cluster.assert_equal_states()
            (member,) = [each for each in (await client.cluster.status()).members if each.id == node_id]
            assert (member.learner, member.standby, member.labels) == (True, True, {"zone": "b"})

            async def is_promoted() -> bool:
                try:
                    await client.cluster.promote_member(node_id)
                except RefusedError:
                    return False
                return True

            await eventually(is_promoted, "it keeps up and is promoted")
            assert node_id in await _voters(client)

    asyncio.run(story())


def test_a_change_that_would_stop_the_cluster_is_refused(tmp_path: Path) -> None:
    async def story() -> None:
        async with Cluster(tmp_path) as cluster, cluster.client() as client:
            down, up = await cluster.followers()
            await cluster.kill(down)  # which nobody has missed yet
            with pytest.raises(RefusedError) as refused:
                await client.cluster.remove_member(up)
            assert refused.value.reason == "MAJORITY_AT_RISK"
            with pytest.raises(NotFound):
                await client.cluster.promote_member(99)
            await client.cluster.remove_member(down)
            assert await _voters(client) == {up, await cluster.leader(among=[up, *{1, 2, 3} - {up, down}])}

    asyncio.run(story())

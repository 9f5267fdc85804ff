"""Fencing does not stop a cell in which a majority of the logs survives."""

from __future__ import annotations

import asyncio
import contextlib
import shutil
import signal
from pathlib import Path

import lmdb
import pytest

from kvraft.client import STALE, AlarmKind, Unavailable
from kvraft.restore.terminal import WORDS
from tests.cluster.backups.test_disaster_recovery import run
from tests.cluster.faults.test_damage import FLAGS, KEYS, SMALL_LOG, alarm_of, data_file, fill, kvctl, reseed
from tests.cluster.support.harness import Cluster, eventually
from tests.unit.storage.damage import hide_last_row


async def lose_a_row(cluster: Cluster, *node_ids: int) -> None:
    """Deletes it in LMDB, so that only the digest shows the loss."""
    for node_id in node_ids:
        cluster.signal(node_id, signal.SIGTERM)
        await cluster.ended(node_id)
        with contextlib.closing(lmdb.open(str(data_file(cluster, node_id).parent), max_dbs=8)) as environment:
            rows = environment.open_db(b"rows")
            with environment.begin(rows, write=True) as transaction:
                (key,) = (key for key, _ in transaction.cursor() if key.endswith(KEYS[300]))
                transaction.delete(key)
        cluster.start(node_id)
        await kvctl(cluster, "health", "--wait", "--timeout=60")


async def alarm_says(cluster: Cluster, node_id: int, words: str) -> None:
    async def says() -> bool:
        return words in await alarm_of(cluster, node_id)

    await eventually(says, f"the alarm of node {node_id} says {words!r}")


def test_a_fenced_voter_passes_on_the_last_write_and_the_cell_is_repaired(tmp_path: Path) -> None:
    async def story() -> None:
        async with Cluster(tmp_path, flags=FLAGS) as cluster, cluster.client() as client:
            await fill(cluster)
            leader, (fenced, sound) = await cluster.leader(), await cluster.followers()
            hide_last_row(data_file(cluster, fenced), KEYS[300])
            await kvctl(cluster, "scrub", str(fenced), exit_code=1)
            await cluster.kill(sound)
            await client.kv.put(b"last", b"acknowledged")
            await cluster.kill(leader)
            shutil.rmtree(cluster.data_directory(leader))
            cluster.start(sound)
            assert await cluster.leader(among={sound}) == sound
            assert (await client.kv.get(b"last")).kv.value == b"acknowledged"
            assert "sending snapshot" not in cluster.log(fenced)

            await client.cluster.reseed_member(leader)
            cluster.start(leader)

            async def all_vote() -> bool:
                return not any(each.learner for each in (await cluster.status(sound)).members)

            await eventually(all_vote, "the new node is promoted")
            await reseed(cluster, client, fenced)
            await cluster.assert_equal_states()

    asyncio.run(story())


def test_voters_with_the_same_mismatch_keep_serving_and_can_replace_a_member(tmp_path: Path) -> None:
    async def story() -> None:
        async with Cluster(tmp_path, flags=[*FLAGS, *SMALL_LOG]) as cluster, cluster.client() as client:
            await fill(cluster)
            await lose_a_row(cluster, 1, 2, 3)
            await kvctl(cluster, "scrub", str(await cluster.leader()), exit_code=1)
            for node_id in cluster.node_ids:
                await alarm_says(cluster, node_id, "it keeps serving")
                async with cluster.client(node_id) as direct:
                    await direct.kv.put(b"served by %d" % node_id, b"")
            with pytest.raises(Unavailable, match="do not match their digest"):
                await anext(aiter(client.with_timeout(0.5).cluster.backup()))

            replaced = (await cluster.followers())[0]
            await reseed(cluster, client, replaced)
            await cluster.said(replaced, "snapshot received")
            await alarm_says(cluster, replaced, "it keeps serving")
            await cluster.kill(1, 2, 3)
            for node_id in cluster.node_ids:
                cluster.start(node_id)
            await alarm_says(cluster, await cluster.leader(), "it keeps serving")
            await client.kv.put(b"after", b"a restart of all")

            survivor = await cluster.leader()
            await cluster.kill(1, 2, 3)
            words = ("--unsafe-new-cluster", f"--yes={WORDS}")
            assert "do not match" in await run("kvraft", "recover", cluster.data_directory(survivor), *words)
            cluster.start(survivor)
            async with cluster.client(survivor) as recovered:
                assert (await recovered.kv.get(b"after")).kv is not None
                assert await recovered.cluster.scan_state() > len(KEYS)

    asyncio.run(story())


def test_a_mismatch_that_the_other_voters_lack_is_damage(tmp_path: Path) -> None:
    async def story() -> None:
        async with Cluster(tmp_path, flags=FLAGS) as cluster, cluster.client() as client:
            await fill(cluster)
            await lose_a_row(cluster, 3)
            await kvctl(cluster, "scrub", "3", exit_code=1)
            await alarm_says(cluster, 3, "kvctl member reseed 3")
            await cluster.kill(3)
            cluster.start(3)
            await alarm_says(cluster, 3, "is damaged")
            async with cluster.client(3, timeout_s=0.5) as fenced:
                with pytest.raises(Unavailable):
                    await fenced.kv.get(KEYS[0], consistency=STALE)
            await reseed(cluster, client, 3)
            await cluster.assert_equal_states()

            async def is_cleared() -> bool:
                kinds = {alarm.kind for each in await cluster.statuses() for alarm in each.alarms}
                return AlarmKind.DIVERGED not in kinds

            await eventually(is_cleared, "no node has the alarm")

    asyncio.run(story())

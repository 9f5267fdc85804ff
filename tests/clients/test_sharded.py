"""The Go, Java and TypeScript libraries, which know nothing of shards, against a cluster of two cells."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator

import pytest

from kvraft.api.shards import shard_of
from kvraft.client import Client
from kvraft.testing import LocalCluster
from tests.clients import conversation, counters, scripts
from tests.clients.driver import Driver
from tests.clients.languages import LANGUAGES, Language
from tests.clients.secured import PATIENCE_S, admin, connect, secured_cluster
from tests.clients.test_clients import play

PARTS = (scripts.messages, scripts.counter, scripts.watched, scripts.lease, scripts.lock)
COUNTED = ("messages", "counter", "watched")


@pytest.fixture(scope="module", params=[each.parameter for each in LANGUAGES.values() if each.build])
def language(request: pytest.FixtureRequest) -> Language:
    language: Language = request.param
    language.make()
    return language


@pytest.fixture(scope="module")
def cluster(language: Language) -> Iterator[LocalCluster]:
    """One for each language, because the scripts reuse their message IDs. The libraries connect to cell 0."""
    with secured_cluster(cells=2) as cluster:
        yield cluster


async def begin_move(operator: Client, user_id: str, cell_id: int) -> None:
    if (await operator.cells.shard_map()).owners[shard_of(user_id)] != cell_id:
        await operator.cells.move(shard_of(user_id), cell_id)


async def await_move(operator: Client, user_id: str, cell_id: int) -> None:
    assert (await operator.cells.wait_for_moves(PATIENCE_S)).owners[shard_of(user_id)] == cell_id


async def place(cluster: LocalCluster, **cell_ids: int) -> None:
    async with admin(cluster) as operator:
        for user_id, cell_id in cell_ids.items():
            await begin_move(operator, user_id, cell_id)
            await await_move(operator, user_id, cell_id)


async def outlives_moves(driver: Driver, cluster: LocalCluster) -> None:
    """The recipient moves back and forth: undisturbed, then while the leader of each cell is killed, as the
    source and as the destination. Each part checks its own guarantees."""
    await place(cluster, bob=0)
    await connect(driver, cluster, timeout_s=PATIENCE_S)
    done, over = scripts.Progress(), asyncio.Event()
    async with admin(cluster) as operator, asyncio.TaskGroup() as parts:
        for part in PARTS:
            parts.create_task(part(driver, done, over))
        for victim in (None, 1, 0):
            for destination in (1, 0):
                await scripts.goes_on(done, *COUNTED)
                leader = None if victim is None else await asyncio.to_thread(cluster.leader, victim)
                await begin_move(operator, "bob", destination)
                if leader is not None:
                    await asyncio.to_thread(cluster.kill, leader)
                await await_move(operator, "bob", destination)
                await scripts.goes_on(done, *COUNTED)
                if leader is not None:
                    await asyncio.to_thread(cluster.start, leader)
                    await scripts.serves(cluster, cluster.endpoint(leader))
        over.set()


@pytest.mark.sampled
def test_library_survives_shard_moves_and_leader_failures(language: Language, cluster: LocalCluster) -> None:
    play(language, outlives_moves, cluster)


@pytest.mark.sampled
def test_a_device_in_another_cell_is_taken_over(language: Language, cluster: LocalCluster) -> None:
    asyncio.run(place(cluster, ann=0, eve=1))
    play(language, scripts.is_taken_over, cluster)


@pytest.mark.sampled
def test_the_messenger_features_work_across_cells(language: Language, cluster: LocalCluster) -> None:
    asyncio.run(place(cluster, speaker=0, listener=1))
    play(language, conversation.converses, cluster)


@pytest.mark.sampled
def test_owned_counters_are_exact_in_two_cells(language: Language, cluster: LocalCluster) -> None:
    asyncio.run(place(cluster, near=0, far=1))
    play(language, counters.counts_over_a_lossy_link, cluster, ("near", "far"))
    play(language, counters.touches, cluster, "far")


@pytest.mark.sampled
def test_an_owned_counter_is_exact_while_cell_0_is_down(language: Language, cluster: LocalCluster) -> None:
    """One client lives through the start of the outage, and the next one starts during it."""
    asyncio.run(place(cluster, survivor=1))
    try:
        play(language, counters.counts_while_cell_0_dies, cluster, "survivor")
        play(language, counters.counts_over_a_lossy_link, cluster, ("survivor",), 1)
    finally:
        for node_id in cluster.nodes_of(0):
            cluster.kill(node_id)
            cluster.start(node_id)

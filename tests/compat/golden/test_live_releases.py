"""Data directories pass between this version and the real releases, which are taken from git."""

from __future__ import annotations

import asyncio
import contextlib
import os
import shutil
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from tests.cluster.support.harness import Cluster, Load
from tests.compat.golden.recorded import Recorded
from tests.compat.releases import CURRENT, LAST, Tree, extract
from tests.compat.upgrading import finalize

pytestmark = pytest.mark.needs("releases")


def start(cluster: Cluster, tree: Tree, *node_ids: int) -> None:
    """Starts nodes of any version, even 0.1.0."""
    member = "--member" if tree.version == "0.1.0" else "--initial-member"
    for node_id in node_ids:
        script, *arguments = cluster.programs.get(node_id, ["wrong_clock.py", "0"])
        command = [
            sys.executable,
            Path(__file__).parents[2] / "cluster" / "programs" / script,
            *arguments,
            "serve",
        ]
        command += [
            f"--node-id={node_id}",
            "--cluster-name=test",
            f"--data-dir={cluster.data_directory(node_id)}",
        ]
        command += [f"{member}={n}={m.client_address},{m.peer_address}" for n, m in cluster.members.items()]
        with (cluster.directory / f"node{node_id}.log").open("ab") as log:
            cluster.processes[node_id] = subprocess.Popen(
                [*command, *cluster.flags], env=os.environ | tree.environment, stdout=log, stderr=log
            )


@pytest.mark.sampled
@pytest.mark.parametrize("how", ["killed at once", "one disk lost"])
@pytest.mark.release(
    covered_by="compat/golden/test_releases.py::test_a_majority_serves_everything_and_a_late_node_drops_its_tail"
)
def test_no_acknowledged_write_is_lost_under_load(how: str, tmp_path: Path) -> None:
    async def scenario() -> None:
        old = extract("0.1.0")
        cluster = Cluster(tmp_path / "nodes", flags=["--segment-bytes=65536", "--log-retained-bytes=65536"])
        async with contextlib.AsyncExitStack() as stack:
            stack.push_async_exit(cluster)
            start(cluster, old, 1, 2, 3)
            async with Load(cluster, writers=12) as load:
                await load.more(1_500)
                await cluster.kill(1, 2, 3)
                if how == "one disk lost":
                    shutil.rmtree(cluster.data_directory(3))
                start(cluster, CURRENT, 1, 2, 3)
                await finalize(cluster)
                await load.more(200)
            await load.assert_nothing_lost()

    asyncio.run(scenario())


def test_the_last_release_opens_what_this_version_wrote_before_finalization(tmp_path: Path) -> None:
    async def scenario() -> None:
        old, golden = extract(LAST), Recorded(LAST)
        golden.unpack(tmp_path)
        majority = golden.current, golden.behind
        async with golden.cluster(tmp_path) as cluster:
            start(cluster, CURRENT, *majority)
            async with cluster.client() as client:
                await client.sessions.register_device("new", "phone")
                await client.messages.send("ann-a", to="new", text="written by the new version")
            cluster.signal(golden.current, signal.SIGTERM)
            await cluster.ended(golden.current)
            await cluster.kill(golden.behind)
            start(cluster, old, 1, 2, 3)
            await golden.assert_responses(cluster, golden.current, ignored={"header", "sync_revision"})
            async with cluster.client() as client:
                assert (await client.messages.queue("new", "phone")).queue.live == 1
            await cluster.assert_equal_states()

    asyncio.run(scenario())

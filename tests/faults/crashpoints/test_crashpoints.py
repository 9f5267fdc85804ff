"""A subset of `make crashpoints`: every fault in a commit, and a sample for the other operations."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from tests.cluster.support.harness import Cluster, eventually
from tests.faults.crashpoints.operations import OPERATIONS, Commit, LongRead, Operation, Scene
from tests.faults.crashpoints.strace import Fault, Strace
from tests.faults.crashpoints.sweep import Sweep, sample, sweep

pytestmark = pytest.mark.needs("strace")

SAMPLE = 3


def test_commit_survives_a_fault_at_every_disk_call() -> None:
    findings = asyncio.run(sweep(Commit()))
    assert findings.failures + findings.missed == []


def test_backup_and_node_survive_enospc_at_every_page_write_of_the_undo_file() -> None:
    async def run():
        async with Sweep.opened(LongRead()) as opened:
            for point in opened.findings.points:
                if point.call == "pwrite64":  # these include the meta page
                    await opened.inject(point, Fault.ENOSPC)
        return opened.findings

    findings = asyncio.run(run())
    assert findings.failures == []
    assert len(findings.outcomes) > 1, "only the creation of the file has failed"


@pytest.mark.sampled
@pytest.mark.parametrize("operation", OPERATIONS[1:], ids=lambda operation: operation.name)
def test_operations_survive_faults_at_sampled_disk_calls(operation: Operation) -> None:
    findings = asyncio.run(sample(operation, SAMPLE))
    assert findings.failures == []
    assert {fault for _, fault in findings.outcomes} == set(Fault), "not every fault was injected"


def test_a_stalled_log_write_does_not_block_the_event_loop(tmp_path: Path) -> None:
    async def run():
        async with Cluster(tmp_path, nodes=1) as cluster, cluster.client() as client:
            scene = Scene(cluster, cluster.node_ids[0])
            await scene.fill(100)

            async def is_appended() -> bool:
                return (await cluster.status(scene.victim)).last_log_index > before

            async with Strace(scene.process_id, scene.segments(), tmp_path / "trace", stalls="pwrite64"):
                # Until the tracer is attached, the node may commit entries of its own.
                before = (await cluster.status(scene.victim)).last_log_index
                put = asyncio.create_task(client.kv.put(b"key", b"value"))
                await eventually(is_appended, "the node responds during the write")
                assert (await cluster.status(scene.victim)).commit_index <= before
                assert not put.done()
            await put

    asyncio.run(run())

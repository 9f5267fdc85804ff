"""A subset of `make crashpoints`: every fault in a commit, and a sample for the other operations."""

from __future__ import annotations

import asyncio

import pytest

from tests.crashpoints.operations import OPERATIONS, Commit, LongRead, Operation
from tests.crashpoints.strace import Fault
from tests.crashpoints.sweep import Sweep, sample, sweep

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

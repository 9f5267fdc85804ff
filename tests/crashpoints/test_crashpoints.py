"""A part of `make crashpoints`: every fault at the commit, and a sample of the rest."""

from __future__ import annotations

import asyncio

import pytest

from tests.crashpoints.operations import OPERATIONS, Commit, Operation
from tests.crashpoints.strace import Fault
from tests.crashpoints.sweep import sample, sweep

pytestmark = pytest.mark.needs("strace")

SAMPLE = 3


def test_commit_survives_a_fault_at_every_disk_call() -> None:
    findings = asyncio.run(sweep(Commit()))
    assert findings.failures + findings.missed == []


@pytest.mark.sampled
@pytest.mark.parametrize("operation", OPERATIONS[1:], ids=lambda operation: operation.name)
def test_operations_survive_faults_at_sampled_disk_calls(operation: Operation) -> None:
    findings = asyncio.run(sample(operation, SAMPLE))
    assert findings.failures == []
    assert {fault for _, fault in findings.outcomes} == set(Fault), "not every fault was met"

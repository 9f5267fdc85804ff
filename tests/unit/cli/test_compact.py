"""`kvctl compact` on a node with a digest mismatch."""

from __future__ import annotations

import pytest

from kvraft.v1 import cluster_pb2
from tests.support.fakes.kv_server import FakeNode
from tests.unit.cli.conftest import Run

MISMATCH = cluster_pb2.Alarm(kind="ALARM_KIND_DIVERGED", member_id=1, message="it has a mismatch")


def test_it_does_not_wait_for_the_verdict_on_a_mismatch(run: Run, node: FakeNode) -> None:
    node.alarms.append(MISMATCH)
    result = run("compact", "1")
    assert (result.exit_code != 0, result.stdout, node.compacted_bytes) == (True, "", 0)
    assert "it has a mismatch" in result.stderr
    assert "will still compact" in result.stderr


@pytest.mark.parametrize(("file_bytes", "has_shrunk"), [(3_000_000, True), (4_990_000, False)])
def test_it_reports_the_alarm_and_whether_the_file_has_shrunk(
    run: Run, node: FakeNode, file_bytes: int, has_shrunk: bool
) -> None:
    node.alarms.append(MISMATCH)
    node.state_file_bytes, node.compacted_file_bytes = 5_000_000, file_bytes
    result = run("compact", "1")
    assert result.exit_code == 1
    assert "it has a mismatch" in result.stderr
    assert ("shrunk from 5.0 MB to" in result.stderr) == has_shrunk
    assert "will still compact" not in result.stderr

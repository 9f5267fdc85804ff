"""`kvctl compact` on a node that cannot copy its state."""

from __future__ import annotations

from kvraft.v1 import cluster_pb2
from tests.support.fakes.kv_server import FakeNode
from tests.unit.cli.conftest import Run


def test_it_does_not_wait_for_the_verdict_on_a_mismatch(run: Run, node: FakeNode) -> None:
    node.alarms.append(
        cluster_pb2.Alarm(kind="ALARM_KIND_DIVERGED", member_id=1, message="it has a mismatch")
    )
    result = run("compact", "1")
    assert (result.exit_code != 0, result.stdout, node.compacted_bytes) == (True, "", 0)
    assert "it has a mismatch" in result.stderr
    assert "will still compact" in result.stderr

from __future__ import annotations

import json

from google.protobuf.timestamp_pb2 import Timestamp

from kvraft.v1 import cluster_pb2
from tests.support.fakes.kv_server import FakeNode, dead_endpoint
from tests.unit.cli.conftest import Run


def test_alarms_are_listed_with_their_time_and_remedy(run: Run, node: FakeNode) -> None:
    node.alarms.append(
        cluster_pb2.Alarm(
            kind=cluster_pb2.ALARM_KIND_DIVERGED,
            member_id=3,
            message="reseed node 3",
            since=Timestamp(seconds=1_700_000_000),
        )
    )
    result = run("alarm", "list")
    assert (result.exit_code, result.stdout) == (0, "2023-11-14T22:13:20+00:00  diverged  reseed node 3\n")
    assert json.loads(run("alarm", "list", "-o", "json").stdout) == {
        "kind": "diverged",
        "member_id": 3,
        "message": "reseed node 3",
        "since": "2023-11-14T22:13:20+00:00",
        "advisory": False,
    }


def test_empty_alarm_list_prints_a_note_only_on_stderr(run: Run) -> None:
    result = run("alarm", "list")
    assert (result.exit_code, result.stdout, result.stderr) == (0, "", "no active alarms\n")
    assert run("alarm", "list", "-o", "json").stdout == ""


def test_alarm_list_fails_if_no_node_responds(run: Run) -> None:
    result = run("--endpoints", dead_endpoint(), "alarm", "list")
    assert (result.exit_code, result.stdout) == (3, "")

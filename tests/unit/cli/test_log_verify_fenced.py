"""`kvctl log verify` beside a fenced member, whose recorded digest may well equal the others'."""

from __future__ import annotations

import json

import pytest

from kvraft.v1 import cluster_pb2
from tests.support.fakes.kv_server import FakeServer
from tests.unit.cli.served import run_at
from tests.unit.cli.test_single_endpoint import servers  # noqa: F401 - a fixture

ALARM = cluster_pb2.Alarm(kind=cluster_pb2.ALARM_KIND_DIVERGED, member_id=3, message="it is damaged")


@pytest.fixture
def cell(servers: list[FakeServer]) -> list[FakeServer]:  # noqa: F811
    """Member 3 is fenced, and the leader knows it."""
    for server in (servers[0], servers[2]):
        server.node.alarms.append(ALARM)
    return servers


@pytest.mark.parametrize(
    ("applied_index", "first_index"), [(40, 1), (10, 1), (10, 20)], ids=["idle", "behind", "compacted"]
)
def test_a_fenced_member_fails_the_verification(cell, applied_index: int, first_index: int) -> None:
    cell[2].node.applied_index, cell[0].node.first_log_index = applied_index, first_index
    result = run_at(cell[1].endpoint, "log", "verify")
    assert (result.exit_code, result.stdout) == (1, "")
    assert "member 3: it is damaged" in result.stderr
    error = json.loads(run_at(cell[1].endpoint, "log", "verify", "-o", "json").stderr)["error"]
    assert (error["reason"], error["members"]) == ("DIVERGED", [3])


@pytest.mark.parametrize(("member", "index"), [(3, 5), (2, 30)])
def test_a_fenced_member_hides_no_difference_of_the_logs(cell, member: int, index: int) -> None:
    cell[2].node.applied_index, cell[member - 1].node.differs_from = 10, index
    result = run_at(cell[1].endpoint, "log", "verify")
    assert (result.exit_code, f"entry {index} differs" in result.stderr) == (1, True)


def test_a_fenced_member_that_is_not_listed_fails_the_verification(cell) -> None:
    result = run_at(f"{cell[0].endpoint},{cell[1].endpoint}", "log", "verify")
    assert (result.exit_code, result.stdout) == (1, "")
    assert "member 3: it is damaged" in result.stderr


def test_a_fenced_member_that_is_stopped_counts_as_unreachable(cell) -> None:
    cell[2].stop()
    result = run_at(cell[1].endpoint, "log", "verify")
    assert (result.exit_code, result.stdout.startswith("members 1, 2:")) == (3, True)
    assert "member 3 was not compared: it is damaged" in result.stderr


def test_the_leaders_outdated_alarm_does_not_fail_a_reseeded_member(cell) -> None:
    cell[2].node.alarms.clear()
    result = run_at(cell[1].endpoint, "log", "verify")
    assert (result.exit_code, result.stderr) == (0, "")

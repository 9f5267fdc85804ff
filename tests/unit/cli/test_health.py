"""kvctl health and status --check."""

from __future__ import annotations

import json
import time
from collections.abc import Iterator
from types import SimpleNamespace

import grpc
import pytest

from kvraft.v1 import cluster_pb2
from tests.support.fakes.cell_service import FakeCells, fake_cells
from tests.support.fakes.kv_server import Failure, FakeNode, FakeServer, dead_endpoint
from tests.unit.cli.conftest import Run
from tests.unit.cli.served import run_at


def test_a_cluster_that_serves_is_healthy(run: Run) -> None:
    result = run("health")
    assert result.exit_code == 0
    assert result.stdout.endswith("the cluster is available\n")
    assert run("status", "--check").exit_code == 0


def test_quorum_loss_exits_3_and_reports_each_endpoint(run: Run, server: FakeServer, node: FakeNode) -> None:
    no_leader = Failure(code=grpc.StatusCode.UNAVAILABLE, reason="NO_LEADER")
    for method in ("Get", "Put"):
        node.fail(method, no_leader, times=1000)
    node.leader_id = 0
    dead = dead_endpoint()
    flags = ["--endpoints", f"{server.endpoint},{dead}", "--timeout", "0.5"]
    result = run(*flags, "health")
    assert result.exit_code == 3
    assert f"{dead}  unreachable (CONNECT_FAILED)" in result.stdout
    assert "no leader" in result.stdout
    answer = json.loads(run(*flags, "health", "-o", "json").stdout)
    assert (answer["serves"], answer["healthy"]) == (False, False)
    assert run(*flags, "status").exit_code == 0
    assert run(*flags, "status", "--check").exit_code == 3
    # A read: of a write that is under way at its deadline nobody knows whether it was applied.
    get = run(*flags, "get", "k")
    assert get.exit_code == 3
    lines = get.stderr.splitlines()
    assert "no leader" in lines[-2]
    assert lines[-1] == f"  {dead}: unreachable (CONNECT_FAILED)"


def test_one_down_node_passes_health_but_fails_status_check(run: Run, server: FakeServer) -> None:
    flags = ["--endpoints", f"{server.endpoint},{dead_endpoint()}"]
    result = run(*flags, "health")
    assert result.exit_code == 0
    assert result.stdout.endswith("the cluster is available\n1 of 2 endpoints is not healthy\n")
    assert run(*flags, "status", "--check").exit_code == 3


def test_wait_outlasts_the_start_of_a_node_and_fails_without_one(
    run: Run, server: FakeServer, node: FakeNode
) -> None:
    node.fail("Status", Failure(code=grpc.StatusCode.UNAVAILABLE, reason="NO_LEADER"), times=2)
    result = run("health", "--wait", "--timeout", "60")
    assert result.exit_code == 0
    assert "unreachable" not in result.stdout
    dead = dead_endpoint()
    result = run("--endpoints", f"{server.endpoint},{dead}", "--timeout", "0.5", "health", "--wait")
    assert result.exit_code == 3
    assert f"{dead}  unreachable" in result.stdout


@pytest.fixture
def cells() -> Iterator[tuple[FakeCells, FakeCells]]:
    """The nodes of cells 0 and 1."""
    with fake_cells() as first, fake_cells() as second:
        run_at(first.endpoints, "cell", "add", "1", "10.0.1.1:7002")
        first.map.cells[1].members[0].client_address = second.endpoints
        second.map, second.unreachable = first.map, first.unreachable
        first.status = second.status = {"header": {"leader_id": 1}, "feature_level": 4}
        yield first, second


CHECKS = [("health",), ("health", "--cluster"), ("status", "--check"), ("status", "--check", "--all-cells")]


@pytest.mark.parametrize("command", CHECKS, ids=" ".join)
@pytest.mark.parametrize("down", [0, 1])
def test_one_cell_is_checked_while_the_other_is_down(
    cells: tuple[FakeCells, FakeCells], command: tuple[str, ...], down: int
) -> None:
    up, dead = 1 - down, dead_endpoint()
    node = cells[up]
    node.unreachable.add(down)
    node.map.cells[down].members[0].client_address = dead
    assert run_at(node.endpoints, *command, "--timeout=0.3").exit_code == 3
    assert run_at(node.endpoints, *command, "--timeout=0.3", f"--cell={down}").exit_code == 3
    for endpoints in (node.endpoints, f"{node.endpoints},{dead}"):
        result = run_at(endpoints, *command, f"--cell={up}")
        assert (result.exit_code, result.stderr) == (0, "")
        assert (node.endpoints in result.stdout, dead in result.stdout) == (True, False)


@pytest.mark.parametrize("options", [(), ("--cluster",)], ids=["endpoints", "cluster"])
def test_wait_outlasts_the_election_of_another_cell(
    cells: tuple[FakeCells, FakeCells], options: tuple[str, ...], monkeypatch: pytest.MonkeyPatch
) -> None:
    node = cells[0]
    node.unreachable.add(1)
    result = run_at(node.endpoints, "health", *options, "--wait", "--timeout=1")
    assert (result.exit_code, "cell 1" in result.stderr) == (3, True)
    elect = SimpleNamespace(monotonic=time.monotonic, sleep=lambda _: node.unreachable.clear())
    monkeypatch.setattr("kvctl.commands.health.time", elect)
    assert run_at(node.endpoints, "health", *options, "--wait", "--timeout=60").exit_code == 0


def test_a_check_of_one_cell_sees_only_its_alarms(cells: tuple[FakeCells, FakeCells]) -> None:
    cells[1].alarms.append(cluster_pb2.Alarm(kind=cluster_pb2.ALARM_KIND_SPACE_LOW, member_id=1))
    for node in cells:
        codes = [run_at(node.endpoints, "status", "--check", f"--cell={each}").exit_code for each in range(3)]
        assert codes == [0, 3, 1]
        healths = [
            run_at(node.endpoints, "health", "--cluster", f"--cell={each}", "-o", "json") for each in (0, 1)
        ]
        assert [json.loads(each.stdout)["healthy"] for each in healths] == [True, False]


@pytest.mark.parametrize("command", [("health",), ("status", "--check")], ids=" ".join)
def test_an_unsharded_cluster_is_cell_0(command: tuple[str, ...]) -> None:
    with fake_cells() as node:
        node.status = {"header": {"leader_id": 1}, "feature_level": 4}
        assert [run_at(node.endpoints, *command, f"--cell={each}").exit_code for each in (0, 1)] == [0, 1]
    assert run_at(dead_endpoint(), *command, "--cell=1", "--timeout=0.2").exit_code == 3

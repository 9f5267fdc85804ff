from __future__ import annotations

import json
from dataclasses import replace

import grpc
import pytest

from kvctl.commands import rolling_restart
from kvctl.commands.status import COLUMNS
from kvraft.client import SyncClient
from kvraft.v1 import cluster_pb2
from tests.support.fakes.kv_server import Failure, FakeNode, FakeServer, dead_endpoint
from tests.unit.cli.conftest import Run


def test_status_has_a_row_for_every_endpoint_even_if_unreachable(run: Run, server: FakeServer) -> None:
    dead = dead_endpoint()
    with FakeServer(FakeNode(member_id=2)) as other:
        result = run("--endpoints", f"{server.endpoint},{dead},{other.endpoint}", "status")
    assert result.exit_code == 0
    head, first, missing, second = result.stdout.splitlines()
    assert tuple(head.split()) == tuple(COLUMNS)
    assert first.split() == [
        server.endpoint, "1", "leader", "1", "3", "41", "40", "0",
        "fedcba9876543210", "3.1", "MB", "5.2", "MB", "67.1", "MB", "9.8.7", "8", "none",
    ]  # fmt: skip
    assert missing.split() == [dead, "-", "unreachable", "(CONNECT_FAILED)"]
    assert second.split()[:3] == [other.endpoint, "2", "follower"]


def test_status_prints_alarms_in_full(run: Run, server: FakeServer, node: FakeNode) -> None:
    node.alarms.append(
        cluster_pb2.Alarm(kind=cluster_pb2.ALARM_KIND_DIVERGED, member_id=3, message="re-seed it")
    )
    result = run("status")
    assert result.stdout.splitlines()[1].split()[-1] == "1"
    assert result.stdout.splitlines()[2] == f"{server.endpoint}: diverged on member 3: re-seed it"


def test_the_runtime_is_shown_once_unless_nodes_differ(run: Run, server: FakeServer, node: FakeNode) -> None:
    node.transport, node.compiled = "nghttp2", True
    assert "runtime: nghttp2 transport, compiled modules" in run("status").stdout.splitlines()
    with FakeServer(FakeNode(member_id=2, transport="nghttp2")) as other:
        lines = run("--endpoints", f"{server.endpoint},{other.endpoint}", "status").stdout.splitlines()
        assert f"runtime of {server.endpoint}: nghttp2 transport, compiled modules" in lines
        assert f"runtime of {other.endpoint}: nghttp2 transport, interpreted modules" in lines


@pytest.mark.parametrize("is_compiled", [False, True])
def test_interpreted_nodes_get_the_command_that_compiles_them(
    run: Run, node: FakeNode, is_compiled: bool
) -> None:
    node.transport, node.compiled = "nghttp2", is_compiled
    assert run("status").stdout.count("as many messages: run `make extensions`") == (not is_compiled)


def test_an_advisory_alarm_fails_the_check_but_permits_a_restart(
    run: Run, server: FakeServer, node: FakeNode
) -> None:
    node.advisory_alarms.append(
        cluster_pb2.Alarm(kind=cluster_pb2.ALARM_KIND_TOKEN_EXPIRING, message="renew")
    )
    result = run("status", "--check")
    assert result.exit_code == 3
    assert "token-expiring: renew" in result.stdout.splitlines()
    with SyncClient(server.endpoint) as client:
        status = client.cluster.status()
    alone = {server.endpoint: replace(status, members=())}
    assert rolling_restart._wrong(alone, alone) is None


def test_status_prints_json(run: Run, server: FakeServer) -> None:
    dead = dead_endpoint()
    result = run("--endpoints", f"{server.endpoint},{dead}", "-o", "json", "status")
    assert result.exit_code == 0
    node, missing = json.loads(result.stdout)
    assert (node["endpoint"], node["reachable"], node["role"]) == (server.endpoint, True, "leader")
    assert (node["state_digest"], node["header"]["cluster_id"]) == ("fedcba9876543210", "0123456789abcdef")
    assert node["members"][0]["match_index"] == 42
    assert (missing["endpoint"], missing["reachable"]) == (dead, False)
    assert missing["reason"] == "CONNECT_FAILED"


def test_status_exits_3_if_no_endpoint_responds(run: Run) -> None:
    dead = dead_endpoint()
    result = run("--endpoints", dead, "status")
    assert result.exit_code == 3
    assert result.stderr.startswith("kvctl: no endpoint is reachable: ")
    assert "CONNECT_FAILED" in result.stderr
    assert dead in result.stdout
    result = run("--endpoints", dead, "status", "-o", "json")
    assert result.exit_code == 3
    assert json.loads(result.stdout)[0]["reachable"] is False
    assert json.loads(result.stderr)["error"]["exit_code"] == 3


NO_TOKEN = Failure(code=grpc.StatusCode.UNAUTHENTICATED, reason="CREDENTIALS_MISSING")


@pytest.mark.parametrize("command", ["status", "health", "compact 1", "log verify", "rolling-restart true"])
def test_without_a_token_no_node_is_called_unreachable(run: Run, node: FakeNode, command: str) -> None:
    for method in ("Status", "Get"):
        node.fail(method, NO_TOKEN, times=10)
    result = run(*command.split())
    assert result.exit_code == 9
    assert "CREDENTIALS_MISSING" in result.stderr
    assert "reachable" not in result.output


def test_a_node_that_rejects_the_request_is_not_unreachable(run: Run, server: FakeServer) -> None:
    with FakeServer(FakeNode(member_id=2)) as other:
        other.node.fail("Status", NO_TOKEN)
        result = run("--endpoints", f"{server.endpoint},{other.endpoint}", "status")
    assert "request rejected (CREDENTIALS_MISSING)" in result.stdout.splitlines()[2]


def test_health_succeeds_if_only_the_status_query_is_forbidden(run: Run, node: FakeNode) -> None:
    node.fail("Status", Failure(code=grpc.StatusCode.PERMISSION_DENIED, reason="FORBIDDEN"), times=10)
    result = run("health")
    assert (result.exit_code, "the cluster is available" in result.stdout) == (0, True)

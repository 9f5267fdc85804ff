"""Reports cover every member even with one endpoint, such as a load balancer."""

from __future__ import annotations

import json
import re
import tarfile
from contextlib import ExitStack

import pytest

from kvraft.v1 import cluster_pb2
from tests.support.fakes.kv_server import FakeNode, FakeServer, dead_endpoint
from tests.unit.cli.served import run_at


@pytest.fixture
def servers():
    """Members 1 to 3. The first leads."""
    with ExitStack() as stack:
        servers = [stack.enter_context(FakeServer(FakeNode(member_id=n))) for n in (1, 2, 3)]
        for server in servers:
            server.node.members = [
                cluster_pb2.Member(id=n, client_address=each.endpoint, active=server is servers[0])
                for n, each in enumerate(servers, 1)
            ]
        yield servers


def rows(result) -> list[list[str]]:
    return [line.split()[:2] for line in result.stdout.splitlines() if re.match(r"[\d.]+:\d+ ", line)]


@pytest.mark.parametrize("index", [0, 2], ids=["leader", "follower"])
def test_an_alarm_of_another_member_is_reported(servers, index) -> None:
    stalled = cluster_pb2.Alarm(
        kind=cluster_pb2.ALARM_KIND_ARCHIVE_STALLED, member_id=index + 1, message="stuck"
    )
    servers[index].node.advisory_alarms.append(stalled)
    follower = servers[1].endpoint
    listed = run_at(follower, "alarm", "list")
    assert (listed.exit_code, listed.stdout.split()[1:], listed.stderr) == (
        0,
        ["archive-stalled", "stuck"],
        "",
    )
    assert "cell_id" not in json.loads(run_at(follower, "alarm", "list", "-o", "json").stdout)
    shown, checked = run_at(follower, "status"), run_at(follower, "status", "--check")
    assert rows(shown) == [[servers[n - 1].endpoint, str(n)] for n in (2, 1, 3)]
    assert (shown.exit_code, "stuck" in shown.stdout) == (0, True)
    assert (checked.exit_code, "stuck" in checked.stderr) == (3, True)


def test_the_json_of_status_lists_other_members_only_on_request(servers) -> None:
    def members(*flags: str) -> list[int]:
        result = run_at(servers[1].endpoint, "status", "-o", "json", *flags)
        return [each["header"]["member_id"] for each in json.loads(result.stdout)]

    assert (members(), members("--check"), members("--all-cells")) == ([2], [2, 1, 3], [2, 1, 3])


@pytest.mark.parametrize("is_listed", [False, True])
@pytest.mark.parametrize("command", ["alarm list", "alarm list -o json", "status --check"])
def test_a_member_that_cannot_be_queried_fails_the_command(servers, is_listed, command) -> None:
    dead = dead_endpoint()
    for server in servers:
        server.node.members[2].client_address = dead
    result = run_at(servers[1].endpoint + (f",{dead}" if is_listed else ""), *command.split())
    assert result.exit_code == 3
    assert f"{dead}: unreachable" in result.stderr


def test_a_member_that_only_another_node_knows_is_checked(servers) -> None:
    servers[0].node.applied_index += 1
    servers[0].node.members.append(cluster_pb2.Member(id=4, client_address=dead_endpoint()))
    assert run_at(servers[1].endpoint, "status", "--check").exit_code == 3


def test_all_cells_requires_every_member_of_an_unsharded_cluster(servers) -> None:
    servers[1].node.members[2].client_address = dead = dead_endpoint()
    servers[0].node.members[2].client_address = dead
    result = run_at(servers[1].endpoint, "status", "--check", "--all-cells")
    assert (result.exit_code, f"{dead}: unreachable" in result.stderr) == (3, True)


def test_a_member_that_has_not_started_is_not_queried(servers) -> None:
    for server in servers:
        server.node.members.append(cluster_pb2.Member(id=4, client_address=dead_endpoint(), learner=True))
    assert run_at(servers[1].endpoint, "alarm", "list").stderr == "no active alarms\n"


def test_a_token_is_not_sent_to_another_host_in_plaintext(servers, tmp_path) -> None:
    (token := tmp_path / "token").write_text("kvr1_secret")
    servers[1].node.members[2].client_address = "node3.invalid:7001"
    result = run_at(servers[1].endpoint, "status", "--check", f"--token-file={token}")
    assert result.exit_code == 3
    assert "node3.invalid:7001: not queried" in result.stderr


def test_member_list_shows_the_view_of_the_leader(servers) -> None:
    lines = run_at(servers[1].endpoint, "member", "list", "-o", "json").stdout.splitlines()
    assert [json.loads(each)["active"] for each in lines] == [True] * 3


def test_diagnose_covers_all_members(servers, tmp_path, monkeypatch) -> None:
    monkeypatch.setattr("kvctl.commands.diagnose.APART_S", 0)
    assert run_at(servers[1].endpoint, "diagnose", str(tmp_path / "bundle.tar.gz")).exit_code == 0
    with tarfile.open(tmp_path / "bundle.tar.gz") as bundle:
        statuses = json.load(bundle.extractfile("kvraft/status-second.json"))
    assert [each["header"]["member_id"] for each in statuses] == [2, 1, 3]

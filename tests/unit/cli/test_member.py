"""kvctl member: names of members, and removals that change nothing."""

from __future__ import annotations

import json
from functools import partial
from unittest.mock import patch

import pytest

from kvraft.client import OutcomeUnknown
from kvraft.client.wire.failover import Failover
from kvraft.rpc.cluster.cluster_service import ClusterServicer
from tests.support.fakes.cell_service import fake_cells
from tests.unit.cli.served import Served, run_at, serving

HOSTS = {
    4: "chat-4.chat.prod.svc",
    5: "chat-40.chat.prod.svc",
    6: "twin.a.test",
    7: "twin.b.test",
    8: "10.0.0.8",
    9: "[fd00::9]",
}


@pytest.fixture
def run(served: Served):
    for host in HOSTS.values():  # they never start, so nothing connects to them
        assert served.run("member", "add", f"{host}:7001", f"{host}:7002").exit_code == 0
    return lambda *words: served.run("member", *words)


def ids(run) -> list[int]:
    return [json.loads(line)["id"] for line in run("list", "-o", "json").stdout.splitlines()]


def test_a_member_is_found_by_its_host_address_or_first_labels(run) -> None:
    names = {
        4: ["4", "chat-4", "CHAT-4", "chat-4.chat", "chat-4.chat.prod.svc.", "chat-4.chat.prod.svc:7002"],
        7: ["twin.b", "twin.b.test:7001"],
        8: ["10.0.0.8", "10.0.0.8:7001"],
        9: ["fd00::9", "[fd00:0::9]", "[fd00::9]:7002"],
    }
    for member_id, own in names.items():
        for name in own:
            assert run("reseed", name).stdout.startswith(f"node {member_id} may start"), name
    assert json.loads(run("update", "chat-40", "--label=a=b", "-o", "json").stdout)["member"]["id"] == 5
    assert run("promote", "chat-40").stdout == "node 5 is now a voter\n"


@pytest.mark.parametrize("target", [(), ("2",)])
@pytest.mark.parametrize("has_moved", [False, True])
def test_a_transfer_without_a_response_succeeds_only_if_leadership_has_moved(
    served, target, has_moved
) -> None:
    call = Failover.call

    async def lose_response(failover, method, request):
        if method.name != "TransferLeadership":
            return await call(failover, method, request)
        if has_moved:
            await call(failover, method, request)
        raise OutcomeUnknown("timed out", reason="DEADLINE_EXCEEDED")

    with patch.object(Failover, "call", lose_response):
        result = served.run("member", "lead", *target)
    assert (result.exit_code, result.stdout) == ((0, "node 2 is the leader\n") if has_moved else (4, ""))


def test_an_unknown_or_ambiguous_name_changes_nothing(run) -> None:
    before = ids(run)
    for name, code in {"chat": 1, "10.0.0": 1, "chat-4:7001": 1, "twin": 2, "0": 2, "": 2, "a b": 2}.items():
        for command in ("remove", "reseed", "lead"):
            assert run(command, name).exit_code == code, (command, name)
    assert "6 (twin.a.test:7001), 7 (twin.b.test:7001)" in run("remove", "twin").stderr
    assert ids(run) == before


def test_a_pod_that_was_added_again_is_removed_by_its_name_and_not_by_its_old_id(run) -> None:
    assert run("remove", "chat-4").stdout == "node 4 removed; stop its process\n"
    added = json.loads(run("add", f"{HOSTS[4]}:7001", f"{HOSTS[4]}:7002", "-o", "json").stdout)
    assert (added["member"]["id"], added["invitation"][:8]) == (10, "kvraft1-")
    retried = run("remove", "4")
    assert retried.exit_code == 0, "the first response may have been lost"
    assert retried.stdout.startswith("nothing was changed: node 4 is no longer a member")
    assert f"10 ({HOSTS[4]}:7001)" in retried.stdout
    assert json.loads(run("remove", "4", "-o", "json").stdout)["removed"] is False
    assert json.loads(run("remove", "chat-4", "-o", "json").stdout)["removed"] is True
    assert 10 not in ids(run)
    assert (run("remove", "chat-4").exit_code, run("remove", "11").exit_code) == (1, 1)


def test_a_second_removal_of_a_cell_says_that_it_saved_and_changed_nothing(tmp_path) -> None:
    with fake_cells() as node:
        for line in ("add 1 10.0.1.1:7002", "drain 1", "remove 1 --discard-audit-log"):
            first = run_at(node.endpoints, "cell", *line.split())
        again = run_at(node.endpoints, "cell", "remove", "1", f"--audit-file={tmp_path / 'audit'}")
        retry = run_at(node.endpoints, "cell", "remove", "1", "--discard-audit-log")
    assert first.stdout.startswith("cell 1 removed")
    assert (retry.exit_code, retry.stdout) == (0, "nothing was changed: cell 1 was removed earlier\n")
    assert again.exit_code == 1
    assert "audit was not written" in again.stderr


def test_the_join_command_has_the_flags_of_the_node() -> None:
    servicer = partial(ClusterServicer, serve_flags=["--require-auth"])
    with patch("tests.support.fakes.client_port.ClusterServicer", servicer), serving() as served:
        added = served.run("member", "add", "10.0.0.4:7001", "10.0.0.4:7002")
    assert added.stdout.startswith("kvraft serve --data-dir DIRECTORY --require-auth --join ")

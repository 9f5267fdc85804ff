"""The runbooks, as the docs print them, on a cluster with mTLS, RBAC and least-privilege roles."""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from tests.cluster.support.harness import until
from tests.cluster.support.machines import Machines, documented


@pytest.fixture
def secured() -> Iterator[Machines]:
    """A cluster secured as in docs/operating/tls.md and security.md. The shell has the admin token."""
    # pytest's temporary paths can be too long for a Unix socket.
    with TemporaryDirectory() as root, closing(Machines(Path(root))) as machines:
        machines.run(machines.follow(documented("tls.md", "kvraft certs init")))
        for machine in (1, 2, 3):
            machines.install(machine)
            machines.start(machine)
        for machine in (1, 2, 3):
            machines.wait_started(machine)
        machines.follow(documented("security.md", "kvctl auth enable"))
        yield machines


@pytest.fixture
def machines(secured: Machines) -> Machines:
    """The same with data, and a token per role. The shell has the `operator` role."""
    secured.run("kvctl role set chat write:users: write:keys:chat/")
    for role in ("operator", "backup", "chat"):
        secured.run(f"kvctl principal set {role}-1 {role}; kvctl token add {role}-1 > {role}.token")
    secured.run("kvctl --token-file chat.token put chat/greeting hello")
    secured.run("export KVRAFT_TOKEN_FILE=operator.token")
    assert_serves(secured, 2, voters=[1, 2, 3])
    return secured


def assert_serves(machines: Machines, machine: int, *, voters: list[int]) -> None:
    machines.wait_started(machine)
    kvctl = f"kvctl --endpoints 10.0.0.{machine}:7001"

    def all_vote() -> bool:
        members = map(json.loads, machines.run("kvctl member list -o json").splitlines())
        return [each["id"] for each in members if not each["learner"]] == voters

    until(all_vote, f"the voters are {voters}")
    assert "hello" in machines.run(f"{kvctl} --token-file chat.token get chat/greeting")
    assert "CREDENTIALS_MISSING" in machines.run(f"unset KVRAFT_TOKEN_FILE; ! {kvctl} get chat/greeting")


def replace_lost_token(machines: Machines) -> None:
    """These nodes were set up by hand, so they have the default socket."""
    machines.follow(documented("recovery.md", "token add root").replace("/run/kvraft", "/var/lib/kvraft"))


def test_lost_tokens_runbook_works(secured: Machines) -> None:
    token = secured.root / "root.token"
    token.unlink()  # KVRAFT_TOKEN_FILE still names it
    replace_lost_token(secured)
    assert token.stat().st_mode & 0o777 == 0o600


def test_member_replacement_runbook_works(machines: Machines) -> None:
    machines.destroy(3)
    refusal = machines.run("! kvctl member update 2 --peer-address 10.0.0.4:7002")
    assert "MAJORITY_AT_RISK" in refusal
    invitation = machines.follow(documented("membership.md", "member remove")).split()[-1]
    machines.install(4)
    machines.follow(documented("membership.md", "KVRAFT_JOIN").replace("INVITATION", invitation), 4)
    assert_serves(machines, 4, voters=[1, 2, 4])


def test_a_wrong_address_for_the_leader_can_be_corrected(machines: Machines) -> None:
    machines.run("kvctl member lead 2; kvctl member update 2 --peer-address 10.0.0.4:7002")
    machines.run("kvctl --token-file chat.token put chat/during move")
    machines.run("kvctl member update 2 --peer-address 10.0.0.2:7002")
    assert_serves(machines, 2, voters=[1, 2, 3])


def test_member_reseed_runbook_works(machines: Machines) -> None:
    data = machines.root / "2/var"
    (data / "lost+found").mkdir()
    mount_point = data.stat().st_ino
    machines.follow(documented("recovery.md", "replaced-old"), 2)
    machines.follow(documented("recovery.md", "member reseed"), 2)
    assert data.stat().st_ino == mount_point
    machines.run("kvraft inspect /var/lib/kvraft/replaced-old", 2)
    assert_serves(machines, 2, voters=[1, 2, 3])


def test_backup_and_restore_runbook_works(machines: Machines) -> None:
    machines.run("export KVRAFT_TOKEN_FILE=backup.token")
    machines.run("kvctl backup create monday.kvraft; kvctl audit export -f erasures.jsonl")
    machines.destroy(1, 2, 3)
    machines.run("export KVRAFT_TOKEN_FILE=root.token")
    machines.follow(documented("restoring.md", "kvraft restore"))
    assert "CREDENTIALS_INVALID" in machines.run("! kvctl token list")
    replace_lost_token(machines)
    machines.run("kvctl token add chat-1 > chat.token")
    for machine in (2, 3):
        machines.start(machine)
    assert_serves(machines, 3, voters=[1, 2, 3])


def test_quorum_loss_runbook_works(machines: Machines) -> None:
    machines.destroy(1, 3)
    machines.follow(documented("recovery.md", "--unsafe-new-cluster"), 2)
    command = machines.follow(documented("recovery.md", "member add"), 2).splitlines()[-1]
    machines.run("kvraft certs node certs --id 4 --host 10.0.0.4")
    machines.install(4)
    command = command.replace(f"{machines.root}/2/etc", "/etc/kvraft")
    machines.start(4, command.replace("DIRECTORY", "/var/lib/kvraft"))
    assert_serves(machines, 4, voters=[2, 4])

"""`kvraft apply --uninstall`"""

from __future__ import annotations

import os

from tests.unit.commands.apply.machines import Network
from tests.unit.commands.apply.systemd import UNKILLABLE_STOP_S
from tests.unit.commands.apply.workstation import GATEWAY, NODES, Workstation


def test_the_data_stays_and_the_cluster_can_return(installed: Workstation, network: Network) -> None:
    data = installed.snapshot("machines/*/var")
    assert "the data stays in /var/lib/kvraft" in installed.apply("--uninstall")
    assert installed.snapshot("machines/*/var") == data
    others = installed.snapshot("machines/*/[eou]*")
    assert {each.name for each in others} == {"machine-id", "kvraft.service.json"}
    for host in (*NODES, GATEWAY):
        assert (network[host].processes, network[host].enabled) == ({}, set())
        assert os.listdir(network[host].path("/opt")) == []
    assert installed.apply("--uninstall").endswith("Nothing to change.\n")
    installed.apply()
    assert network.healthy() == {1, 2, 3}


def test_a_node_that_survives_sigkill_is_uninstalled(installed: Workstation, network: Network) -> None:
    network[NODES[1]].stop_s = UNKILLABLE_STOP_S
    installed.apply("--uninstall")
    assert os.listdir(network[NODES[1]].path("/opt")) == []


def test_data_is_deleted_only_on_request_and_its_disk_stays(installed: Workstation, network: Network) -> None:
    data = network[NODES[0]].path("/var/lib/kvraft")
    for name in ("lost+found", "backups", "replaced", "mine", "media"):
        (data / name).mkdir()
    mount_point, config = data.stat().st_ino, installed.chat / "node1/kvraft.toml"
    config.write_text(config.read_text().replace("/mnt/backups", "/mnt/link"))
    network[NODES[0]].path("/mnt/link").symlink_to(data / "media")
    assert "first uninstall it without" in installed.refused("--uninstall", "--delete-data")
    assert "--delete-data needs --uninstall" in installed.refused("--delete-data")
    installed.apply("--uninstall")
    assert "deleted the data in /var/lib/kvraft" in installed.apply("--uninstall", "--delete-data")
    assert (data.stat().st_ino, sorted(os.listdir(data))) == (
        mount_point,
        ["FORMAT", "backups", "lost+found", "media", "mine"],
    )
    assert network[NODES[1]].path("/mnt/backups").is_dir()
    installed.apply("--accept-local-backups")
    assert network.healthy() == {1, 2, 3}


def test_the_last_copies_are_not_deleted(installed: Workstation, network: Network) -> None:
    network.unreachable = {NODES[2]}
    assert "would lose its majority" in installed.refused("node1", "node2", "--uninstall", "--delete-data")
    network.unreachable = {NODES[0], NODES[2]}
    network[NODES[0]].stop()
    for host in (NODES[2], NODES[1]):
        network[host].stop()
        assert "the last copy" in installed.refused("node2", "--uninstall", "--delete-data")


def test_a_former_member_can_be_deleted(installed: Workstation, network: Network) -> None:
    network.members = {1}
    network[NODES[1]].stop()
    assert "deleted the data" in installed.apply("node2", "--uninstall", "--delete-data")


def test_the_remaining_nodes_keep_their_majority(installed: Workstation, network: Network) -> None:
    assert "would lose its majority" in installed.refused("node1", "node2", "--uninstall")
    installed.apply("node1", "--uninstall", "--delete-data")
    assert network.healthy() == {2, 3}
    assert "would lose its majority" in installed.refused("node2", "--uninstall")


def test_a_shared_machine_keeps_its_software(new: Workstation, network: Network) -> None:
    (new.chat / "gateway/host").write_text(NODES[0])
    new.apply("--wheels", new.wheels())
    new.apply("gateway", "--uninstall")
    assert list(network[NODES[0]].processes) == ["kvraft.service"]
    assert new.apply("node1") == "Nothing to change.\n"

"""`kvraft apply` refuses a new backup directory that would be lost with its machine."""

from __future__ import annotations

import pytest

from tests.unit.commands.apply.machines import ROOT_MOUNTS, Network
from tests.unit.commands.apply.workstation import NODES, Workstation


@pytest.mark.parametrize(
    "mounts",
    [
        "",
        "/dev/sda1 /mnt/backups ext4 rw 0 0\n",
        "/dev/sdb1 /var/lib/kvraft ext4 rw 0 0\n/dev/sdb1 /mnt ext4 rw 0 0\n",
    ],
    ids=["not mounted", "bound from the root disk", "on the data disk"],
)
def test_a_new_node_needs_a_volume_for_its_backups(new: Workstation, network: Network, mounts: str) -> None:
    network[NODES[1]].path("/proc/self/mounts").write_text(ROOT_MOUNTS + mounts)
    output = new.refused("--wheels", new.wheels())
    assert f"node2 ({NODES[1]}): /mnt/backups is on the root or data file system" in output
    assert "node1" not in output


def test_local_backups_need_one_confirmation(new: Workstation, network: Network) -> None:
    network[NODES[1]].path("/proc/self/mounts").write_text(ROOT_MOUNTS)
    new.apply("--wheels", new.wheels(), "--accept-local-backups")
    assert new.apply() == "Nothing to change.\n"


def test_local_backups_that_a_command_copies_need_no_confirmation(new: Workstation, network: Network) -> None:
    network[NODES[1]].path("/proc/self/mounts").write_text(ROOT_MOUNTS)
    config = new.chat / "node2/kvraft.toml"
    config.write_text(f'backup_command = "/opt/upload"\n{config.read_text()}')
    assert "The processes are ready." in new.apply("--wheels", new.wheels())


@pytest.mark.parametrize(
    ("name", "line"),
    [
        ("kvraft.toml", "backup_directory = '/data/backups'"),
        ("node.env", "KVRAFT_BACKUP_DIRECTORY=/data/backups"),
    ],
)
def test_the_confirmation_lasts_however_the_directory_is_written(
    new: Workstation, name: str, line: str
) -> None:
    config, file = new.chat / "node2/kvraft.toml", new.chat / "node2" / name
    config.write_text(config.read_text().replace('backup_directory = "/mnt/backups"\n', ""))
    file.write_text(f"{line}\n{file.read_text()}")
    assert "/data/backups is on the root or data file system" in new.refused("--wheels", new.wheels())
    new.apply("--wheels", new.wheels(), "--accept-local-backups")
    assert new.apply() == "Nothing to change.\n"


def test_a_new_directory_for_the_log_archive_needs_a_volume_too(new: Workstation) -> None:
    config = new.chat / "node2/kvraft.toml"
    config.write_text(f'backup_archive_store = "/data/archive"\n{config.read_text()}')
    assert "/data/archive is on the root or data file system" in new.refused("--wheels", new.wheels())


def test_a_directory_is_marked_only_when_it_is_new(new: Workstation, network: Network) -> None:
    new.apply("--wheels", new.wheels())
    (marker := network[NODES[1]].path("/mnt/backups/.chat.location")).unlink()
    network[NODES[1]].path("/proc/self/mounts").write_text(ROOT_MOUNTS)
    new.append("node2/kvraft.toml", 'log_level = "warning"')
    new.apply("--accept-local-backups")
    assert not marker.exists()

"""Which systemd units `kvraft apply` may replace, and how it adapts them to the storage."""

from __future__ import annotations

import shutil
from importlib import resources
from pathlib import Path

import pytest

from kvraft.commands import init
from kvraft.commands.apply.units import is_edited
from kvraft.commands.init.unit_storage import allow_storage
from tests.unit.commands.apply.machines import Network
from tests.unit.commands.apply.workstation import NODES, Workstation


@pytest.mark.parametrize("storage", ["/mnt/backups", "/var/lib/backups", "/usr/local/backups"])
def test_a_writable_path_is_an_edit_unless_it_follows_from_the_settings(tmp_path: Path, storage: str) -> None:
    unit = tmp_path / "kvraft.service"
    settings = {"backup_directory": storage}
    text = allow_storage((resources.files(init) / unit.name).read_text(), [storage])
    unit.write_text(text)
    assert not is_edited(unit, [], settings)
    unit.write_text(text.replace("UMask=", "ReadWritePaths=/var/lib/rclone\nUMask="))
    assert is_edited(unit, [], settings)


def running_lines(network: Network) -> set[str]:
    return set(network[NODES[0]].processes["kvraft.service"].unit.splitlines())


@pytest.mark.parametrize("line", ["ReadOnlyPaths=-/var/lib", "ProtectSystem=full"])
def test_a_deleted_protection_is_not_restored(installed: Workstation, network: Network, line: str) -> None:
    unit = network[NODES[0]].path("/etc/systemd/system/kvraft.service")
    unit.write_text(edited := unit.read_text().replace(f"{line}\n", ""))
    assert f"+{line}" in installed.refused()
    shutil.copy(unit, installed.chat / "node1")
    installed.apply()
    assert unit.read_text() == edited


@pytest.mark.parametrize(
    ("links", "disabled"),
    [
        ({"/mnt/backups": "/var/lib/backups"}, {"ReadOnlyPaths=-/var/lib"}),
        ({"/mnt/backups": "../var/run/nas", "/var/run": "/run"}, {"ReadOnlyPaths=-/run"}),
        ({"/mnt": "usr/local"}, {"ProtectSystem=full"}),
        ({"/mnt/backups": "/srv/backups"}, set()),
        ({"/mnt/backups": "backups"}, set()),
        ({"/mnt/backups": "/var/lib/my nas/chat", "/var/lib/my nas": "/usr"}, {"ReadOnlyPaths=-/var/lib"}),
    ],
    ids=["absolute", "chain", "parent", "unprotected", "loop", "a file server is not entered"],
)
def test_the_unit_follows_symbolic_links_to_the_storage(
    installed: Workstation, network: Network, links: dict[str, str], disabled: set[str]
) -> None:
    machine, usual = network[NODES[0]], running_lines(network)
    with machine.path("/proc/self/mounts").open("a") as table:
        table.write("nas:/backups /var/lib/my\\040nas nfs4 rw 0 0\n")
    shutil.rmtree(machine.path("/mnt"))
    for name, target in links.items():
        machine.path(name).parent.mkdir(exist_ok=True)
        machine.path(name).symlink_to(target)
    installed.apply("node1")
    assert usual - running_lines(network) == disabled
    assert installed.apply("node1") == "Nothing to change.\n"
    for name in links:
        machine.path(name).unlink()
    installed.apply("node1")
    assert running_lines(network) == usual

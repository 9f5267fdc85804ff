"""Which systemd units `kvraft apply` may replace, and how it adapts them to the storage."""

from __future__ import annotations

import re
import shutil
from importlib import resources

import pytest

from kvraft.commands import init
from kvraft.commands.apply.units import is_edited
from tests.unit.commands.apply.machines import Network
from tests.unit.commands.apply.workstation import NODES, Workstation


def test_a_writable_path_is_an_edit_unless_it_is_the_storage() -> None:
    text = (resources.files(init) / "kvraft.service").read_text()
    text = text.replace("UMask=", 'ReadWritePaths="-/srv/my backups"\nUMask=')
    assert not is_edited("kvraft.service", text, [], ["/srv/my backups"])
    assert is_edited("kvraft.service", text, [], ["/srv/backups"])


def protections(network: Network) -> set[str]:
    """Returns the lines of node 1's unit and drop-ins that are in effect."""
    unit = network[NODES[0]].processes["kvraft.service"].unit
    read_only = re.findall("(?m)^ReadOnlyPaths=.+", unit.rpartition("\nReadOnlyPaths=\n")[2])
    return {*read_only, re.findall("(?m)^ProtectSystem=.+", unit)[-1]}


def test_a_drop_in_opens_the_system_directories_that_hold_data_or_storage(
    new: Workstation, network: Network
) -> None:
    new.edit("node1/kvraft.toml", '"/var/lib/kvraft"', '"/var/lib/chat"\nmedia_store = "/usr/media"')
    new.apply("node1", "node2", "node3", "--wheels", new.wheels())
    assert protections(network) == {
        "ProtectSystem=no",
        *(f"ReadOnlyPaths=-{each}" for each in ("/etc/kvraft", "/opt/kvraft", "/run")),
    }
    new.apply("node1", "node2", "node3", "--uninstall")
    assert list(network[NODES[0]].path("/etc/systemd/system").iterdir()) == []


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
    machine, usual = network[NODES[0]], protections(network)
    with machine.path("/proc/self/mounts").open("a") as table:
        table.write("nas:/backups /var/lib/my\\040nas nfs4 rw 0 0\n")
    shutil.rmtree(machine.path("/mnt"))
    for name, target in links.items():
        machine.path(name).parent.mkdir(exist_ok=True)
        machine.path(name).symlink_to(target)
    installed.apply("node1")
    assert usual - protections(network) == disabled
    assert installed.apply("node1") == "Nothing to change.\n"
    for name in links:
        machine.path(name).unlink()
    installed.apply("node1")
    assert protections(network) == usual

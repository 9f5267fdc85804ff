"""The directory that a release's `kvraft init` wrote can be extended, renewed and applied."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest
from click.testing import CliRunner

from kvraft.commands.apply import units
from kvraft.commands.main import main
from kvraft.version import __version__
from tests.compat.releases import Tree
from tests.unit.commands.apply.machines import Machine, Network
from tests.unit.commands.apply.workstation import GATEWAY, NODES, Workstation
from tests.unit.tls.test_authority import handshake


def kvraft(*words: str | Path) -> str:
    result = CliRunner().invoke(main, list(map(str, words)))
    assert result.exit_code == 0, result.output
    return result.output


def test_a_deployment_is_extended_and_renewed(releases: dict[str, Tree], tmp_path: Path) -> None:
    directory = tmp_path / "chat"
    releases["0.4.0"].python("-m", "kvraft", "init", directory, "localhost", "localhost")

    assert "No backups are scheduled" in kvraft("init", directory, "--add=cell", "localhost")
    kvraft("config", "check", "--config", directory / "cell1/node1/kvraft.toml")
    assert "http://localhost:7008" in kvraft("init", directory, "--add=gateway", "localhost")

    kvraft("certs", "node", directory, "--id=1", "--host=localhost", "--host=127.0.0.1")
    kvraft("config", "check", "--config", directory / "node1/kvraft.toml")
    handshake(directory / "node1", "server", "kvraft.internal")

    # A node with the first copy of the CA accepts renewed certificates.
    shutil.copy(directory / "node2/peer-ca.pem", directory / "node1")
    kvraft("config", "check", "--config", directory / "node1/kvraft.toml")

    # A renewed client verifies a node with its first certificate, even strictly.
    kvraft("certs", "client", directory, "service")
    shutil.copy(directory / "service/ca.pem", directory / "node2/client-ca.pem")
    handshake(directory / "node2", "server", "localhost")


def test_the_units_of_every_release_count_as_unedited(releases: dict[str, Tree]) -> None:
    files = [file for each in releases.values() for file in each.path.glob("kvraft/commands/init/*.service")]
    assert files
    assert [each for each in files if units.is_edited(each.name, each.read_text(), [], [])] == []


def install_by_script(source: Path, machine: Machine) -> None:
    """Leaves a machine as the manual and the install.sh of 0.9.0 did, with the extra `console`."""
    for package in ("kvraft-0.9.0.dist-info", "jinja2"):
        machine.path(f"/opt/kvraft/lib/python3.11/site-packages/{package}").mkdir(parents=True)
    (unit,) = source.glob("*.service")
    tls = machine.path("/etc/kvraft/tls" if unit.name == "kvraft.service" else "/etc/kvraft/gateway-tls")
    tls.mkdir(parents=True)
    directories = {".pem": tls, ".service": machine.path("/etc/systemd/system")}
    for file in source.iterdir():
        if file.suffix != ".sh":
            shutil.copy(file, directories.get(file.suffix, tls.parent))
    machine.users.add("kvraft")
    machine.enabled.add(unit.name)
    machine.start(unit.name)


def test_apply_adopts_and_upgrades_a_deployment(
    last: Tree, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    words = "init", tmp_path / "chat", *NODES, f"--gateway={GATEWAY}", "--backup-directory=/srv/backups"
    last.python("-m", "kvraft", *words)
    network = Network(tmp_path / "machines", monkeypatch)
    station = Workstation(tmp_path, network)
    for name, host in zip(("node1", "node2", "node3", "gateway"), (*NODES, GATEWAY), strict=True):
        install_by_script(station.chat / name, network[host])
    network.sleep(10)
    unit, line = network[NODES[0]].path("/etc/systemd/system/kvraft.service"), "\nProtectSystem=full"
    disabled = "\n# Disabled for the storage of backups or media: ProtectSystem=full"
    unit.write_text(unit.read_text().replace(line, disabled))  # as the script did for a link into /usr

    edited = network[GATEWAY].path("/etc/kvraft/policy.toml")
    edited.write_text("streams_max = 7\n")
    assert "-streams_max = 7" in station.refused("--wheels", station.wheels())
    shutil.copy(edited, station.chat / "gateway")
    station.apply("--wheels", station.wheels())
    assert (network.healthy(), network.fewest_healthy) == ({1, 2, 3}, 2)
    for host in (*NODES, GATEWAY):
        ((name, process),) = network[host].processes.items()
        packaged = Path(__file__).parents[2] / "kvraft/commands/init" / name
        assert (process.version, process.unit) == (__version__, packaged.read_text())
        assert any(network[host].path("/opt/kvraft").glob("lib/*/*/jinja2"))
        assert any(network[host].path("/opt").glob("kvraft.replaced-*/lib"))
    assert station.apply() == "Nothing to change.\n"

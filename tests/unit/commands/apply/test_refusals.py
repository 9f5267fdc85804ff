"""`kvraft apply` changes no service if a prerequisite is missing, or if it would destroy something."""

from __future__ import annotations

import re
import shutil
from pathlib import Path

import pytest

from tests.unit.commands.apply.machines import Network
from tests.unit.commands.apply.test_changes import QUIET
from tests.unit.commands.apply.workstation import GATEWAY, NODES, Workstation, kvraft


@pytest.mark.parametrize(
    ("command", "result", "problem"),
    [
        ("systemctl --version", (0, "systemd 239"), "needs systemd 247"),
        ("systemctl show", (1, "Failed to connect to bus"), "Failed to connect to bus"),
        ("kvraft[gateway]", (1, "No matching distribution found for h2corn"), "h2corn"),
        ("--check", (-9, ""), "could not be checked"),
    ],
)
def test_a_problem_on_the_last_machine_spares_the_first(
    new: Workstation, network: Network, command: str, result: tuple[int, str], problem: str
) -> None:
    network[GATEWAY].broken[command] = result
    output = new.refused("--wheels", new.wheels())
    assert (f"gateway ({GATEWAY})" in output, problem in output) == (True, True)
    network[GATEWAY].broken.clear()
    new.apply("--wheels", new.wheels())


def test_unusable_wheels_and_names_are_refused(new: Workstation) -> None:
    assert "give --wheels" in new.refused()
    assert "on the workstation first" in new.refused("--wheels", new.wheels("99.0.0"))
    assert "is none of node1, node2" in new.refused("--wheels", new.wheels(), "node4")
    (new.wheels("0.9.0") / "kvraft-0.9.0-py3-none-any.whl").write_text("truncated")
    assert "is damaged" in new.refused("--wheels", new.chat.with_name("dist-0.9.0"))
    shutil.copy(next(new.wheels().iterdir()), new.wheels("0.9.0"))
    assert "keep one version" in new.refused("--wheels", new.wheels("0.9.0"))


def test_every_invalid_configuration_is_reported(installed: Workstation) -> None:
    installed.append("node1/kvraft.toml", QUIET)
    installed.append("node3/kvraft.toml", "colour = 1")
    installed.append("gateway/policy.toml", "flavour = 1")
    for output in (installed.refused("--dry-run"), installed.refused()):
        assert re.search(r"/etc/kvraft/kvraft.toml: line \d+: colour is an unknown key", output)
        assert "flavour" in output


def test_an_edit_on_a_machine_is_shown_and_then_saved(installed: Workstation, network: Network) -> None:
    machine = network[NODES[1]]
    config, key = machine.path("/etc/kvraft/kvraft.toml"), machine.path("/etc/kvraft/backup.key")
    config.write_text(edited := f"{config.read_text()}{QUIET}\n")
    key.write_text("my secret")
    unit = machine.path("/etc/systemd/system/kvraft.service")
    unit.write_text(f"{unit.read_text()}Environment=KEY=my secret\n")
    for words in ([], ["--uninstall"]):
        output = installed.refused(*words)
        assert (f"-{QUIET}" in output, "backup.key was edited" in output) == (True, True)
        assert "my secret" not in output
    output = installed.apply("--overwrite")
    assert output.index(f"-{QUIET}") < output.index("wrote")
    (copy,) = machine.path("/etc/kvraft/replaced").glob("*/etc/kvraft/kvraft.toml")
    assert (copy.read_text(), QUIET in config.read_text(), network.starts) == (edited, False, [NODES[1]])


def test_an_edit_that_was_copied_to_the_directory_is_applied(
    installed: Workstation, network: Network
) -> None:
    installed.append("node2/kvraft.toml", QUIET)
    shutil.copy(installed.chat / "node2/kvraft.toml", network[NODES[1]].path("/etc/kvraft"))
    installed.apply()
    assert network.starts == [NODES[1]]


def test_a_certificate_that_the_machine_renews_is_left_alone(
    installed: Workstation, network: Network
) -> None:
    kvraft("certs", "client", installed.chat, "public", f"--host={GATEWAY}")
    for name in ("server.pem", "server-key.pem"):
        (link := network[GATEWAY].path(f"/etc/kvraft/gateway-tls/{name}")).unlink()
        link.symlink_to(installed.chat / "public" / name)
    assert "server.pem is a symbolic link" in installed.refused()
    for name in ("server.pem", "server-key.pem"):
        (installed.chat / "gateway" / name).unlink()
    installed.apply()
    assert network[GATEWAY].path("/etc/kvraft/gateway-tls/server.pem").is_symlink()


def test_no_node_stops_while_another_is_unhealthy(installed: Workstation, network: Network) -> None:
    installed.append("node*/kvraft.toml", QUIET)
    network.fenced = {3}
    assert "majority; node 3 is down, behind or fenced. Correct that first" in installed.refused()
    network.fenced, network.unreachable = set(), {NODES[2]}
    network[NODES[2]].stop()
    assert "name the others after DIR: node1 node2 gateway" in installed.refused()
    assert "would lose its majority; node 3" in installed.refused("node1", "node2")
    network.unreachable = set()
    installed.apply()
    assert (network.starts, network.fewest_healthy) == (NODES[::-1], 2)


def test_unknown_health_is_not_taken_for_an_outage(installed: Workstation, network: Network) -> None:
    installed.append("node*/kvraft.toml", QUIET)
    for host in NODES:
        network[host].broken["admin.sock"] = -9, ""
    assert "node 1 could not be queried" in installed.refused()


def test_a_leader_that_cannot_be_queried_is_not_called_missing(
    installed: Workstation, network: Network
) -> None:
    installed.append("node2/kvraft.toml", QUIET)
    network[NODES[0]].broken["admin.sock"] = 1, "Permission denied"
    assert re.search("the leader, node 1, could not be queried.*Permission denied", installed.refused())
    network.unreachable = {NODES[0]}
    assert "the leader is node 1, whose machine is unreachable" in installed.refused("node2")
    network.wipe(NODES[2])
    assert "has no data, and the leader is node 1" in installed.refused("node3")


def test_an_edited_env_file_is_refused_without_showing_it(installed: Workstation, network: Network) -> None:
    (installed.chat / "node1/media.env").write_text("AWS_ACCESS_KEY_ID=id\n")
    installed.apply("node1")
    edited = {"node.env": NODES[0], "media.env": NODES[0], "gateway.env": GATEWAY}
    for name, host in edited.items():
        with network[host].path(f"/etc/kvraft/{name}").open("a") as file:
            file.write("KEY=secret\n")
    output = installed.refused()
    assert ([each for each in edited if f"{each} was edited" not in output], "secret" in output) == (
        [],
        False,
    )
    (installed.chat / "node1/media.env").unlink()
    assert "media.env has left the directory, but stays" in installed.apply("node1", "--overwrite")


def test_a_cell_without_a_majority_can_be_repaired(installed: Workstation, network: Network) -> None:
    installed.append("node*/kvraft.toml", QUIET)
    for host in NODES[1:]:
        network[host].stop()
    installed.apply()
    assert (network.starts, network.healthy()) == (NODES, {1, 2, 3})


def test_lost_machines_do_not_start_an_empty_cluster(installed: Workstation, network: Network) -> None:
    for host in NODES:
        network.wipe(host)
    assert "has no data, and no node of the cell is running" in installed.refused()
    installed.apply("--no-start")
    assert (network.starts, network[NODES[0]].enabled) == ([], set())
    for host in NODES:  # as a restore does
        network[host].start()
    network.sleep(10)
    installed.apply()
    assert network.starts == NODES


def test_a_removed_member_is_not_started_again(installed: Workstation, network: Network) -> None:
    network.members.remove(3)
    network[NODES[2]].stop()
    assert "node3 (10.0.0.3): it is no longer a member" in installed.refused()


def test_the_machines_of_another_deployment_are_refused(installed: Workstation, network: Network) -> None:
    def refusal(*words: str | Path) -> str:
        before = installed.snapshot()
        output = kvraft("apply", other, "--overwrite", *words, exit_code=2)
        assert installed.snapshot() == before
        return output

    other = installed.chat.with_name("other")
    kvraft("init", other, *NODES, "--cluster-name=chat")
    (other / "node1/new").unlink()
    assert "the machine has node1 of deployment" in refusal("--wheels", installed.wheels())
    installed.apply("--uninstall")
    assert "the machine has node1 of deployment" in refusal("--uninstall", "--delete-data")
    for host in NODES:
        shutil.rmtree(network[host].path("/etc/kvraft"))
    assert "has the data of another node" in refusal("--uninstall", "--delete-data")
    assert "has the data of another node" in installed.refused()
    installed.apply("--adopt-data")


def test_a_directory_without_a_marker_starts_no_empty_cluster(new: Workstation) -> None:
    for marker in new.chat.glob("node*/new"):  # as in 0.8.0
        marker.unlink()
    assert "If the node has never run" in new.refused("--wheels", new.wheels())


def test_a_node_does_not_leave_its_data_behind(installed: Workstation) -> None:
    config = installed.chat / "node1/kvraft.toml"
    config.write_text(config.read_text().replace("/var/lib/kvraft", "/srv/kvraft"))
    assert "its data is in /var/lib/kvraft" in installed.refused()


def test_the_software_does_not_change_under_a_running_process(new: Workstation) -> None:
    (new.chat / "gateway/host").write_text(NODES[0])
    new.apply("--wheels", new.wheels())
    for words in ("gateway", "--no-start"):
        assert "under its running kvraft.service" in new.refused(words, "--wheels", new.wheels("0.9.0"))


def test_a_gateway_is_not_installed_on_its_load_balancer(installed: Workstation, network: Network) -> None:
    kvraft("init", installed.chat, "--add=gateway", "10.0.2.2")
    network.wipe("10.0.2.2")
    network.wipe(GATEWAY)
    network[GATEWAY].path("/etc/machine-id").write_text("load balancer")
    assert "it was installed on another machine" in installed.refused()


def test_one_machine_cannot_have_two_gateways(installed: Workstation) -> None:
    kvraft("init", installed.chat, "--add=gateway", "10.0.2.2")
    (installed.chat / "gateway2/host").write_text(f"op@{GATEWAY}\n")
    assert "two subdirectories name this machine" in installed.refused()
    (installed.chat / "gateway2/host").write_text("-oProxyCommand=true\n")
    assert "the machine of gateway2 is unknown" in installed.refused()


def test_a_deployment_without_systemd_is_told_how_to_restart(new: Workstation, tmp_path: Path) -> None:
    kvraft("init", tmp_path / "local", "localhost")
    output = kvraft("apply", tmp_path / "local", "--wheels", new.wheels(), exit_code=2)
    assert "kvctl rolling-restart" in output

"""`kvraft apply` installs, and then changes only what differs."""

from __future__ import annotations

import errno
import os
import shutil
import stat
from pathlib import Path
from unittest.mock import AsyncMock

import pytest

from kvraft.api.invitation import Invitation
from kvraft.commands import init_command
from kvraft.commands.apply.agent.permissions import Permissions, find_wrong
from kvraft.commands.init import files
from kvraft.commands.init.additions import Existing, settings_of
from kvraft.commands.init.deployment import Address, Node
from kvraft.tls.authority import Authorities
from kvraft.version import __version__
from tests.unit.commands.apply.machines import Network
from tests.unit.commands.apply.systemd import UNKILLABLE_STOP_S
from tests.unit.commands.apply.workstation import GATEWAY, NODES, Workstation, kvraft

QUIET = 'log_level = "warning"'
SECRET = "whsec_" + "A" * 43 + "="
HOOK = 'hook_url = "http://127.0.0.1:9000/authorize"\nhook_secret_file = "{}/hook.secret"'
CREDENTIALS = "/run/credentials/kvraft-gateway.service"


def add_push_worker(station: Workstation, host: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Existing, "_push_token", AsyncMock(return_value="first"))
    kvraft("init", station.chat, "--add=push", host)


def add_node(chat: Path, node_id: int) -> None:
    address = Address(f"10.0.0.{node_id}", 7001)
    node = Node(
        directory=chat / f"node{node_id}", address=address, metrics_port=0, uses_systemd=True, id=node_id
    )
    invitation = Invitation(
        cluster_name="chat",
        cluster_id=1,
        node_id=node_id,
        client_address=str(address),
        peer_address=str(address.peer),
    )
    settings = settings_of(Existing(chat, None).nodes[0])
    copies = {"backup.key": (chat / "backup.key").read_bytes()}
    files.write_node(Authorities(chat), node, settings, copies, invitation=invitation.encode())


def test_bare_machines_are_installed_and_a_second_run_changes_nothing(
    new: Workstation, network: Network
) -> None:
    network[NODES[1]].path("/var/lib/kvraft/lost+found").mkdir(parents=True)
    output = new.apply("--wheels", new.wheels(), "--ssh-user=op")
    assert network.destinations == [f"op@{each}" for each in (*NODES, GATEWAY)]
    assert (network.healthy(), network[GATEWAY].readiness(443)[0]) == ({1, 2, 3}, 200)
    assert "node2 (op@10.0.0.2): started kvraft.service" in output
    node = network[NODES[0]]
    assert node.enabled == {"kvraft.service"}
    assert node.path("/mnt/backups").is_dir()
    assert node.path("/usr/local/bin/kvctl").is_symlink()
    modes = {
        stat.S_IMODE(machine.path(f"/etc/kvraft/{name}").stat().st_mode): name
        for machine, name in ((node, "tls"), (node, "backup.key"), (network[GATEWAY], "gateway.toml"))
    }
    assert modes == {0o700: "tls", 0o600: "backup.key", 0o644: "gateway.toml"}

    before, starts = new.snapshot(), list(network.starts)
    assert [new.apply(), new.apply("--wheels", new.wheels())] == ["Nothing to change.\n"] * 2
    assert (new.snapshot(), network.starts) == (before, starts)


def test_a_dry_run_names_the_same_changes_and_makes_none(new: Workstation, network: Network) -> None:
    def changes(output: str) -> list[list[str]]:
        lines = output.replace(": would ", ": ").splitlines()[:-1]
        return sorted([*each.split()[:2], each.split()[-1]] for each in lines if "): " in each)

    def compare(*words: str | Path) -> None:
        before, starts = new.snapshot(), list(network.starts)
        planned = new.apply(*words, "--dry-run")
        assert (new.snapshot(), network.starts) == (before, starts)
        assert changes(planned) == changes(new.apply(*words)) != []

    compare("--wheels", new.wheels())
    new.append("node1/kvraft.toml", QUIET)
    compare()
    compare("--uninstall")
    compare("--uninstall", "--delete-data")


def test_nodes_restart_one_at_a_time_and_the_leader_last(installed: Workstation, network: Network) -> None:
    network.leader_id = 2
    installed.append("node*/kvraft.toml", QUIET)
    installed.apply()
    assert (network.starts, network.fewest_healthy) == (["10.0.0.1", "10.0.0.3", "10.0.0.2"], 2)
    assert network.healthy() == {1, 2, 3}
    for host in NODES:
        assert QUIET.encode() in network[host].processes["kvraft.service"].files["kvraft.toml"]


def test_a_hook_reaches_a_running_gateway(installed: Workstation, network: Network) -> None:
    installed.append("gateway/gateway.toml", HOOK.format(CREDENTIALS))
    assert "hook.secret cannot be accessed: No such file" in installed.refused()
    for secret in (SECRET, SECRET.replace("AAA", "BBB")):
        (installed.chat / "gateway/hook.secret").write_text(secret)
        assert secret not in installed.apply()
        used = network[GATEWAY].processes["kvraft-gateway.service"].files
        assert (b"hook_url" in used["gateway.toml"], used["gateway-tls/hook.secret"]) == (
            True,
            secret.encode(),
        )
    assert network.starts == [GATEWAY] * 2


def test_a_secret_that_only_root_can_read_is_refused(installed: Workstation) -> None:
    (installed.chat / "gateway/hook.secret").write_text(SECRET)
    installed.append("gateway/gateway.toml", HOOK.format("/etc/kvraft/gateway-tls"))
    assert "the gateway could not read /etc/kvraft/gateway-tls/hook.secret" in installed.refused()


def test_renewal_restarts_only_the_gateway(
    installed: Workstation, network: Network, monkeypatch: pytest.MonkeyPatch
) -> None:
    add_push_worker(installed, NODES[0], monkeypatch)
    installed.apply()
    assert set(network[NODES[0]].processes) == {"kvraft.service", "kvraft-push.service"}
    assert any(network[NODES[0]].path("/opt/kvraft").glob("lib/*/*/http_ece"))
    key = network[NODES[0]].path("/etc/kvraft/tls/server.pem")
    key.chmod(0o640)
    kvraft("certs", "renew", installed.chat, "--days=400")
    (installed.chat / "push/token").write_text("second")
    installed.apply()
    assert network.starts == [NODES[0], GATEWAY]
    assert key.read_bytes() == (installed.chat / "node1/server.pem").read_bytes()
    assert stat.S_IMODE(key.stat().st_mode) == 0o640
    assert network[NODES[0]].path("/etc/kvraft/push/token").read_text() == "second"


def test_a_file_that_leaves_the_directory_leaves_the_machine(
    installed: Workstation, network: Network
) -> None:
    (secrets := installed.chat / "node1/media.env").write_text("AWS_ACCESS_KEY_ID=id\n")
    installed.apply()
    assert "media.env" in network[NODES[0]].processes["kvraft.service"].files
    secrets.unlink()
    assert "deleted /etc/kvraft/media.env" in installed.apply()
    assert "media.env" not in network[NODES[0]].processes["kvraft.service"].files


def test_endpoints_follow_the_replacement_of_all_nodes(
    installed: Workstation, network: Network, monkeypatch: pytest.MonkeyPatch
) -> None:
    chat = installed.chat
    add_push_worker(installed, "10.0.3.1", monkeypatch)
    config = chat / "gateway/gateway.toml"
    config.write_text(config.read_text().replace('endpoints = "', '# mine\nendpoints = "balancer:7001,'))
    for old, added in ((1, 4), (2, 5), (3, 6)):
        add_node(chat, added)
        network.members.add(added)
        installed.apply()
        network.members.remove(old)
        network.wipe(f"10.0.0.{old}")
        shutil.rmtree(chat / f"node{old}")
    installed.apply()
    nodes = "10.0.0.4:7001,10.0.0.5:7001,10.0.0.6:7001"
    used = network[GATEWAY].processes["kvraft-gateway.service"].files["gateway.toml"].decode()
    assert f'# mine\nendpoints = "balancer:7001,{nodes}"\n' in used
    assert used == config.read_text()
    assert (
        f'"{nodes}"'.encode() in network["10.0.3.1"].processes["kvraft-push.service"].files["push/push.toml"]
    )
    for role in ("admin", "service"):
        assert f"KVRAFT_ENDPOINTS={nodes}\n" in (chat / role / "endpoints").read_text()


def test_an_upgrade_and_its_rollback_switch_the_software_and_the_units(
    new: Workstation, network: Network
) -> None:
    unit = "[Service]\nUser=kvraft\n"
    old = new.wheels("0.9.0", {"commands/init/kvraft.service": unit, "machine/features.py": "LATEST = 8\n"})
    config = new.chat / "node1/kvraft.toml"
    config.write_text(config.read_text().replace("/mnt/backups", "/srv/backups"))
    new.append("node3/kvraft.service", "# mine")
    packaged = (new.chat / "node1/kvraft.service").read_text()
    network.feature_level = 8
    for wheels, version, text in (
        (old, "0.9.0", unit),
        (new.wheels(), __version__, packaged),
        (old, "0.9.0", unit),
    ):
        assert "node3/kvraft.service was edited, so it stays" in new.apply("--wheels", wheels)
        first, third = (network[NODES[each]].processes["kvraft.service"] for each in (0, 2))
        assert (first.version, first.unit, third.unit) == (version, text, f"{packaged}# mine\n")
        assert network[GATEWAY].processes["kvraft-gateway.service"].version == version
    assert network.fewest_healthy == 2

    outdated = shutil.copytree(new.chat, new.chat.with_name("copy"))
    new.apply("--wheels", new.wheels())
    assert "choose with --wheels" in kvraft("apply", outdated, exit_code=2)
    network.feature_level = 9
    assert "was finalized" in new.refused("--wheels", old)


def test_a_cluster_below_level_8_is_upgraded_only_while_it_is_stopped(
    new: Workstation, network: Network
) -> None:
    network.feature_level = 7
    new.apply("--wheels", new.wheels("0.9.0", {"machine/features.py": "LATEST = 8\n"}))
    assert "Stop all nodes" in new.refused("--wheels", new.wheels())

    for host in NODES:
        del network[host].processes["kvraft.service"]
    new.apply("node1", "node2", "node3", "--wheels", new.wheels())
    assert [network.version_of(each) for each in (1, 2, 3)] == [__version__] * 3


def test_the_previous_build_stays_so_that_a_rollback_needs_no_index(
    installed: Workstation, network: Network
) -> None:
    machine, store = network[NODES[0]], installed.chat / "wheels"
    installed.apply("node1", "--wheels", installed.wheels(changed={"second": ""}))
    second = shutil.copytree(store, installed.chat.with_name("second"))
    installed.apply("node1", "--wheels", installed.wheels(changed={"third": ""}))
    installed.apply("node1")
    assert len(list(machine.path("/opt/kvraft-builds").iterdir())) == 2
    machine.broken["pip"] = 1, "No matching distribution found"
    assert "restarted kvraft.service" in installed.apply("node1", "--wheels", second)


def test_wrong_owners_and_modes_are_repaired(installed: Workstation, network: Network) -> None:
    node, gateway = network[NODES[0]], network[GATEWAY]
    modes = {
        node.path("/etc/kvraft/backup.key"): (0o644, 0o600),
        node.path("/etc/kvraft/tls/server.pem"): (0o640, 0o640),
        node.path("/etc/systemd/system/kvraft.service"): (0o666, 0o644),
        gateway.path("/etc/kvraft"): (0o700, 0o755),
        gateway.path("/etc/kvraft/gateway.toml"): (0o600, 0o644),
    }
    for path, (mode, _) in modes.items():
        path.chmod(mode)
    shared = node.path("/etc/kvraft/tls/server.pem")
    node.groups[shared] = "kvraft"
    owners = {"kvraft.toml": "root", "tls": "root", "tls/peer-key.pem": "op", "tls/server.pem": "root"}
    node.other_owners = {node.path(f"/etc/kvraft/{name}"): user for name, user in owners.items()}
    assert "would repair the owner or mode of /etc/kvraft/{backup.key," in installed.apply("--dry-run")
    assert len(node.other_owners) == len(owners)
    installed.apply()
    assert [stat.S_IMODE(each.stat().st_mode) for each in modes] == [mode for _, mode in modes.values()]
    assert (node.other_owners, network.starts) == ({shared: "root"}, [])
    assert installed.apply() == "Nothing to change.\n"


def test_a_file_that_its_owner_cannot_read_needs_a_repair(installed: Workstation, network: Network) -> None:
    """It does not run the command, which reads such a file as root."""
    node, files = network[NODES[0]], {"/etc/kvraft/node.env": Permissions(owner="kvraft", mode=0o600)}
    assert find_wrong(node, files, []) == []
    node.path("/etc/kvraft/node.env").chmod(0o200)
    assert find_wrong(node, files, []) == list(files)


def test_a_unit_that_only_root_can_read_stays_so(installed: Workstation, network: Network) -> None:
    network[NODES[0]].path("/etc/systemd/system/kvraft.service").chmod(0o600)
    assert installed.apply() == "Nothing to change.\n"


def test_a_unit_of_another_user_is_repaired(installed: Workstation, network: Network) -> None:
    node = network[NODES[0]]
    node.other_owners = {node.path("/etc/systemd/system/kvraft.service"): "op"}
    installed.apply()
    assert node.other_owners == {}


def test_a_linked_directory_keeps_its_owner_and_mode(installed: Workstation, network: Network) -> None:
    node = network[NODES[0]]
    link, shared = node.path("/etc/kvraft/tls"), node.path("/etc/certificates")
    link.symlink_to(link.rename(shared))
    shared.chmod(0o750)
    node.other_owners = {link: "certbot", shared: "certbot"}
    assert installed.apply() == "Nothing to change.\n"
    assert stat.S_IMODE(shared.stat().st_mode) == 0o750


@pytest.mark.parametrize("endpoints", ["10.0.0.3:7001", '"$OTHERS,10.0.0.1:7001,10.0.0.3:7001"'])
def test_an_env_file_that_keeps_a_former_node_is_no_success(
    installed: Workstation, network: Network, endpoints: str
) -> None:
    (file := installed.chat / "service/env").write_text(f"KVRAFT_ENDPOINTS={endpoints}\n")
    network.members.remove(3)
    shutil.rmtree(installed.chat / "node3")
    assert f"line 1 of {file} names a former node" in installed.apply(exit_code=1)
    assert network.starts == [GATEWAY]
    file.write_text('# not 10.0.0.3:7001\nKVRAFT_ENDPOINTS="$OTHERS,10.0.0.1:7001"\n')
    installed.apply()


def test_hung_storage_is_reported_although_a_restart_ends_its_alarm(
    installed: Workstation, network: Network
) -> None:
    installed.append("node*/kvraft.toml", QUIET)
    network[NODES[1]].hung_mounts.add("/mnt/backups")
    warnings = [each for each in installed.apply().splitlines() if "warning" in each]
    assert warnings == [
        f"node2 ({NODES[1]}): warning: /mnt/backups does not respond; check its mount and its file server"
    ]
    assert sorted(network.starts) == NODES


def test_a_node_that_survives_sigkill_is_restarted(installed: Workstation, network: Network) -> None:
    installed.append("node*/kvraft.toml", QUIET)
    network[NODES[1]].stop_s = UNKILLABLE_STOP_S
    installed.apply()
    assert sorted(network.starts) == NODES


def test_a_failed_restart_spares_the_others_and_is_resumed(installed: Workstation, network: Network) -> None:
    installed.append("node*/kvraft.toml", QUIET)
    network[NODES[1]].crashes = True
    for _ in range(2):
        output = installed.apply(exit_code=1)
        assert "node2 (10.0.0.2): kvraft.service has failed" in output
        assert "the address is in use" in output
    assert network.healthy() == {1, 3}
    network[NODES[1]].crashes = False
    installed.apply()
    assert (network.starts, network.fewest_healthy) == ([*[NODES[1]] * 3, NODES[2], NODES[0]], 2)


def test_a_restart_that_was_interrupted_is_not_forgotten(installed: Workstation, network: Network) -> None:
    installed.append("gateway/gateway.toml", QUIET)
    network[GATEWAY].broken["systemctl stop"] = 1, "Connection timed out"
    installed.apply(exit_code=1)
    network[GATEWAY].broken.clear()
    assert "restarted kvraft-gateway.service" in installed.apply()


def test_an_interrupted_change_is_completed_or_undone(installed: Workstation, network: Network) -> None:
    machine, config = network[NODES[0]], installed.chat / "node1/kvraft.toml"
    original = config.read_text()
    installed.append("node1/kvraft.service", "# mine")
    machine.broken["daemon-reload"] = 1, "Connection timed out"
    for text in (original.replace("/mnt/backups", "/srv/backups"), original):
        config.write_text(text)
        assert "Connection timed out" in installed.apply("node1", exit_code=1)
    assert machine.path("/srv/backups").is_dir()
    machine.broken.clear()
    installed.apply("node1")
    process = machine.processes["kvraft.service"]
    assert (process.unit.endswith("# mine\n"), process.files["kvraft.toml"]) == (True, original.encode())


def test_the_way_back_from_an_interrupted_upgrade_restarts_all_processes_of_a_machine(
    new: Workstation, network: Network
) -> None:
    machine, current = network[NODES[0]], new.wheels()
    (new.chat / "gateway/host").write_text(NODES[0])
    new.apply("--wheels", current)
    machine.broken["systemctl stop"] = 1, "Connection timed out"
    new.apply("node1", "gateway", "--wheels", new.wheels("0.9.0"), exit_code=1)
    machine.broken.clear()
    machine.stop("kvraft-gateway.service")  # it crashes, and returns with the other software
    machine.start("kvraft-gateway.service")
    new.apply("--wheels", current)
    assert {each.version for each in machine.processes.values()} == {__version__}


def test_a_gateway_that_is_not_ready_is_no_success(installed: Workstation) -> None:
    config = installed.chat / "gateway/gateway.toml"
    config.write_text(config.read_text().replace("10.0.0.", "10.9.9."))
    for _ in range(2):
        assert "not ready within 300 s: /readyz returns 503" in installed.apply(exit_code=1)


def test_the_directory_of_an_unmounted_backup_volume_is_not_created(
    installed: Workstation, network: Network
) -> None:
    shutil.rmtree(backups := network[NODES[0]].path("/mnt/backups"))
    installed.append("node1/kvraft.toml", QUIET)
    installed.apply()
    assert not backups.exists()


@pytest.mark.parametrize(("code", "exit_code"), [(errno.EXDEV, 0), (errno.EBUSY, 1)], ids=["image", "mount"])
def test_an_installation_that_cannot_be_renamed_is_kept(
    new: Workstation, network: Network, monkeypatch: pytest.MonkeyPatch, code: int, exit_code: int
) -> None:
    def rename(source: Path, target: Path, usual=os.rename) -> None:
        if Path(source) == earlier:
            raise OSError(code, os.strerror(code))
        usual(source, target)

    (earlier := network[NODES[0]].path("/opt/kvraft")).mkdir()
    (earlier / "mine").touch()
    monkeypatch.setattr(os, "rename", rename)
    new.apply("--wheels", new.wheels(), exit_code=exit_code)
    assert len(list(earlier.parent.glob("kvraft*/mine"))) == 1


def test_a_new_admin_socket_rolls_without_reloading_systemd(installed: Workstation, network: Network) -> None:
    for file in installed.chat.glob("node*/kvraft.toml"):
        file.write_text(file.read_text().replace("admin.sock", "other.sock"))
    systemd = network[NODES[0]].systemd
    reloads = systemd.reloads
    installed.apply()
    assert (sorted(network.starts), network.fewest_healthy, systemd.reloads) == (NODES, 2, reloads)


def test_a_writable_path_that_was_added_to_a_unit_stays(installed: Workstation, network: Network) -> None:
    installed.append("node1/kvraft.service", "ReadWritePaths=/srv/exports")
    installed.apply()
    assert "ReadWritePaths=/srv/exports" in network[NODES[0]].processes["kvraft.service"].unit


def test_a_bad_change_spares_the_last_working_gateway(installed: Workstation, network: Network) -> None:
    kvraft("init", installed.chat, "--add=gateway", "10.0.2.2")
    for file in installed.chat.glob("gateway*/gateway.toml"):
        file.write_text(file.read_text().replace("10.0.0.", "10.9.9."))
    installed.apply(exit_code=1)
    assert (network.starts, network[GATEWAY].readiness(443)[0]) == (["10.0.2.2"], 200)


def test_a_new_site_gets_the_software_before_its_restore(new: Workstation, network: Network) -> None:
    flags = {"wheels": new.wheels(), "ssh_user": "op", "dry_run": False}
    init_command._install(Existing(new.chat, None), flags)
    assert (network.destinations, network.starts) == ([f"op@{each}" for each in NODES], [])
    assert network[NODES[2]].path("/opt/kvraft/bin/kvraft").exists()

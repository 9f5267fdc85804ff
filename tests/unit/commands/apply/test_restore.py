"""`kvraft init --restore` on machines. tests/docs/test_restoring.py restores real data."""

from __future__ import annotations

import errno
import os
from pathlib import Path

import click
import pytest
from click.testing import CliRunner

from kvraft.commands.apply import readiness
from kvraft.commands.apply.agent import restore
from kvraft.commands.apply.agent.system import System
from kvraft.commands.main import main
from tests.unit.commands.apply.machines import FIRST_CLUSTER, RESTORED_CLUSTER, Network
from tests.unit.commands.apply.test_changes import QUIET, add_node
from tests.unit.commands.apply.workstation import NODES, Workstation, kvraft


def run(station: Workstation, *words: str, exit_code: int = 0) -> str:
    return kvraft("init", station.chat, "--restore=latest", *words, exit_code=exit_code)


def tokens(station: Workstation, pattern: str = "token") -> list[str]:
    return [each.read_text() for each in sorted(station.chat.glob(f"*/{pattern}"))]


def refused(station: Workstation, network: Network, *words: str) -> str:
    """Returns the output of a restore that must stop and change nothing."""
    before, processes = station.snapshot(), [dict(network[each].processes) for each in NODES]
    output = run(station, *words, exit_code=2)
    assert station.snapshot() == before
    assert [network[each].processes for each in NODES] == processes
    return output


@pytest.mark.parametrize("place", ["kvraft.toml", "node.env", "media.env", "drop-in"])
def test_each_node_is_restored_in_its_own_data_directory(
    new: Workstation, network: Network, place: str
) -> None:
    if place == "kvraft.toml":
        new.edit("node1/kvraft.toml", "/var/lib/kvraft", "/srv/kvraft")
    elif place == "drop-in":
        new.apply("node1", "--no-start", "--wheels", new.wheels())
        network[NODES[0]].add_drop_in("Environment=KVRAFT_DATA_DIR=/srv/kvraft")
    else:
        with (new.chat / "node1" / place).open("a") as file:
            file.write("KVRAFT_DATA_DIR=/srv/kvraft\n")
    new.apply("node1", "node2", "node3", "--wheels", new.wheels())
    run(new)
    assert [network.cluster_of(each) for each in (1, 2, 3)] == [RESTORED_CLUSTER] * 3
    assert len(list(network[NODES[0]].path("/srv/kvraft").glob("replaced-*/log/*"))) == 1
    assert not network[NODES[0]].path("/var/lib/kvraft").exists()


def test_the_earlier_tokens_stay_beside_the_new_ones(installed: Workstation) -> None:
    before = tokens(installed)
    run(installed)
    assert set(tokens(installed)).isdisjoint(before)
    assert tokens(installed, "token.*") == before


def test_a_restore_logs_in_as_apply_does(installed: Workstation, network: Network) -> None:
    network.destinations.clear()
    run(installed, "--dry-run")
    run(installed, "--dry-run", "--ssh-user=op")
    assert network.destinations == [*NODES, *(f"op@{each}" for each in NODES)]


def test_a_dry_run_changes_nothing(installed: Workstation, network: Network) -> None:
    before = installed.snapshot()
    assert "Plan for cell 0: History" in run(installed, "--dry-run")
    assert (installed.snapshot(), network.starts) == (before, [])


def test_the_restore_gets_the_variables_and_groups_of_the_node(
    installed: Workstation, network: Network
) -> None:
    machine = network[NODES[0]]
    machine.path("/etc/kvraft/media.env").write_text("AWS_SECRET_ACCESS_KEY=a$b c\n")
    machine.add_drop_in('SupplementaryGroups=backups\nEnvironment="AWS_REGION=far away"')
    run(installed)
    words, variables = machine.restores[-1]
    assert "--supp-group=backups" in words
    assert variables["AWS_SECRET_ACCESS_KEY"] == "a$b c"
    assert variables["AWS_REGION"] == "far away"


def test_a_node_that_keeps_its_cluster_fails_the_restore_and_spares_the_tokens(
    installed: Workstation, network: Network
) -> None:
    before = tokens(installed)
    network[NODES[2]].reported_cluster = FIRST_CLUSTER
    output = run(installed, exit_code=1)
    assert f"node3 ({NODES[2]}): it has not joined the restored cluster {RESTORED_CLUSTER}" in output
    assert f"needs {installed.chat}/admin/token.restored" in output
    assert tokens(installed) == before
    pending = tokens(installed, "token.restored")

    network[NODES[2]].reported_cluster = None
    run(installed)
    assert sorted(tokens(installed, "token.*")) == sorted([*before, *pending])
    assert len(list(network[NODES[2]].path("/var/lib/kvraft").glob("replaced-*/log"))) == 2


def test_a_node_that_does_not_start_fails_the_restore(installed: Workstation, network: Network) -> None:
    before = tokens(installed)
    network[NODES[1]].crashes = True
    assert "kvraft.service has failed" in run(installed, exit_code=1)
    assert tokens(installed) == before


@pytest.mark.parametrize(("command", "host"), [("--dry-run", 0), ("config check", 2), ("systemctl show", 2)])
def test_a_failed_check_stops_nothing(
    installed: Workstation, network: Network, command: str, host: int
) -> None:
    network[NODES[host]].broken[command] = 5, "the cause"
    assert "the cause" in refused(installed, network)


def test_unreachable_empty_and_outdated_machines_are_refused(
    installed: Workstation, network: Network
) -> None:
    network.unreachable = {NODES[2]}
    assert f"node3 ({NODES[2]}): the SSH connection failed" in refused(installed, network)
    network.unreachable = set()
    network.wipe(NODES[2])
    installed.append("node2/kvraft.toml", QUIET)
    output = refused(installed, network)
    assert f"node2 ({NODES[1]}): /etc/kvraft/kvraft.toml is not the one in" in output
    assert f"node3 ({NODES[2]}): the machine has no node yet" in output


def test_a_log_that_is_linked_to_another_disk_is_refused(installed: Workstation, network: Network) -> None:
    log = network[NODES[1]].path("/var/lib/kvraft/log")
    log.symlink_to(log.rename(network[NODES[1]].path("/fast-disk")))
    assert "/var/lib/kvraft/log is a mount point or a link" in refused(installed, network)


def test_a_node_that_runs_with_other_data_is_refused(installed: Workstation, network: Network) -> None:
    network[NODES[1]].add_drop_in("Environment=KVRAFT_DATA_DIR=/srv/later")  # it has not restarted since
    assert "running, but not with the data in /srv/later" in refused(installed, network)


@pytest.mark.parametrize("result", [(5, "the disk is full"), (0, "Usage: kvraft restore")])
def test_a_failure_before_the_swap_restarts_the_nodes_with_their_data(
    installed: Workstation, network: Network, result: tuple[int, str]
) -> None:
    before = installed.snapshot("chat")
    network[NODES[0]].broken["--data-dir"] = result
    assert "No data was replaced" in run(installed, exit_code=2)
    assert [network.cluster_of(each) for each in (1, 2, 3)] == [FIRST_CLUSTER] * 3
    assert installed.snapshot("chat") == before


def test_a_node_that_joined_becomes_a_founder_and_nothing_is_left_to_apply(
    installed: Workstation, network: Network
) -> None:
    add_node(installed.chat, 4)
    network.members.add(4)
    installed.apply()
    run(installed)
    used = network["10.0.0.4"].processes["kvraft.service"].files
    assert b"KVRAFT_JOIN" not in used["node.env"]
    assert b"10.0.0.4:7002" in network[NODES[0]].processes["kvraft.service"].files["kvraft.toml"]
    assert installed.apply() == "Nothing to change.\n"


def test_lost_machines_are_restored(installed: Workstation, network: Network) -> None:
    for host in NODES:
        network.wipe(host)
    installed.apply("--no-start")
    run(installed)
    assert [network[each].enabled for each in NODES] == [{"kvraft.service"}] * 3
    assert installed.apply() == "Nothing to change.\n"


def test_a_restore_replaces_only_the_nodes_own_files(tmp_path: Path) -> None:
    own, others = ["CELL", "REMOVED", "log/old", "state/old"], ["backups/base", "files/photo", "media/photo"]
    restored = ["FORMAT", "log/new", "state/new"]
    for name in ("FORMAT", *own, *others, *(f"restored/{each}" for each in restored)):
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).touch()
    node = restore.Setup(
        program=[], user=None, groups=[], config="", variables={}, data_directory=os.fspath(tmp_path)
    )
    restore.swap(System(), node, "replaced-1", is_staged=True)
    found = {str(each.relative_to(tmp_path)) for each in tmp_path.rglob("*") if each.is_file()}
    assert found == {*restored, *others, *(f"replaced-1/{each}" for each in ("FORMAT", *own))}


def test_an_interrupt_after_the_swap_names_the_pending_tokens(
    installed: Workstation, monkeypatch: pytest.MonkeyPatch
) -> None:
    def interrupt(*_: object) -> None:
        raise KeyboardInterrupt

    monkeypatch.setattr(readiness, "wait_for_cluster_id", interrupt)
    assert f"needs {installed.chat}/admin/token.restored" in run(installed, exit_code=1)


def test_a_refused_second_run_leaves_the_tokens_of_the_first(
    installed: Workstation, network: Network
) -> None:
    network[NODES[2]].reported_cluster = FIRST_CLUSTER
    run(installed, exit_code=1)
    pending = tokens(installed, "token.restored")
    network[NODES[0]].broken["--data-dir"] = 5, "the disk is full"
    run(installed, exit_code=2)
    assert tokens(installed, "token.restored") == pending


def test_a_lost_report_does_not_deny_the_restore(
    installed: Workstation, monkeypatch: pytest.MonkeyPatch
) -> None:
    echo = click.echo

    def echo_to_closed_pipe(text: str, **options: bool) -> None:
        if "All tokens were revoked" in text:
            raise BrokenPipeError(errno.EPIPE, "Broken pipe")
        echo(text, **options)

    monkeypatch.setattr(click, "echo", echo_to_closed_pipe)
    result = CliRunner().invoke(main, ["init", str(installed.chat), "--restore=latest"])
    assert result.exit_code != 2
    assert "No data was replaced" not in result.output


@pytest.mark.parametrize("variable", ["KVRAFT_DATA_DIR", "KVRAFT_NODE_ID", "KVRAFT_CELL"])
def test_without_systemd_a_variable_that_overrides_one_node_is_refused(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, variable: str
) -> None:
    """`kvraft serve` in the same shell would not use the restored data."""
    kvraft("init", tmp_path / "chat", "localhost")
    monkeypatch.setenv(variable, "2")
    assert f"{variable} overrides" in kvraft("init", tmp_path / "chat", "--restore=latest", exit_code=2)

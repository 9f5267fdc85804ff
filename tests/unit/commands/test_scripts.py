"""The shell scripts and the template unit: a data disk, a shared machine, and checks that cannot run."""

from __future__ import annotations

import os
import re
import shlex
import subprocess
import sys
from pathlib import Path

import pytest

from kvraft.commands.init import restoring
from kvraft.commands.init.additions import Existing, read_variables
from kvraft.commands.init.unit_storage import DISABLED
from tests.docs.blocks import ROOT
from tests.docs.systemd_hosts import Hosts
from tests.unit.commands.test_init import contents, init

pytestmark = pytest.mark.needs("tar")


@pytest.fixture
def chat(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A deployment whose machine `a` has a new disk for its data."""
    init(tmp_path / "chat", "a")
    monkeypatch.setenv("PATH", f"{Hosts(tmp_path).programs}:{os.environ['PATH']}")
    (tmp_path / "a/var/lib/kvraft/lost+found").mkdir(parents=True)
    return tmp_path / "chat"


def run(chat: Path, script: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run([chat / "node1" / script, "root@a"], capture_output=True, text=True, check=False)


def replace_program(chat: Path, name: str, code: str) -> None:
    (program := chat.parent / "bin" / name).write_text(f"#!/bin/sh\n{code}\n")
    program.chmod(0o700)


def test_a_new_disk_is_empty_but_an_unreadable_one_is_not(chat: Path) -> None:
    replace_program(chat, "ls", "exit 2")
    assert "cannot be listed" in run(chat, "install.sh").stderr
    (chat.parent / "bin/ls").unlink()
    (data := chat.parent / "a/var/lib/kvraft/FORMAT").touch()
    assert "already contains data" in run(chat, "install.sh").stderr
    data.unlink()
    assert run(chat, "install.sh").returncode == 0


@pytest.mark.skipif(sys.platform != "linux", reason="it follows links to the directories of Linux")
@pytest.mark.parametrize(
    ("target", "disabled"),
    [("/var/lib", ["ReadOnlyPaths=-/var/lib"]), ("/usr/lib", ["ProtectSystem=full"]), ("/var", [])],
)
def test_the_unit_follows_a_symbolic_link_to_the_storage(
    chat: Path, target: str, disabled: list[str]
) -> None:
    (chat.parent / "a/mnt").mkdir()
    (chat.parent / "a/mnt/backups").symlink_to(target)
    assert run(chat, "install.sh").returncode == 0
    unit = (chat.parent / "a/etc/systemd/system/kvraft.service").read_text()
    assert re.findall(f"(?m)^{DISABLED}(.*)", unit) == disabled


def test_a_restore_gives_a_new_disk_to_the_node(chat: Path) -> None:
    assert run(chat, "install.sh").returncode == 0
    replace_program(chat, "install", 'echo "$@"')
    replace_program(chat, "runuser", "true")
    printed = restoring._Machines("root").run(Existing(chat, None).nodes[0], "plan")
    assert printed == f"-d -m 700 -o kvraft {chat.parent}/a/var/lib/kvraft\n"


def test_a_node_is_not_taken_for_stopped_if_systemctl_fails(chat: Path) -> None:
    assert run(chat, "install.sh").returncode == 0
    replace_program(chat, "systemctl", "exit 1")
    assert "the step `status` failed" in init(chat, "--restore=latest").output


def test_a_restore_that_cannot_log_in_names_the_user_and_the_flag(chat: Path) -> None:
    (chat.parent / "workstation-bin/ssh").write_text("#!/bin/sh\nexit 255\n")
    assert "`ssh root@a` did. --ssh-user" in init(chat, "--restore=latest").output


def test_a_restore_leaves_node_env_equal_on_both_sides(chat: Path) -> None:
    assert run(chat, "install.sh").returncode == 0
    (node,), members = Existing(chat, None).nodes, "1=a:7001,a:7002 4=b:7001,b:7002"
    restoring._Machines("root").run(node, "swap", "replaced-1", "1", members)
    restoring._set_founder_variables(node, members)
    installed = (chat.parent / "a/etc/kvraft/node.env").read_text().replace(f"{chat.parent}/a/", "/")
    assert (installed, Existing(chat, None).nodes) == ((chat / "node1/node.env").read_text(), [node])


def test_a_renewal_installs_nothing_that_it_could_not_compare(chat: Path) -> None:
    assert run(chat, "install.sh").returncode == 0
    for file in (chat / "node1/client-ca.pem", chat.parent / "a/etc/kvraft/tls/client-ca.pem"):
        file.write_text(f"not a certificate: {file}")
    before = contents(chat.parent / "a/etc")
    assert "client-ca.pem cannot be read" in run(chat, "renew.sh").stderr
    replace_program(chat, "cmp", "exit 127")
    assert "cannot be compared" in run(chat, "renew.sh").stderr
    assert contents(chat.parent / "a/etc") == before


@pytest.mark.parametrize("has_cell_0", [True, False])
def test_a_further_cell_does_not_take_the_addresses_of_cell_0(chat: Path, has_cell_0: bool) -> None:
    etc, unit = chat / "node1", (ROOT / "deploy/systemd/kvraft@.service").read_text().replace("\\\n", " ")
    (etc / "node.env").write_text(f"{(etc / 'node.env').read_text()}KVRAFT_LOG_LEVEL=debug\n")
    if not has_cell_0:
        (etc / "kvraft.toml").unlink()
    unit = unit.replace("%i", "1").replace("$$", "$").replace("cd /etc/kvraft", "cd .")
    unit = re.sub("/(etc/kvraft|run)/", "", unit)
    for command in re.findall(r"(?m)^ExecStartPre=\+(.*)", unit):
        subprocess.run(shlex.split(command), cwd=etc, check=True)
    variables: dict[str, str] = {}
    for name in re.findall("(?m)^EnvironmentFile=-(.*)", unit):
        variables |= read_variables(etc / name) if (etc / name).exists() else {}
    shared = {"KVRAFT_NODE_ID": "1", "KVRAFT_LOG_LEVEL": "debug"}
    assert variables == (shared if has_cell_0 else read_variables(etc / "node.env"))

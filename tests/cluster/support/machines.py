"""The installation of docs/operating/operations.md on one host, for running the documented commands.

Each machine is a directory and a pair of loopback ports. `systemctl` is emulated, and commands that change
the user or a file's owner are reduced to the current user.
"""

from __future__ import annotations

import os
import re
import shlex
import shutil
import signal
import subprocess
import sys
from pathlib import Path

from kvraft.local.child_nodes import loopback_members
from kvraft.restore.terminal import WORDS
from tests.cluster.support.harness import PATIENCE_S, until
from tests.docs.blocks import blocks_in_manual
from tests.docs.running import commands_of, looks_like, without_ssh
from tests.support.launcher import relay


def _environment() -> dict[str, str]:
    return {"PATH": relay.path(), "LANG": "C.UTF-8"}


def documented(page: str, marker: str) -> str:
    """Returns the first code block of a page that contains `marker`."""
    return next(block.code for block in blocks_in_manual(f"operating/{page}") if marker in block.code)


class Machines:
    """The machines 10.0.0.1 to 10.0.0.4, and an operator's shell."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self._members = loopback_members(4)
        self._nodes: dict[int, subprocess.Popen[bytes]] = {}
        self._exports = [self._localize("export KVRAFT_ENDPOINTS=10.0.0.1:7001,10.0.0.2:7001,10.0.0.3:7001")]

    def close(self) -> None:
        self.destroy(*self._nodes)
        for log in sorted(self.root.glob("*/log")):
            print(log, *log.read_text().splitlines()[-15:], sep="\n")  # pytest shows it on failure

    def install(self, machine: int) -> None:
        """Installs the documented configuration, and the certificates issued for the machine."""
        home = self.root / str(machine)
        shutil.copytree(self.root / "certs" / f"node{machine}", home / "etc" / "tls")
        (home / "run").mkdir()
        tls = documented("tls.md", "peer_tls_ca_file = ")
        config = re.sub(r"(?m)^insecure = .*", tls, documented("operations.md", "initial_members"))
        (home / "etc" / "kvraft.toml").write_text(self._localize(config, machine))
        (home / "etc" / "node.env").write_text(f"KVRAFT_NODE_ID={machine}\n")

    def start(self, machine: int, command: str = "") -> None:
        """Starts a node as the systemd unit does, or with `command` alone. Does not wait."""
        home = self.root / str(machine)
        variables = [] if command else (home / "etc" / "node.env").read_text().split()
        command = self._localize(command or "kvraft serve --config /etc/kvraft/kvraft.toml", machine)
        with (home / "log").open("wb") as log:
            self._nodes[machine] = subprocess.Popen(
                [sys.executable, "-m", *shlex.split(command), "--segment-bytes=4194304", "--stop-at-eof"],
                env=_environment() | dict(each.split("=") for each in variables),
                stdin=subprocess.PIPE,
                stderr=log,
            )

    def wait_started(self, machine: int) -> None:
        log = self.root / str(machine) / "log"
        until(lambda: "serving" in log.read_text(), f"node {machine} starts")

    def destroy(self, *machines: int) -> None:
        """Kills the nodes and deletes their data."""
        for machine in machines:
            with self._nodes.pop(machine) as node:
                node.kill()
            shutil.rmtree(self.root / str(machine) / "var", ignore_errors=True)

    def follow(self, block: str, machine: int = 1) -> str:
        """Runs a console block and compares the output with the page. Returns the last command's output."""
        printed = ""
        for command, shown in commands_of(block):
            printed = self.run(command, machine)
            assert looks_like(self._localize(shown, machine), printed), f"{command} prints\n{printed}"
        return printed

    def run(self, command: str, machine: int = 1) -> str:
        """Runs one command, which must succeed, and returns its output."""
        command = self._localize(without_ssh(command), machine)
        match command.split():
            case ["export", *_]:
                self._exports.append(command)
            case ["systemctl", action, "kvraft"]:
                if action in {"stop", "restart"}:
                    with self._nodes.pop(machine) as node:
                        node.terminate()
                        assert node.wait(PATIENCE_S) == 0
                if action in {"start", "restart"}:
                    self.start(machine)
                    self.wait_started(machine)
            case _:
                return self._shell(command)
        return ""

    def _shell(self, command: str) -> str:
        patient = f'kvctl() {{ command kvctl --timeout {PATIENCE_S} "$@"; }}'
        with subprocess.Popen(
            ["bash", "-euc", "\n".join([patient, *self._exports, command])],
            cwd=self.root,
            env=_environment(),
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            umask=0o022,
            start_new_session=True,
        ) as shell:
            try:
                printed, _ = shell.communicate(f"{WORDS}\n", timeout=2 * PATIENCE_S)
            except subprocess.TimeoutExpired:
                os.killpg(shell.pid, signal.SIGKILL)
                printed, _ = shell.communicate()
        assert shell.returncode == 0, f"{command}: exit {shell.returncode}\n{printed[-2_000:]}"
        return printed

    def _localize(self, text: str, machine: int = 1) -> str:
        for number, member in self._members.items():
            text = text.replace(f"10.0.0.{number}:7001", member.client_address)
            text = text.replace(f"10.0.0.{number}:7002", member.peer_address)
        text = re.sub(r"10\.0\.0\.(\d+|\$i)", "127.0.0.1", text)
        text = re.sub(r"/(etc|run|var)(?:/lib)?/kvraft", rf"{self.root}/{machine}/\1", text)
        text = re.sub(r"(chown|-o) kvraft\b", rf"\1 {os.getuid()}", text)
        return text.replace("/mnt/backups", str(self.root))

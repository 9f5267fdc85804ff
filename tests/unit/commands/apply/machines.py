"""Machines for `kvraft apply`, whose agent runs in this process. tests/deploy/machines has real ones.

Files are real, below a directory for each machine, and so are the checks of configurations. systemd, pip,
owners and the nodes' health are imitated. A process uses only the files and the software that it had at its
start, and a node needs time to catch up.
"""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
import sys
import threading
import zipfile
from collections.abc import Mapping, Sequence
from pathlib import Path

import pytest
from click.testing import CliRunner

from kvraft.commands.apply import cell, readiness, site, wheels
from kvraft.commands.apply.agent import server
from kvraft.commands.apply.agent.node_status import Member, Status
from kvraft.commands.apply.agent.system import MachineError, System
from kvraft.commands.apply.connection import Connection
from kvraft.commands.main import main
from kvraft.machine import features
from kvraft.storage.data_directory import DataDirectory
from kvraft.storage.errors import DataDirectoryError
from kvraft.version import __version__
from tests.unit.commands.apply.systemd import EXIT_UNAVAILABLE, EXIT_USAGE, Process, Systemd

CATCH_UP_S = 3.0
_PACKAGES = {"gateway": "yaml", "console": "jinja2", "push": "http_ece", "tracing": "opentelemetry"}

OWN_GROUP = 900
"""The ID of every process's user and group."""
ROOT_MOUNTS = "/dev/sda1 / ext4 rw 0 0\nproc /proc proc rw 0 0\n"
MOUNTS = ROOT_MOUNTS + "/dev/sdb1 /mnt ext4 rw 0 0\n/dev/sdc1 /srv ext4 rw 0 0\n"


class Network:
    """One cell, in which the node N is on the machine 10.0.0.N. It also serves as the module `time`."""

    def __init__(self, root: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        monkeypatch.setattr(site, "Connection", self.connect)
        monkeypatch.setattr(wheels, "own_pip", lambda: {"pip/__main__.py": ""})
        for module in (cell, readiness):
            monkeypatch.setattr(module, "time", self)
        self._root, self._now_s = root, 0.0
        self._machines: dict[str, Machine] = {}
        self.lock = threading.Lock()
        self.destinations: list[str] = []
        self.unreachable: set[str] = set()
        self.members, self.fenced, self.leader_id = {1, 2, 3}, set[int](), 1
        self.feature_level = features.LATEST - 1
        self.is_auth_enabled = True
        self.starts: list[str] = []
        """The hosts on which a unit was started."""
        self.fewest_healthy = len(self.members)
        """The nodes that were left when one was stopped."""

    def __getitem__(self, host: str) -> Machine:
        if host not in self._machines:
            self._machines[host] = Machine(self._root / host, host, self)
        return self._machines[host]

    def wipe(self, host: str) -> None:
        """Gives the address a new machine."""
        shutil.rmtree(self._root / host, ignore_errors=True)
        self._machines[host] = Machine(self._root / host, host, self)

    def monotonic(self) -> float:
        return self._now_s

    def sleep(self, seconds: float) -> None:
        self._now_s += seconds

    def connect(self, destination: str) -> Connection:
        self.destinations.append(destination)
        if (host := destination.rpartition("@")[2]) in self.unreachable:
            raise MachineError("the SSH connection failed")
        return _Connection(self, self[host].path("/"), host)

    def healthy(self) -> set[int]:
        nodes = {each: self[f"10.0.0.{each}"].processes.get("kvraft.service") for each in self.members}
        return {each for each, node in nodes.items() if node and node.started_s + CATCH_UP_S <= self._now_s}

    def version_of(self, node_id: int) -> str:
        node = self[f"10.0.0.{node_id}"].processes.get("kvraft.service")
        return node.version if node else ""

    def status(self, node_id: int) -> Status:
        healthy = self.healthy()
        has_majority = len(healthy) > len(self.members) // 2
        if has_majority and self.leader_id not in healthy:
            self.leader_id = min(healthy)
        # Only the leader knows the progress of the others.
        known = healthy - self.fenced if node_id == self.leader_id else {node_id}
        return Status(
            id=node_id,
            leader_id=self.leader_id if has_majority and node_id in self.members else 0,
            commit_index=10,
            applied_index=10 if node_id in healthy else 0,
            feature_level=self.feature_level,
            feature_level_max=features.LATEST if self.version_of(node_id) == __version__ else features.SERVED,
            is_auth_enabled=self.is_auth_enabled and node_id in healthy,
            members=[
                Member(id=each, is_voter=True, is_joining=False, is_healthy=each in known)
                for each in sorted(self.members)
            ],
            alarms=[f"node {each} is fenced" for each in self.fenced],
        )


class _Connection(Connection):
    def __init__(self, network: Network, root: Path, host: str) -> None:
        self._network, self._system = network, _Session(root, network[host])

    def _exchange(self, request: bytes) -> str:
        with self._network.lock:  # CliRunner replaces the standard streams
            return server.respond(self._system, request)

    def close(self) -> None:
        self._system.locks.close()


class _Session(System):
    def __init__(self, root: Path, machine: Machine) -> None:
        super().__init__(root)
        self._machine = machine

    def run(
        self, command: Sequence[str | Path], variables: Mapping[str, str] | None = None, timeout_s: float = 0
    ) -> tuple[int, str]:
        return self._machine.execute(list(map(str, command)), variables or {})

    def set_owner(self, path: Path, user: str) -> None:
        if user not in self._machine.users:
            raise MachineError(f"no such user: {user}")
        self._machine.other_owners.pop(path, None)

    def owner_of(self, path: Path) -> str:
        return self._machine.owner_of(path)

    def group_of(self, path: Path) -> int:
        return OWN_GROUP if path in self._machine.in_own_group else 0

    def ids_of(self, user: str, groups: Sequence[str]) -> tuple[int, set[int]]:
        return OWN_GROUP, {OWN_GROUP}

    def get(self, host: str, port: int, path: str, *, uses_tls: bool) -> tuple[int, str]:
        return self._machine.readiness(port)


class Machine(System):
    """A new machine with Debian 12."""

    def __init__(self, root: Path, host: str, network: Network) -> None:
        super().__init__(root)
        for name in ("/etc/systemd/system", "/run/systemd/system", "/opt", "/usr/local/bin", "/var/lib"):
            self.path(name).mkdir(parents=True)
        self.path("/etc/machine-id").write_text(host)
        self.path("/proc/self").mkdir(parents=True)
        self.path("/proc/self/mounts").write_text(MOUNTS)
        self._host, self._network = host, network
        self.systemd = Systemd(self.path("/etc/systemd/system"), network.monotonic, self._launch)
        self.processes, self.enabled = self.systemd.processes, self.systemd.enabled
        self.users = {"root"}
        self.other_owners: dict[Path, str] = {}
        """The files that do not belong to the usual user."""
        self.in_own_group: set[Path] = set()
        """The files that have the group of their process."""
        self.broken: dict[str, tuple[int, str]] = {}
        """The results of the commands that contain these texts."""
        self.hung_mounts: set[str] = set()
        self.crashes = False

    def execute(self, words: list[str], variables: Mapping[str, str]) -> tuple[int, str]:
        if any(Path(words[-1]).is_relative_to(self.path(each)) for each in self.hung_mounts):
            raise MachineError(f"`{words[0]}` did not finish")
        for part, result in self.broken.items():
            if part in " ".join(words):
                return result
        match words:
            case ["systemctl", *arguments]:
                return self._systemctl(arguments)
            case ["journalctl", *_]:
                return 0, "the address is in use"
            case ["id", user]:
                return int(user not in self.users), ""
            case ["useradd", *_, user]:
                self.users.add(user)
            case ["runuser", "-u", _, "--", "install", "-m", "644", "/dev/null", path]:
                Path(path).write_bytes(b"")
                return 0, ""
            case ["test", "-d", path]:
                return int(not Path(path).is_dir()), ""
            case ["stat", "--file-system", path]:
                return int(not Path(path).exists()), ""
            case ["runuser", "-u", "nobody", "--", "test", "-r", path]:
                return int(not all(_is_public(each) for each in (Path(path), Path(path).parent))), ""
            case ["install", "-d", *_, path]:
                Path(path).mkdir(parents=True)
            case ["sync", *_]:
                pass
            case [_, "-c", "import ensurepip"]:
                return 1, "No module named 'ensurepip'"
            case [_, "-m", "venv", "--without-pip", path]:
                Path(path, "lib/python3.11/site-packages").mkdir(parents=True)
                Path(path, "bin").mkdir()
            case ["nice", python, "-m", "pip", *arguments]:
                return _pip(Path(python).parents[1], arguments)
            case [_, "-I", "-c", _, socket]:
                node = self.processes.get("kvraft.service")
                listens = self.systemd.is_active("kvraft.service")
                if not listens or f'/{Path(socket).name}"'.encode() not in node.files["kvraft.toml"]:
                    return 1, "connection refused"
                return 0, json.dumps(self._network.status(int(self._host.rpartition(".")[2])))
            case [program, *arguments] if program.endswith("/bin/kvraft") and Path(program).exists():
                return _check(arguments, variables)
            case _:
                return 127, f"{words[0]}: not found"
        return 0, ""

    def readiness(self, port: int) -> tuple[int, str]:
        """A gateway or push worker needs a node among the endpoints that it had at its start."""
        unit, config = ("gateway", "gateway.toml") if port == 443 else ("push", "push/push.toml")
        if not self.systemd.is_active(f"kvraft-{unit}.service"):
            raise MachineError(f"port {port} does not respond")
        process = self.processes[f"kvraft-{unit}.service"]
        listed = set(map(int, re.findall(r"10\.0\.0\.(\d):7001", process.files[config].decode())))
        return (200, "ok") if listed & self._network.healthy() else (503, "no node is available")

    def owner_of(self, path: Path) -> str:
        name = path.relative_to(self.path("/etc")).as_posix()
        is_roots = re.match(r"systemd|kvraft$|kvraft/(gateway|policy|applied|replaced)", name)
        usual = "root" if is_roots else "kvraft-push" if name.startswith("kvraft/push") else "kvraft"
        return self.other_owners.get(path, usual)

    def stop(self, unit: str = "kvraft.service") -> None:
        self._systemctl(["stop", unit])

    def start(self, unit: str = "kvraft.service") -> None:
        self.systemd.start(unit)

    def _systemctl(self, arguments: list[str]) -> tuple[int, str]:
        network, had_node = self._network, "kvraft.service" in self.processes
        result = self.systemd.systemctl(arguments)
        if had_node and "kvraft.service" not in self.processes:
            network.fewest_healthy = min(network.fewest_healthy, len(network.healthy() - network.fenced))
        return result

    def _launch(self, unit: str, text: str) -> Process | int:
        self._network.starts.append(self._host)
        installed = list(self.path("/opt/kvraft").glob("lib/*/site-packages/kvraft-*.dist-info"))
        if self.crashes or not installed or not self.users.issuperset(re.findall("(?m)^User=(.*)", text)):
            return EXIT_UNAVAILABLE
        if unit == "kvraft.service" and not self._open_data():
            return EXIT_USAGE
        etc = self.path("/etc/kvraft")
        files = {str(each.relative_to(etc)): each.read_bytes() for each in etc.rglob("*") if each.is_file()}
        version = installed[0].stem.removeprefix("kvraft-")
        return Process(text, version, files, self._network.monotonic())

    def _open_data(self) -> bool:
        try:
            DataDirectory.open(self.path("/var/lib/kvraft")).close()
        except DataDirectoryError:
            return False
        self.path("/var/lib/kvraft/log/0000000000000001.log").touch()
        return True


def _check(arguments: list[str], variables: Mapping[str, str]) -> tuple[int, str]:
    if arguments[0] == "config":
        checked = CliRunner().invoke(main, arguments, env=variables)
        return checked.exit_code, checked.output
    # The others start threads that last as long as their process.
    command = [sys.executable, "-m", "kvraft", *arguments]
    ran = subprocess.run(
        command, env={**os.environ, **variables}, capture_output=True, text=True, check=False
    )
    return ran.returncode, ran.stdout + ran.stderr


def _is_public(path: Path) -> bool:
    return path.exists() and bool(path.stat().st_mode & 0o004)


def _pip(environment: Path, arguments: list[str]) -> tuple[int, str]:
    packages = environment / "lib/python3.11/site-packages"
    if not (packages / "pip/__main__.py").exists():
        return 1, "No module named pip"
    if "--no-index" in arguments:
        (wheel,) = Path(arguments[arguments.index("--find-links") + 1]).glob("*.whl")
        assert zipfile.is_zipfile(wheel)
        (packages / f"kvraft-{wheel.name.split('-')[1]}.dist-info").mkdir()
        (environment / "bin/kvraft").touch()
    else:
        assert any(packages.glob("kvraft-*")), "pip would download another package of this name"
        for extra in re.findall(r"\w+", arguments[-1])[1:]:
            (packages / _PACKAGES[extra]).mkdir(exist_ok=True)
    return 0, ""

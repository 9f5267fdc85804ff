"""Machines for `kvraft apply`, whose agent runs in this process. tests/deploy/machines has real ones.

Files are real, below a directory for each machine, and so are the checks of configurations. systemd, pip,
owners, restores and the nodes' health are imitated. A process uses only the files and the software that it
had at its start, and a node needs time to catch up.
"""

from __future__ import annotations

import fcntl
import json
import os
import re
import shlex
import shutil
import subprocess
import sys
import threading
import zipfile
from collections.abc import Mapping, Sequence
from pathlib import Path

import pytest
from click.testing import CliRunner

from kvraft.api import text_files
from kvraft.commands.apply import cell, readiness, site, wheels
from kvraft.commands.apply.agent import server
from kvraft.commands.apply.agent.files import decoded
from kvraft.commands.apply.agent.node_status import Member, Status
from kvraft.commands.apply.agent.system import MachineError, System
from kvraft.commands.apply.connection import Connection
from kvraft.commands.init.variables import read as read_variables
from kvraft.commands.main import main
from kvraft.machine import features
from kvraft.storage.data_directory import DataDirectory
from kvraft.storage.errors import DataDirectoryError
from kvraft.version import __version__
from tests.unit.commands.apply.systemd import EXIT_UNAVAILABLE, EXIT_USAGE, Process, Systemd

CATCH_UP_S = 3.0
_PACKAGES = {"gateway": "yaml", "console": "jinja2", "push": "http_ece", "tracing": "opentelemetry"}

FIRST_CLUSTER, RESTORED_CLUSTER = f"{1:016x}", f"{2:016x}"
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

    def cluster_of(self, node_id: int) -> str:
        """A node that began empty is in the cluster of node 1."""
        machine = self[f"10.0.0.{node_id}"]
        assert "kvraft.service" in machine.processes
        file = (machine if machine.had_data else self["10.0.0.1"]).data / "log/cluster"
        return machine.reported_cluster or (file.read_text() if file.exists() else FIRST_CLUSTER)

    def status(self, node_id: int) -> Status:
        healthy = self.healthy()
        has_majority = len(healthy) > len(self.members) // 2
        if has_majority and self.leader_id not in healthy:
            self.leader_id = min(healthy)
        # Only the leader knows the progress of the others.
        known = healthy - self.fenced if node_id == self.leader_id else {node_id}
        return Status(
            id=node_id,
            cluster_id=self.cluster_of(node_id),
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
        self,
        command: Sequence[str | Path],
        variables: Mapping[str, str] | None = None,
        timeout_s: float | None = 0,
    ) -> tuple[int, str]:
        words = list(map(str, command))
        result = self._machine.execute(words, variables or {})  # systemd completes a job that nobody awaits
        stops = words[:2] == ["systemctl", "stop"] or words[:3] == ["systemctl", "disable", "--now"]
        if stops and timeout_s is not None and timeout_s < self._machine.stop_s:
            raise MachineError(f"`{shlex.join(words)}` did not finish within {timeout_s:g} s")
        return result

    def set_owner(self, path: Path, user: str) -> None:
        if user not in self._machine.users:
            raise MachineError(f"no such user: {user}")
        self._machine.other_owners.pop(path, None)

    def owner_of(self, path: Path) -> str:
        return self._machine.owner_of(path)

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
        self.groups: dict[Path, str] = {}
        """The files that have another group than root's."""
        self.data, self.had_data = self.path("/var/lib/kvraft"), False
        """The node's data directory at its last start, and whether that had a log."""
        self.reported_cluster: str | None = None
        """Replaces the cluster ID in the node's status."""
        self.restores: list[tuple[list[str], Mapping[str, str]]] = []
        """The words and variables of each `kvraft restore`."""
        self._data_lock: _Lock | None = None
        self.broken: dict[str, tuple[int, str]] = {}
        """The results of the commands that contain these texts."""
        self.hung_mounts: set[str] = set()
        self.stop_s = 0.0
        """How long systemd takes to stop a unit."""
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
            case ["id", "--groups", user]:
                return 0, user
            case ["id", user]:
                return int(user not in self.users), ""
            case ["useradd", *_, user]:
                self.users.add(user)
            case ["runuser", "-u", user, *flags, "--", "install", "-m", "644", "/dev/null", path]:
                if not self._allows(user, flags, "-w", Path(path).parent):
                    return 1, "Permission denied"
                Path(path).write_bytes(b"")
            case ["install", "-m", "644", "/dev/null", path]:
                Path(path).write_bytes(b"")
            case ["test", "-d", path]:
                return int(not Path(path).is_dir()), ""
            case ["stat", "--file-system", path]:
                return int(not Path(path).exists()), ""
            case ["runuser", "-u", user, *flags, "--", "test", test, path]:
                return int(not self._allows(user, flags, test, Path(path))), ""
            case ["runuser", *_] if "restore" in words:
                self.restores.append((words, variables))
                return _restore(words)
            case ["runuser", *_, "inspect", "--output=json", path]:
                return 0, json.dumps({"cluster_id": Path(path, "log/cluster").read_text()})
            case ["runuser", *_, "config", "check", flag]:
                return self._check_installed(Path(flag.partition("=")[2]), variables)
            case ["install", "-d", *_, path]:
                Path(path).mkdir(parents=True, exist_ok=True)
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
                if not listens or f'/{Path(socket).name}"' not in decoded(node.files["kvraft.toml"]):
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
        name = path.relative_to(self.path("/")).as_posix().removeprefix("etc/")
        is_roots = re.match(r"systemd|kvraft$|kvraft/(gateway|policy|applied|replaced)", name)
        usual = "root" if is_roots else "kvraft-push" if name.startswith("kvraft/push") else "kvraft"
        return self.other_owners.get(path, usual)

    def add_drop_in(self, lines: str) -> None:
        """As with `systemctl edit`, for the machine's only unit."""
        unit = "kvraft.service" if self._host.startswith("10.0.0.") else "kvraft-gateway.service"
        (directory := self.path(f"/etc/systemd/system/{unit}.d")).mkdir(exist_ok=True)
        (directory / "override.conf").write_text(f"[Service]\n{lines}\n")
        self.systemd.systemctl(["daemon-reload"])

    def _allows(self, user: str, flags: list[str], test: str, path: Path) -> bool:
        groups = {user, *(each.partition("=")[2] for each in flags)}

        def has(each: Path, access: int) -> bool:
            shift = 6 if self.owner_of(each) == user else 3 if self.groups.get(each) in groups else 0
            return each.exists() and bool(each.stat().st_mode >> shift & access)

        return has(path.parent, os.X_OK) and has(path, {"-r": os.R_OK, "-w": os.W_OK, "-x": os.X_OK}[test])

    def _check_installed(self, config: Path, variables: Mapping[str, str]) -> tuple[int, str]:
        config.write_text(config.read_text().replace("/etc/kvraft", str(self.path("/etc/kvraft"))))
        return _check(["config", "check", f"--config={config}"], variables)

    def stop(self, unit: str = "kvraft.service") -> None:
        self._systemctl(["stop", unit])

    def start(self, unit: str = "kvraft.service") -> None:
        self.systemd.start(unit)

    def _systemctl(self, arguments: list[str]) -> tuple[int, str]:
        network, had_node = self._network, "kvraft.service" in self.processes
        result = self.systemd.systemctl(arguments)
        if had_node and "kvraft.service" not in self.processes:
            self._data_lock = None
            network.fewest_healthy = min(network.fewest_healthy, len(network.healthy() - network.fenced))
        return result

    def _launch(self, unit: str, text: str) -> Process | int:
        self._network.starts.append(self._host)
        installed = list(self.path("/opt/kvraft").glob("lib/*/site-packages/kvraft-*.dist-info"))
        if self.crashes or not installed or not self.users.issuperset(re.findall("(?m)^User=(.*)", text)):
            return EXIT_UNAVAILABLE
        if unit == "kvraft.service" and not self._open_data(text):
            return EXIT_USAGE
        etc = self.path("/etc/kvraft")
        files = {str(each.relative_to(etc)): each.read_bytes() for each in etc.rglob("*") if each.is_file()}
        version = installed[0].stem.removeprefix("kvraft-")
        return Process(text, version, files, self._network.monotonic())

    def _open_data(self, unit: str) -> bool:
        words = shlex.split(" ".join(re.findall("(?m)^Environment=(.*)", unit)))
        variables = dict(each.split("=", 1) for each in words)
        for file in map(self.path, re.findall("(?m)^EnvironmentFile=-?(.*)", unit)):
            variables |= read_variables(file) if file.exists() else {}
        config = text_files.parse_toml(text_files.read_settings(self.path("/etc/kvraft/kvraft.toml")))
        self.data = self.path(variables.get("KVRAFT_DATA_DIR", config["data_dir"]))
        self._data_lock = None
        if not self.data.exists() and self.data != self.path("/var/lib/kvraft"):
            return False  # only systemd creates a directory for the node
        try:
            DataDirectory.open(self.data).close()
        except DataDirectoryError:
            return False
        self.had_data = any(self.data.glob("log/*"))
        (self.data / "log/0000000000000001.log").touch()
        self._data_lock = _Lock(self.data / "LOCK")
        return True


class _Lock:
    """Holds a data directory's lock until it is dropped."""

    def __init__(self, file: Path) -> None:
        self._descriptor = os.open(file, os.O_RDONLY)
        fcntl.flock(self._descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)

    def __del__(self) -> None:
        os.close(self._descriptor)


def _restore(words: list[str]) -> tuple[int, str]:
    for flag in (each for each in words if each.startswith("--data-dir=")):
        DataDirectory.open(staged := Path(flag.partition("=")[2])).close()
        (staged / "log/0000000000000001.log").touch()
        (staged / "log/cluster").write_text(RESTORED_CLUSTER)
    return 0, f"History {FIRST_CLUSTER} up to now.\n\n1. Start node 1."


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


def _pip(environment: Path, arguments: list[str]) -> tuple[int, str]:
    packages = environment / "lib/python3.11/site-packages"
    if not (packages / "pip/__main__.py").exists():
        return 1, "No module named pip"
    if "--no-index" in arguments:
        (wheel,) = Path(arguments[arguments.index("--find-links") + 1]).glob("*.whl")
        with zipfile.ZipFile(wheel) as archive:
            archive.extractall(packages)
        (packages / f"kvraft-{wheel.name.split('-')[1]}.dist-info").mkdir()
        (environment / "bin/kvraft").touch()
    else:
        assert any(packages.glob("kvraft-*")), "pip would download another package of this name"
        for flag in (each for each in arguments if each.startswith("--constraint=")):
            for pin in Path(flag.partition("=")[2]).read_text().split():
                (packages / f"{pin.replace('==', '-')}.dist-info").mkdir(exist_ok=True)
        for extra in re.findall(r"\w+", arguments[-1])[1:]:
            (packages / _PACKAGES[extra]).mkdir(exist_ok=True)
    return 0, ""

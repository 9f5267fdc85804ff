"""Machines with SSH and systemd, imitated by directories, on which `kvraft apply` runs real processes.

Run as a program, this file stands in for `ssh`: it serves the agent's calls in the machine's directory. All
files belong to the current user, and all machines share /mnt. tests/deploy/machines has real ones.
"""

from __future__ import annotations

import contextlib
import json
import os
import re
import shlex
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Mapping, Sequence
from pathlib import Path

from kvraft.client import KvraftError
from kvraft.commands.apply.agent import node_status, server
from kvraft.commands.apply.agent.system import System
from kvraft.commands.init import variables as environment_files

_SYSTEM_PATH = re.compile(r"(?<![\w/])/(?=(etc|run|var/lib|opt|srv|mnt)/(kvraft|credentials|backups|media))")
_NODE_FLAGS = ("--segment-bytes=4194304", "--backup-archive-interval-ms=200")


class Hosts:
    """The machines that `ssh` has reached. Their /mnt is the parent of `root`."""

    def __init__(self, root: Path) -> None:
        self._root = root
        self.programs = root / "workstation-bin"
        """The directory with `ssh`."""
        self.programs.mkdir(parents=True)
        command = shlex.join([sys.executable, "-P", __file__, str(root)])
        (self.programs / "ssh").write_text(f'#!/bin/sh\nexec {command} "$@"\n')
        (self.programs / "ssh").chmod(0o700)

    def kill(self) -> None:
        """Ends the processes of all units."""
        for file in self._root.glob("*/run/*.pid"):
            _stop(file, signal.SIGKILL)


class _Machine(System):
    def __init__(self, root: Path) -> None:
        super().__init__(root)
        if not root.exists():
            for name in ("etc/systemd/system", "run/systemd/system", "opt", "usr/local/bin", "proc/self"):
                (root / name).mkdir(parents=True)
            (root / "mnt").symlink_to(root.parents[1])
            (root / "etc/machine-id").write_text(root.name)
            (root / "proc/self/mounts").write_text("/dev/sda / ext4 rw 0 0\nnas:/ /mnt nfs4 rw 0 0\n")

    def set_owner(self, path: Path, user: str) -> None:
        pass

    def owner_of(self, path: Path) -> str:
        return "root"

    def run(
        self, command: Sequence[str | Path], variables: Mapping[str, str] | None = None, timeout_s=None
    ) -> tuple[int, str]:
        match list(map(str, command)):
            case ["runuser", "-u", _, "--", *words]:
                return self.run(words, variables)
            case ["test", flag, path]:
                return int(not (os.path.isdir(path) if flag == "-d" else os.path.exists(path))), ""
            case ["systemctl", *arguments]:
                return 0, self._systemctl(arguments)
            case ["journalctl", "--unit", unit, *_]:
                return 0, self.path(f"/run/{unit}.log").read_text()[-2000:]
            case ["install", "-d", *_, path]:
                Path(path).mkdir(parents=True, exist_ok=True)
            case ["install", *_, "/dev/null", path]:
                Path(path).touch()
            case [_, "-m", "venv", path]:
                Path(path, "lib/python3/site-packages").mkdir(parents=True)
            case ["nice", python, "-m", "pip", *_, package] if "==" in package:
                metadata = f"lib/python3/site-packages/{package.replace('==', '-')}.dist-info"
                (Path(python).parents[1] / metadata).mkdir()
            case [_, "-I", "-c", _, socket]:
                try:
                    return 0, json.dumps(node_status.query(socket))
                except KvraftError as error:
                    return 1, str(error)
            case [program, *arguments] if program.endswith("/bin/kvraft"):
                return super().run(
                    ["kvraft", *map(self._argument, arguments)], self._variables(variables or {})
                )
            case ["id" | "sync" | "stat" | "nice", *_] | [_, "-c", "import ensurepip"]:
                pass
            case words:
                return 127, f"{words[0]}: not found"
        return 0, ""

    def _systemctl(self, arguments: list[str]) -> str:
        unit = arguments[-1]
        pid_file, enabled = self.path(f"/run/{unit}.pid"), self.path(f"/run/{unit}.enabled")
        match arguments:
            case ["--version"]:
                return "systemd 252"
            case ["show", properties, _] if "ActiveState" in properties:
                state = "active" if _is_alive(pid_file) else "failed" if pid_file.exists() else "inactive"
                return f"ActiveState={state}\nSubState=\nUnitFileState={'enabled' * enabled.exists()}"
            case ["enable", _]:
                enabled.touch()
            case ["stop", _]:
                _stop(pid_file, signal.SIGTERM)
            case ["start", *_] if not _is_alive(pid_file):
                pid_file.write_text(str(self._start(unit)))
        return ""

    def _start(self, unit: str) -> int:
        """Prepares a unit's directories and credentials, and returns the ID of its process."""
        variables: dict[str, str] = {}
        command = ""
        for line in self.path(f"/etc/systemd/system/{unit}").read_text().splitlines():
            match line.partition("="):
                case "ExecStart", _, value:
                    command = value
                case "EnvironmentFile", _, name if self.path(name.removeprefix("-")).exists():
                    variables |= environment_files.read(self.path(name.removeprefix("-")))
                case "RuntimeDirectory", _, name:
                    self.path(f"/run/{name}").mkdir(exist_ok=True)
                case "LoadCredential", _, value if self.path(value.partition(":")[2]).exists():
                    self.path(f"/run/credentials/{unit}").mkdir(parents=True, exist_ok=True)
                    shutil.copy(self.path(value.partition(":")[2]), self.path(f"/run/credentials/{unit}"))
        _, *arguments = shlex.split(command.replace("$FLAGS", variables.get("FLAGS", "")))
        flags = _NODE_FLAGS if arguments[0] == "serve" else ()
        with self.path(f"/run/{unit}.log").open("a") as log:
            return subprocess.Popen(
                [sys.executable, "-m", "kvraft", *map(self._argument, arguments), *flags],
                env=os.environ | self._variables(variables),
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
            ).pid

    def _rooted(self, text: str) -> str:
        return _SYSTEM_PATH.sub(f"{self.path('/')}/", text)

    def _variables(self, variables: Mapping[str, str]) -> dict[str, str]:
        return {name: self._rooted(value) for name, value in variables.items()}

    def _argument(self, word: str) -> str:
        """Moves its paths into the machine's directory. A configuration is replaced by such a copy."""
        flag, sign, value = self._rooted(word).rpartition("=")
        if value.endswith(".toml"):
            text, value = self._rooted(Path(value).read_text()), f"{value}.rooted"
            Path(value).write_text(text)
        return flag + sign + value


def _is_alive(pid_file: Path) -> bool:
    with contextlib.suppress(OSError):  # a zombie has no command line
        return bool(Path(f"/proc/{pid_file.read_text()}/cmdline").read_bytes())
    return False


def _stop(pid_file: Path, number: int) -> None:
    if _is_alive(pid_file):
        os.kill(int(pid_file.read_text()), number)
    while _is_alive(pid_file):
        time.sleep(0.01)
    pid_file.unlink(missing_ok=True)


def _ssh(root: str, *arguments: str) -> None:
    machine = _Machine(Path(root, arguments[-2].rpartition("@")[2]))
    sys.stdin.buffer.readline()  # the agent
    print(f"{server.RESPONSE}{{}}", flush=True)
    for request in sys.stdin.buffer:
        print(server.RESPONSE + server.respond(machine, request), flush=True)


if __name__ == "__main__":
    _ssh(*sys.argv[1:])

"""Machines with SSH and systemd, emulated as directories, for the shell scripts of `kvraft init`.

Run as a program, this file stands in for `ssh`: it runs the command here, and moves the system paths in the
archive on its standard input into the machine's directory.
"""

from __future__ import annotations

import io
import os
import re
import shlex
import shutil
import subprocess
import sys
import tarfile
from pathlib import Path

from tests.support.requirements import program

_SYSTEM_PATH = re.compile(r"(?<![\w/])/(?=(etc|run|var/lib|opt|mnt)/(kvraft|systemd|credentials|backups))")
_PROGRAMS = {
    "id": '[ "$1" != -u ] || echo 0',
    "chown": "true",
    "useradd": "exit 1",
    "timeout": 'shift; exec "$@"',
    "runuser": 'shift 3; exec "$@"',
    "systemctl": 'case $1 in enable) echo "$4" >> "$MACHINE/enabled" ;; '
    'is-active) [ -e "$MACHINE/pid" ] && echo active || { echo inactive; exit 3; } ;; '
    'try-restart) echo "$2" >> "$MACHINE/restarted" ;; '
    'stop) [ ! -e "$MACHINE/pid" ] || { kill "$(cat "$MACHINE/pid")"; rm "$MACHINE/pid"; '
    'flock "$MACHINE/var/lib/kvraft/LOCK" true; } ;; *) false ;; esac',
    "install": 'for each; do shift; [ "$each" = -o ] || [ "${last:-}" = -o ] || set -- "$@" "$each"; '
    f'last=$each; done; exec {program("install")} "$@"',
}
"""They act as root would, except that all files belong to the current user."""


class Hosts:
    """The machines that `ssh` has reached."""

    def __init__(self, root: Path) -> None:
        self._root = root
        self.programs = root / "workstation-bin"
        """The directory with `ssh`."""
        _write_program(
            self.programs / "ssh", f'exec {shlex.join([sys.executable, __file__, str(root)])} "$@"'
        )
        for name, code in _PROGRAMS.items():
            _write_program(root / "bin" / name, code)

    def started(self) -> list[list[str]]:
        """Returns the commands of the units that were enabled since the last call."""
        commands = []
        for file in self._root.glob("*/enabled"):
            commands += [_command_of(file.parent, unit) for unit in file.read_text().split()]
            file.unlink()
        return commands


def _command_of(machine: Path, unit: str) -> list[str]:
    """Prepares a unit's directories and credentials."""
    variables: dict[str, str] = {}
    command, text = "", (machine / "etc/systemd/system" / unit).read_text()
    for line in text.splitlines():
        match line.partition("="):
            case "ExecStart", _, value:
                command = re.sub(r"^/bin/sh -c '.*; exec (.*)'$", r"\1", value)
            case "EnvironmentFile", _, path if not path.startswith("-"):
                lines = Path(path).read_text().splitlines()
                variables |= dict(each.replace('"', "").split("=", 1) for each in lines)
            case "RuntimeDirectory", _, name:
                (machine / "run" / name).mkdir(parents=True, exist_ok=True)
            case "LoadCredential", _, value:
                name, _, path = value.partition(":")
                (machine / "run/credentials" / unit).mkdir(parents=True, exist_ok=True)
                if Path(path).exists() or f"SetCredential={name}:" not in text:
                    shutil.copy(path, machine / "run/credentials" / unit / name)
    words = shlex.split(command.replace("$FLAGS", variables.get("FLAGS", "")))
    settings = (f"{name}={value}" for name, value in variables.items())
    return ["sh", "-c", 'echo $$ > "$0" && exec "$@"', str(machine / "pid"), "env", *settings, *words]


def _write_program(path: Path, code: str) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(f"#!/bin/sh\n{code}\n")
    path.chmod(0o700)


def _ssh(root: str, destination: str, command: str) -> int:
    machine = Path(root, destination.rpartition("@")[2])
    (machine / "etc/systemd/system").mkdir(parents=True, exist_ok=True)
    _write_program(machine / "opt/kvraft/bin/kvraft", f'exec {shlex.quote(sys.executable)} -m kvraft "$@"')
    moved = io.BytesIO()
    with (
        tarfile.open(fileobj=sys.stdin.buffer, mode="r|") as source,
        tarfile.open(fileobj=moved, mode="w") as target,
    ):
        for member in source:
            file = source.extractfile(member)
            data = _SYSTEM_PATH.sub(f"{machine}/", file.read().decode()).encode() if file else b""
            member.size = len(data)
            target.addfile(member, io.BytesIO(data))
    environment = os.environ | {"PATH": f"{root}/bin:{os.environ['PATH']}", "MACHINE": str(machine)}
    return subprocess.run(
        ["sh", "-c", command], input=moved.getvalue(), env=environment, check=False
    ).returncode


if __name__ == "__main__":
    sys.exit(_ssh(*sys.argv[1:]))

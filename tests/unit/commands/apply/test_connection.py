"""The agent starts through the real command line, with stand-ins for ssh, sudo and the machine's Pythons."""

from __future__ import annotations

import os
import shlex
import sys
from contextlib import closing
from pathlib import Path

import pytest

from kvraft.commands.apply.agent import files, storage
from kvraft.commands.apply.agent.system import MachineError, System
from kvraft.commands.apply.connection import Connection

_RHEL_9 = {
    "ssh": 'for command; do :; done; echo "Welcome"; exec sh -c "$command"',
    "id": "echo 1000",
    "sudo": '[ "$1" = -n ] && shift && exec "$@"',
    **dict.fromkeys(("python3", "python3.15", "python3.14", "python3.13", "python3.11"), "exit 1"),
    "python3.12": f'exec {shlex.quote(sys.executable)} -S "$@"',  # -S hides the installed kvraft
}


def install(programs: dict[str, str], directory: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for name, code in programs.items():
        (directory / name).write_text(f"#!/bin/sh\n{code}\n")
        (directory / name).chmod(0o700)
    monkeypatch.setenv("PATH", f"{directory}:{os.environ['PATH']}")


def test_the_agent_needs_only_a_recent_python(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    install(_RHEL_9, tmp_path, monkeypatch)
    (file := tmp_path / "my é.toml").write_text("é", "utf-8")
    (tmp_path / "log").touch()
    with closing(Connection("machine")) as connection:
        with pytest.raises(MachineError, match="Not a directory"):
            connection.call(storage.has_data, str(tmp_path))
        assert connection.call(files.find, [str(file)])[str(file)]["text"] == "é"


@pytest.mark.parametrize(
    ("program", "code", "problem"),
    [
        ("ssh", 255, "SSH connection failed"),
        ("sudo", 1, "sudo without a password"),
        ("python3.12", 1, "3.11"),
    ],
)
def test_a_failed_start_names_its_cause(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, program: str, code: int, problem: str
) -> None:
    install(_RHEL_9 | {program: f"exit {code}"}, tmp_path, monkeypatch)
    with pytest.raises(MachineError, match=problem):
        Connection("machine")


def test_a_hung_backup_mount_is_only_a_warning(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    install({"test": "exec sleep 1000"}, tmp_path, monkeypatch)
    monkeypatch.setattr(storage, "_MOUNT_TIMEOUT_S", 0.01)
    assert "could not be marked" in str(
        storage.prepare_backups(System(tmp_path), "/backups", "kvraft", [], "chat")
    )

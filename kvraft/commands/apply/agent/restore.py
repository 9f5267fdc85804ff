"""The steps of a restore on a node's machine. Without systemd, they run on the workstation."""

from __future__ import annotations

import fcntl
import json
import os
import shutil
import tempfile
from pathlib import Path
from typing import TypedDict

from kvraft.commands.apply.agent.system import MachineError, System

_STAGED = "restored"
"""The subdirectory of the data directory in which the new data waits."""
_PARTS = ("log", "state")
_REPLACED_NAMES = ("new", "new.tmp", *_PARTS, "CELL", "MIGRATION", "REMOVED", "replaced")
"""See `kvraft.storage.data_directory`. Media or backups may be in the same directory, and stay."""


class Setup(TypedDict):
    """How a node runs after the restore."""

    program: list[str]
    """The words that run `kvraft`."""
    user: str | None
    """None for the current one."""
    groups: list[str]
    config: str
    """The text of its configuration file."""
    variables: dict[str, str]
    data_directory: str


def check(system: System, node: Setup) -> None:
    """Raises MachineError if the node could not start with its configuration, or its data cannot be moved."""
    _configured(system, node, "config", "check")
    for name in _PARTS:
        part = _data(system, node) / name
        if part.is_mount() or part.is_symlink():
            raise MachineError(
                f"{node['data_directory']}/{name} is a mount point or a link, so it cannot be replaced"
            )


def is_in_use(system: System, node: Setup) -> bool:
    """Returns whether a process has locked the data directory."""
    try:
        with (_data(system, node) / "LOCK").open("rb") as file:
            fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except BlockingIOError:
        return True
    except FileNotFoundError:
        return False
    return False


def rehearse(system: System, node: Setup, flags: list[str]) -> str:
    """Returns the output of a dry run of `kvraft restore`."""
    return _configured(system, node, "restore", *flags, "--dry-run")


def stage(system: System, node: Setup, flags: list[str]) -> tuple[str, str]:
    """Restores beside the node's data. Returns the output, and the ID of the new cluster."""
    discard(system, node)
    staged = _data(system, node) / _STAGED
    printed = _configured(system, node, "restore", *flags, f"--data-dir={staged}")
    return printed, _cluster_id(system, node, staged)


def discard(system: System, node: Setup) -> None:
    """Deletes the result of `stage`."""
    if (staged := _data(system, node) / _STAGED).exists():
        shutil.rmtree(staged)


def swap(system: System, node: Setup, replaced_name: str, *, is_staged: bool) -> None:
    """Moves the node's data to a subdirectory. If new data `is_staged`, that takes its place."""
    if is_in_use(system, node):
        raise MachineError("the node was started during the restore")
    data = _data(system, node)
    replaced, staged = data / replaced_name, data / _STAGED
    if present := [each for each in _REPLACED_NAMES if os.path.lexists(data / each)]:
        replaced.mkdir(mode=0o700)
        if (data / "FORMAT").exists():
            shutil.copy2(data / "FORMAT", replaced)
        if user := node["user"]:
            for path in (replaced, *replaced.iterdir()):
                system.set_owner(path, user)
        for name in present:
            (data / name).rename(replaced / name)
    for name in ("FORMAT", "state", "log") if is_staged else ():  # a state without a log does not start
        (staged / name).rename(data / name)
    discard(system, node)
    for directory in filter(Path.exists, (replaced, data)):
        system.sync_directory(directory)


def stored_cluster_id(system: System, node: Setup) -> str:
    """Returns the ID of the cluster whose data a stopped node has."""
    return _cluster_id(system, node, _data(system, node))


def _data(system: System, node: Setup) -> Path:
    return system.path(node["data_directory"])


def _cluster_id(system: System, node: Setup, directory: Path) -> str:
    if not (directory / "state").is_dir():  # a flag such as --help succeeds without a result
        raise MachineError("`kvraft restore` has written no data")
    printed = _kvraft(system, node, "inspect", "--output=json", str(directory))
    return str(json.loads(next(each for each in printed.splitlines() if each.startswith("{")))["cluster_id"])


def _configured(system: System, node: Setup, *arguments: str) -> str:
    """Runs a command of `kvraft` with the configuration, which is not installed yet."""
    directory = system.path("/run") if node["user"] else None  # root's TMPDIR may be private
    with tempfile.NamedTemporaryFile("w", encoding="utf-8", suffix="-kvraft.toml", dir=directory) as file:
        file.write(node["config"])
        file.flush()
        if node["user"]:
            system.set_owner(Path(file.name), node["user"])
        try:
            return _kvraft(system, node, *arguments, f"--config={file.name}")
        except MachineError as error:
            raise MachineError(str(error).replace(file.name, "kvraft.toml")) from None


def _kvraft(system: System, node: Setup, *arguments: str) -> str:
    """Runs a command as the node would, for as long as it takes, and returns its output."""
    as_user = system.as_user(node["user"], node["groups"]) if node["user"] else []
    code, printed = system.run([*as_user, *node["program"], *arguments], node["variables"], timeout_s=None)
    if code:
        raise MachineError(f"`kvraft {arguments[0]}` exited with code {code}:\n{printed}")
    return printed

"""A node's data and backup directories."""

from __future__ import annotations

import os
import shutil

from kvraft.commands.apply.agent.system import MachineError, System

_MOUNT_TIMEOUT_S = 10.0


def has_data(system: System, directory: str) -> bool:
    """Returns whether a node has a log there. A new disk has only lost+found."""
    log = system.path(directory) / "log"
    return log.exists() and bool(os.listdir(log))


def delete_data(system: System, directory: str, stores: list[str]) -> bool:
    """Empties a data directory, which may be a mount point. Returns whether it had data.

    Backup and media `stores` inside it stay, because other nodes may share them.
    """
    path = system.path(directory)
    if not (path / "FORMAT").exists():
        if has_data(system, directory):
            raise MachineError(
                f"{directory} has no FORMAT file, so it may not be a node's; nothing was deleted"
            )
        return False
    kept = [path / "lost+found", path / "FORMAT", *map(system.path, stores)]
    for entry in path.iterdir():
        if any(each.is_relative_to(entry) for each in kept):
            continue
        if entry.is_dir() and not entry.is_symlink():
            shutil.rmtree(entry)
        else:
            entry.unlink()
    (path / "FORMAT").unlink()  # last, so that an interrupted deletion can be repeated
    return True


def prepare_backups(system: System, directory: str, user: str) -> str | None:
    """Creates the directory if it is missing. Returns a warning, because a node also serves without it."""
    path = system.path(directory)
    try:
        if system.run(["test", "-d", path], timeout_s=_MOUNT_TIMEOUT_S)[0]:
            system.output("install", "-d", "-m", "700", "-o", user, path, timeout_s=_MOUNT_TIMEOUT_S)
        code, printed = system.run(["runuser", "-u", user, "--", "test", "-w", path], None, _MOUNT_TIMEOUT_S)
    except MachineError as error:
        return f"{directory} could not be checked: {error}"
    if code and printed:
        return f"{directory} could not be checked: {printed}"
    return f"backups will fail until the user {user} can write to {directory}" if code else None

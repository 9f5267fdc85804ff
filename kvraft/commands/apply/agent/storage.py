"""A node's data and backup directories."""

from __future__ import annotations

import os
import re
import shutil

from kvraft.commands.apply.agent.system import MachineError, System

_MOUNT_TIMEOUT_S = 10.0
_OWN_NAME = re.compile(
    r"(LOCK|FORMAT|CELL|MIGRATION|REMOVED|SCANNED|CRASHES|\w+_LOCATION|new)(\.tmp)?"
    r"|log|state|media|restored|(archive-)?rehearsal|replaced(-.*)?"
)
"""See `kvraft.storage.data_directory`."""


def has_data(system: System, directory: str) -> bool:
    """Returns whether a node has a log there. A new disk has only lost+found."""
    log = system.path(directory) / "log"
    return log.exists() and bool(os.listdir(log))


def delete_data(system: System, directory: str, stores: list[str]) -> list[str]:
    """Deletes a node's own files from its data directory, which may be a mount point. Returns what stays.

    Mounts, links, and the backup and media `stores` stay, because other nodes may share them.
    """
    path = system.path(directory)
    if not (path / "FORMAT").exists():
        if has_data(system, directory):
            raise MachineError(f"{directory} has no FORMAT file, so it may not be a node's")
        return []
    shared, kept = [system.path(each).resolve() for each in stores], []
    for entry in sorted(path.iterdir()):
        if entry.name in ("FORMAT", "lost+found"):
            continue
        is_shared = (
            entry.is_symlink()
            or entry.is_mount()
            or any(each.is_relative_to(entry.resolve()) for each in shared)
        )
        if is_shared or not _OWN_NAME.fullmatch(entry.name):
            kept.append(entry.name)
        elif entry.is_dir():
            shutil.rmtree(entry)
        else:
            entry.unlink()
    if not kept:  # otherwise a new node would refuse the directory
        (path / "FORMAT").unlink()
    return kept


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

"""A node's data and backup directories."""

from __future__ import annotations

import os
import re
import shutil
from pathlib import PurePosixPath
from typing import NamedTuple

from kvraft.commands.apply.agent.system import MachineError, System

_MOUNT_TIMEOUT_S = 10.0
_LOCAL_TYPES = {"btrfs", "ext2", "ext3", "ext4", "f2fs", "overlay", "tmpfs", "xfs", "zfs"}
_LINKS_MAX = 40
"""As in Linux."""
_OWN_NAME = re.compile(
    r"(LOCK|FORMAT|CELL|MIGRATION|REMOVED|SCANNED|CRASHES|\w+_LOCATION|new)(\.tmp)?"
    r"|admin\.sock|log|state|media|restored|(archive-)?rehearsal|replaced(-.*)?"
)
"""See `kvraft.storage.data_directory`."""


def has_data(system: System, directory: str) -> bool:
    """Returns whether a node has a log there. A new disk has only lost+found."""
    log = system.path(directory) / "log"
    return log.exists() and bool(os.listdir(log))


def prepare_data(system: System, directory: str, user: str) -> None:
    """Gives the user a data directory that is missing or empty, such as the mount point of a new disk."""
    path = system.path(directory)
    if not path.exists() or set(os.listdir(path)) <= {"lost+found"}:
        system.output("install", "-d", "-m", "700", "-o", user, path)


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


def follow_links(system: System, directories: list[str]) -> list[str]:
    """Returns where they are. It enters only local file systems, because any other may hang."""
    remote = {point for point, mount in _mounts(system).items() if mount.kind not in _LOCAL_TYPES}
    return [_resolved(system, each, remote) for each in directories]


def shares_file_system(system: System, directory: str, others: list[str]) -> bool:
    """Returns whether a directory, which may be missing, is on the file system of one of the others."""
    mounts = _mounts(system)

    def device_of(path: str) -> str:
        return mounts[max(filter(PurePosixPath(path).is_relative_to, mounts), key=len)].device

    own, *devices = map(device_of, follow_links(system, [directory, *others]))
    return own in devices


class _Mount(NamedTuple):
    device: str
    kind: str


def _mounts(system: System) -> dict[str, _Mount]:
    """Returns the topmost mount at each mount point."""
    table = os.fsdecode(system.path("/proc/self/mounts").read_bytes())
    return {
        re.sub(r"\\([0-7]{3})", lambda match: chr(int(match[1], 8)), point): _Mount(device, kind)
        for device, point, kind, *_ in (each.split(" ") for each in table.splitlines())
    }


def _resolved(system: System, directory: str, remote: set[str]) -> str:
    reached, names, link_count = PurePosixPath("/"), list(PurePosixPath(directory).parts[1:]), 0
    while names and link_count < _LINKS_MAX:
        name = names.pop(0)
        reached = reached.parent if name == ".." else reached / name
        if reached != reached.parent and str(reached) in remote:
            break
        if os.path.islink(path := system.path(str(reached))):
            names[:0] = path.readlink().parts
            reached, link_count = reached.parent, link_count + 1
    return str(reached.joinpath(*names))


def responds(system: System, directory: str) -> bool:
    """Returns False if its file system hangs. NFS never answers this query from its cache."""
    try:
        system.run(["stat", "--file-system", system.path(directory)], timeout_s=_MOUNT_TIMEOUT_S)
    except MachineError:
        return False
    return True


def prepare_backups(
    system: System, directory: str, user: str, groups: list[str], cluster_name: str
) -> str | None:
    """Creates the directory if it is missing, and marks it for backups. Returns a warning, because a node
    also serves without it."""
    path = system.path(directory)
    try:
        if system.run(["test", "-d", path], timeout_s=_MOUNT_TIMEOUT_S)[0]:
            system.output("install", "-d", "-m", "700", "-o", user, path, timeout_s=_MOUNT_TIMEOUT_S)
        mark = ["install", "-m", "644", "/dev/null", f"{path}/.{cluster_name}.location"]
        if system.run([*system.as_user(user, groups), *mark], None, _MOUNT_TIMEOUT_S)[0] == 0:
            return None
        system.output(*mark, timeout_s=_MOUNT_TIMEOUT_S)  # a file server may allow only one of the two users
    except MachineError as error:
        return (
            f"{directory} could not be marked, so backups will fail (`kvctl status` has the repair): {error}"
        )
    return f"backups will fail until the user {user} can write to {directory}"

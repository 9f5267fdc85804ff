"""The owners and modes of installed files.

An operator may choose others than those of the installation, such as the mode 640 with a group. They are
*wrong* only if they keep the file from its process, or open it to all users or to another owner.
"""

from __future__ import annotations

import os
import stat
from pathlib import Path
from typing import TypedDict

from kvraft.commands.apply.agent.files import ETC
from kvraft.commands.apply.agent.service import UNITS
from kvraft.commands.apply.agent.system import System


class Permissions(TypedDict):
    """Those with which a file or directory is installed."""

    owner: str
    mode: int


def find_wrong(system: System, files: dict[str, Permissions]) -> dict[str, Permissions]:
    """Returns the files and their directories in /etc/kvraft that need a repair, with the permissions that
    they should have. Links are left out, because other programs may share their targets."""
    wrong = {}
    for name, wanted in files.items():
        path = system.path(name)
        if path.is_symlink() or not path.exists():
            continue
        is_open = path.stat().st_mode & stat.S_IRWXO & ~wanted["mode"]
        # Only systemd reads a unit, as root.
        if is_open or not (name.startswith(UNITS) or _allows(system, path, wanted, os.R_OK)):
            wrong[name] = wanted
        for directory in (str(each) for each in Path(name).parents if each.is_relative_to(ETC)):
            parent = system.path(directory)
            if not parent.is_symlink() and not _allows(system, parent, wanted, os.X_OK):
                private = Permissions(owner=wanted["owner"], mode=0o700)
                wrong[directory] = Permissions(owner="root", mode=0o755) if directory == ETC else private
    return wrong


def repair(system: System, paths: dict[str, Permissions]) -> None:
    """Sets the permissions."""
    for name, wanted in paths.items():
        system.path(name).chmod(wanted["mode"])
        system.set_owner(system.path(name), wanted["owner"])


def _allows(system: System, path: Path, file: Permissions, access: int) -> bool:
    """Returns whether the readers of an installed file have this access to it, or to its directory."""
    owner, mode = system.owner_of(path), path.stat().st_mode
    if owner not in ("root", file["owner"]):
        return False
    if file["mode"] & stat.S_IROTH:
        return bool(mode & access)
    if owner == file["owner"]:
        return bool(mode >> 6 & access)
    return bool((mode >> 3 if system.is_in_group(file["owner"], path) else mode) & access)

"""The owners and modes of installed files.

An operator may choose others than those of the installation, such as the mode 640 with a group. They are
*wrong* only if they keep the file from its process, or open it to all users or to another owner.
"""

from __future__ import annotations

import os
import stat
import struct
from collections.abc import Sequence
from pathlib import Path
from typing import TypedDict

from kvraft.commands.apply.agent.files import ETC, acl_of
from kvraft.commands.apply.agent.service import UNITS
from kvraft.commands.apply.agent.system import System

_ACL_USER, _ACL_OWNING_GROUP, _ACL_GROUP = 2, 4, 8
"""The tags of an ACL's entries."""


class Permissions(TypedDict):
    """Those with which a file or directory is installed."""

    owner: str
    mode: int


def find_wrong(
    system: System, files: dict[str, Permissions], groups: Sequence[str] = ()
) -> dict[str, Permissions]:
    """Returns the files and their directories in /etc/kvraft that need a repair, with the permissions that
    they should have. Links are left out, because other programs may share their targets. `groups` are those
    that the unit adds to its user's."""
    wrong = {}
    for name, wanted in files.items():
        path = system.path(name)
        if path.is_symlink() or not path.exists():
            continue
        is_open = path.stat().st_mode & stat.S_IRWXO & ~wanted["mode"]
        is_roots_unit = name.startswith(UNITS) and system.owner_of(path) == "root"  # only systemd reads it
        if is_open or not (is_roots_unit or _allows(system, groups, path, wanted, os.R_OK)):
            wrong[name] = wanted
        for directory in (str(each) for each in Path(name).parents if each.is_relative_to(ETC)):
            parent = system.path(directory)
            if not parent.is_symlink() and not _allows(system, groups, parent, wanted, os.X_OK):
                private = Permissions(owner=wanted["owner"], mode=0o700)
                wrong[directory] = Permissions(owner="root", mode=0o755) if directory == ETC else private
    return wrong


def repair(system: System, paths: dict[str, Permissions]) -> None:
    """Sets the permissions."""
    for name, wanted in paths.items():
        system.path(name).chmod(wanted["mode"])
        system.set_owner(system.path(name), wanted["owner"])


def _allows(system: System, groups: Sequence[str], path: Path, file: Permissions, access: int) -> bool:
    """Returns whether the readers of an installed file have this access to it, or to its directory."""
    owner, mode = system.owner_of(path), path.stat().st_mode
    if owner not in ("root", file["owner"]):
        return False
    if file["mode"] & stat.S_IROTH:
        return bool(mode & access)
    if owner == file["owner"]:
        return bool(mode >> 6 & access)
    user_id, group_ids = system.ids_of(file["owner"], groups)
    # With an ACL, the group's bits in the mode are its mask.
    entries = list(struct.iter_unpack("<HHI", acl_of(path)[4:])) or [(_ACL_OWNING_GROUP, 0o7, 0)]
    granted = [bits for tag, bits, number in entries if (tag, number) == (_ACL_USER, user_id)] or [
        bits
        for tag, bits, number in entries
        if (tag == _ACL_GROUP and number in group_ids)
        or (tag == _ACL_OWNING_GROUP and system.group_of(path) in group_ids)
    ]
    return any(bits & mode >> 3 & access for bits in granted) if granted else bool(mode & access)

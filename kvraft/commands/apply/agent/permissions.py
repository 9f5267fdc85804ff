"""The owners and modes of installed files.

An operator may choose others than those of the installation, such as the mode 640 with a group, or an ACL.
They are *wrong* only if they keep the file from its process, or open it to all users or to another owner.
"""

from __future__ import annotations

import stat
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import TypedDict

from kvraft.commands.apply.agent.files import ETC
from kvraft.commands.apply.agent.service import UNITS
from kvraft.commands.apply.agent.system import System


class Permissions(TypedDict):
    """Those with which a file or directory is installed."""

    owner: str
    mode: int


def find_wrong(system: System, files: dict[str, Permissions], groups: Sequence[str]) -> list[str]:
    """Returns the files and their directories in /etc/kvraft that need a repair. `groups` are those that the
    unit adds to its user's."""
    return [name for name, _ in _wrong(system, files, groups)]


def repair(system: System, files: dict[str, Permissions], groups: Sequence[str]) -> list[str]:
    """Resets the paths of `find_wrong`, except for files that only their directory kept from the process.
    Returns those that it has changed."""
    repaired = []
    for name, wanted in _wrong(system, files, groups):
        system.path(name).chmod(wanted["mode"])
        system.set_owner(system.path(name), wanted["owner"])
        repaired.append(name)
    return repaired


def _wrong(
    system: System, files: dict[str, Permissions], groups: Sequence[str]
) -> Iterator[tuple[str, Permissions]]:
    """Yields each wrong path with its right permissions, a directory before its contents are examined. Links
    are left out, because other programs may share their targets."""
    directories: dict[str, Permissions] = {}
    for name, file in files.items():
        for parent in reversed([str(each) for each in Path(name).parents if each.is_relative_to(ETC)]):
            private = Permissions(owner=file["owner"], mode=0o700)
            directories[parent] = Permissions(owner="root", mode=0o755) if parent == ETC else private
    for name, wanted in (directories | files).items():
        path = system.path(name)
        if path.is_symlink() or not path.exists():
            continue
        if name in directories:
            inside = [file for each, file in files.items() if each.startswith(f"{name}/")]
            readers = {(each["owner"], each["mode"]): each for each in inside}.values()
            is_right = all(_allows(system, groups, path, each) for each in readers)
        elif path.stat().st_mode & stat.S_IRWXO & ~wanted["mode"]:
            is_right = False
        elif name.startswith(UNITS):
            is_right = system.owner_of(path) == "root"  # only systemd reads it
        else:
            is_right = _allows(system, groups, path, wanted)
        if not is_right:
            yield name, wanted


def _allows(system: System, groups: Sequence[str], path: Path, file: Permissions) -> bool:
    """Returns whether the readers of an installed file can read `path`, or enter it if it is a directory."""
    owner, mode = system.owner_of(path), path.stat().st_mode
    test, of_owner, of_all = (
        ("-x", stat.S_IXUSR, stat.S_IXOTH) if path.is_dir() else ("-r", stat.S_IRUSR, stat.S_IROTH)
    )
    if owner not in ("root", file["owner"]):
        return False
    if file["mode"] & stat.S_IROTH:
        return bool(mode & of_all)
    if owner == file["owner"]:
        return bool(mode & of_owner)
    if mode & of_all:
        return True
    return system.has_user(file["owner"]) and system.passes_test(file["owner"], groups, test, path)

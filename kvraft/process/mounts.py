"""Which file system a directory is on, and whether the machine expects another one there."""

from __future__ import annotations

import contextlib
import os
import re
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

MOUNT_TABLE, FSTAB, UNITS = Path("/proc/self/mountinfo"), Path("/etc/fstab"), Path("/etc/systemd/system")


class _Mount(NamedTuple):
    parent_id: str
    device: str
    root: Path
    """The directory of the file system that it shows."""
    point: Path


def mount_point(directory: Path) -> Path:
    """Returns the top of the directory's file system, without symbolic links. A bind mount within one file
    system does not count, because systemd's sandbox creates those. Raises OSError."""
    top = Path(os.path.realpath(directory, strict=True))
    device = top.stat().st_dev
    while top != top.parent and top.parent.stat().st_dev == device:
        top = top.parent
    return top


def missing_mount(directory: Path) -> Path | None:
    """Returns a mount point at or above the directory that fstab or an enabled mount unit declares, but
    that is not mounted. One above the directory's own volume does not count."""
    if not (mounts := _mounts()):  # only Linux has the table
        return None
    real = Path(os.path.realpath(directory))
    above = [each for each in mounts.values() if real.is_relative_to(each.point)]
    volumes = [each.point for each in above if not _is_on_itself(each, mounts.get(each.parent_id))]
    for source, point in _declared():
        # Resolving an unrelated mount point could hang.
        is_named = any(name.is_relative_to(point) for name in (directory, real))
        if not is_named or point in (point.parent, source):
            continue
        target = os.path.realpath(point)
        if real.is_relative_to(target) and not any(each.is_relative_to(target) for each in volumes):
            return point
    return None


def mounts_above(*paths: Path) -> set[str]:
    """Returns a value that changes when a file system is mounted or unmounted at or above one of the paths.
    It does not access them, so it never hangs."""
    above = {each for path in paths for each in (path, *path.parents)}
    return {f"{mount_id} {each.device}" for mount_id, each in _mounts().items() if each.point in above}


def _mounts() -> dict[str, _Mount]:
    """Returns the mounts by their IDs."""
    return {
        mount_id: _Mount(parent_id, device, Path(_unescaped(root)), Path(_unescaped(point)))
        for mount_id, parent_id, device, root, point, *_ in map(str.split, _lines(MOUNT_TABLE))
    }


def _is_on_itself(mount: _Mount, parent: _Mount | None) -> bool:
    """Returns whether a mount only shows the directory below it, as those of systemd's sandbox do."""
    if parent is None or parent.device != mount.device or parent.point not in mount.point.parents:
        return False
    return mount.root == parent.root / mount.point.relative_to(parent.point)


def _declared() -> Iterator[tuple[Path, Path]]:
    """Yields the source and the mount point of what a boot should mount."""
    for fields in map(str.split, _lines(FSTAB)):
        options = fields[3].split(",") if len(fields) > 3 else []
        if len(fields) > 1 and not fields[0].startswith("#") and "noauto" not in options:
            yield Path(_unescaped(fields[0])), Path(_unescaped(fields[1]))
    for unit in (*UNITS.glob("*.wants/*mount"), *UNITS.glob("*.requires/*mount")):
        pairs = (line.partition("=") for line in _lines(unit))
        values = {name.strip(): value.strip() for name, _, value in pairs}
        if "Where" in values:
            yield Path(values.get("What", "")), Path(values["Where"])


def _lines(file: Path) -> list[str]:
    with contextlib.suppress(OSError):
        return [os.fsdecode(line) for line in file.read_bytes().splitlines()]
    return []


def _unescaped(field: str) -> str:
    """These tables write white space as octal escapes."""
    return re.sub(r"\\([0-7]{3})", lambda match: chr(int(match[1], 8)), field)

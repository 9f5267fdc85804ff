"""Which file system a directory is on, and whether the machine expects another one there."""

from __future__ import annotations

import contextlib
import os
import re
from collections.abc import Iterator
from pathlib import Path

MOUNT_TABLE, FSTAB, UNITS = Path("/proc/self/mountinfo"), Path("/etc/fstab"), Path("/etc/systemd/system")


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
    that is not mounted."""
    mounted, names = set(_mounts().values()), (directory, Path(os.path.realpath(directory)))
    if not mounted:  # only Linux has the table
        return None
    for point in _declared():
        is_above = point != point.parent and any(name.is_relative_to(point) for name in names)
        if is_above and os.path.realpath(point) not in mounted:
            return point
    return None


def mounts_above(*paths: Path) -> set[str]:
    """Returns a value that changes when a file system is mounted or unmounted at or above one of the paths.
    It does not access them, so it never hangs."""
    above = {str(each) for path in paths for each in (path, *path.parents)}
    return {key for key, point in _mounts().items() if point in above}


def _mounts() -> dict[str, str]:
    """Returns the mount points, by the ID and device of each mount."""
    return {
        f"{fields[0]} {fields[2]}": _unescaped(fields[4]) for fields in map(str.split, _lines(MOUNT_TABLE))
    }


def _declared() -> Iterator[Path]:
    """Yields the mount points that a boot should mount."""
    for fields in map(str.split, _lines(FSTAB)):
        options = fields[3].split(",") if len(fields) > 3 else []
        if len(fields) > 1 and not fields[0].startswith("#") and "noauto" not in options:
            yield Path(_unescaped(fields[1]))
    for unit in (*UNITS.glob("*.wants/*mount"), *UNITS.glob("*.requires/*mount")):
        for line in _lines(unit):
            name, _, value = line.partition("=")
            if name.strip() == "Where":
                yield Path(value.strip())


def _lines(file: Path) -> list[str]:
    with contextlib.suppress(OSError):
        return [os.fsdecode(line) for line in file.read_bytes().splitlines()]
    return []


def _unescaped(field: str) -> str:
    """These tables write white space as octal escapes."""
    return re.sub(r"\\([0-7]{3})", lambda match: chr(int(match[1], 8)), field)

"""Notices that a file system was mounted or unmounted, without accessing it."""

from __future__ import annotations

import os
import re
from pathlib import Path

MOUNT_TABLE = Path("/proc/self/mountinfo")


def mounts_above(*paths: Path) -> set[str]:
    """Returns a value that changes when a file system is mounted or unmounted at or above one of the paths.
    It does not access them, so it never hangs."""
    try:
        rows = [line.split(b" ") for line in MOUNT_TABLE.read_bytes().splitlines()]
    except OSError:  # only Linux has the table
        return set()
    above = {each for path in paths for each in (path, *path.parents)}
    return {
        f"{int(mount_id)} {device.decode()}"
        for mount_id, _, device, _, point, *_ in rows
        if _path(point) in above
    }


def _path(field: bytes) -> Path:
    """Decodes the octal escapes with which the table writes white space."""
    return Path(re.sub(r"\\([0-7]{3})", lambda match: chr(int(match[1], 8)), os.fsdecode(field)))

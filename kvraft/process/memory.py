"""How much memory this process may use."""

from __future__ import annotations

import os
import re
import resource
import sys
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path, PurePosixPath

OWN_CGROUPS, CGROUPS = Path("/proc/self/cgroup"), Path("/sys/fs/cgroup")


def limit_bytes() -> int:
    """Returns the machine's memory, or a lower limit of the process, its container or its systemd unit."""
    data_bytes, _ = resource.getrlimit(resource.RLIMIT_DATA)
    limits = [sys.maxsize, os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE"), data_bytes]
    for file in _limit_files():
        with suppress(OSError, ValueError):  # a cgroup without a limit has no such file, or `max` in it
            limits.append(int(file.read_text()))
    return min(each for each in limits if each > 0)  # -1 is unlimited


def _limit_files() -> Iterator[Path]:
    """Yields the files that may hold a limit of this process's cgroup or of one above it. In a container,
    the top of the hierarchy can be the container's own cgroup."""
    try:
        table = os.fsdecode(OWN_CGROUPS.read_bytes())
    except OSError:  # only Linux has cgroups
        return
    for controllers, path in re.findall(r"^\d+:(.*?):/(.*)$", table, re.MULTILINE):
        own = PurePosixPath(path)
        for group in (own, *own.parents):
            if not controllers:
                yield CGROUPS / group / "memory.max"
                yield CGROUPS / group / "memory.high"  # above it, the kernel throttles the process
            elif "memory" in controllers.split(","):  # version 1
                yield CGROUPS / "memory" / group / "memory.limit_in_bytes"

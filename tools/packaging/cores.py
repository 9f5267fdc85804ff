"""python tools/packaging/cores.py    prints the number of cores that parallel builds and tests should use

`os.cpu_count()` counts the machine's cores, of which an affinity mask or a container may allow only a few.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path, PurePosixPath

CORES_MAX = 8
"""Every test worker imports all tests, so further workers cost more than they save."""
BYTES_PER_CORE = 2 << 30
"""The memory of one core's test workers and their clusters."""


def _cgroups(root: Path, controller: str) -> Iterator[Path]:
    """Yields this process's cgroup of a controller, and its ancestors, whose limits apply too."""
    with suppress(OSError):
        for line in (root / "proc/self/cgroup").read_text().splitlines():
            _, controllers, name = line.split(":", 2)
            if not controllers or controller in controllers.split(","):  # cgroup v2 names none
                path = PurePosixPath(name.lstrip("/"))
                yield from (root / "sys/fs/cgroup" / controllers / each for each in (path, *path.parents))


def _numbers(cgroup: Path, *files: str) -> list[int]:
    """Returns the numbers in some of a cgroup's files, or none if they set no limit."""
    try:
        numbers = [int(word) for name in files for word in (cgroup / name).read_text().split()]
    except (OSError, ValueError):  # cgroup v2 writes "max"
        return []
    return numbers if all(each > 0 for each in numbers) else []  # cgroup v1 writes -1


def _container_limits(root: Path) -> Iterator[int]:
    """Yields the number of cores that each CPU quota and memory limit allows."""
    for cgroup in _cgroups(root, "cpu"):
        if quota := _numbers(cgroup, "cpu.max") or _numbers(cgroup, "cpu.cfs_quota_us", "cpu.cfs_period_us"):
            yield quota[0] // quota[1]
    for cgroup in _cgroups(root, "memory"):
        if limit := _numbers(cgroup, "memory.max") or _numbers(cgroup, "memory.limit_in_bytes"):
            yield limit[0] // BYTES_PER_CORE


def cores(root: Path = Path("/")) -> int:
    """Returns the number of cores to use, which is at least 1."""
    allowed = len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count() or 1
    return max(1, min(allowed, CORES_MAX, *_container_limits(root)))


if __name__ == "__main__":
    print(cores())

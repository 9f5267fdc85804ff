"""Limits the memory of child processes, including their page cache, with a cgroup for each."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

_CGROUPS = Path("/sys/fs/cgroup")


class NoLimitError(Exception):
    """The system does not allow a memory limit."""


@dataclass(frozen=True, slots=True)
class MemoryGroup:
    """A cgroup of version 1 or 2."""

    path: Path
    is_version_1: bool

    def add(self, pid: int) -> None:
        """Moves a process here. Memory that it has already touched stays charged to its former group."""
        try:
            _write(self.path / "cgroup.procs", pid)
        except OSError as error:
            raise NoLimitError(f"cannot move a process to {self.path}: {error}") from error

    def used_bytes(self) -> int:
        """Returns the memory of its processes and their page cache."""
        return int(
            (self.path / ("memory.usage_in_bytes" if self.is_version_1 else "memory.current")).read_text()
        )


def own_cgroup() -> Path:
    """Returns the memory cgroup of this process."""
    own = dict(line.split(":", 2)[1:] for line in Path("/proc/self/cgroup").read_text().splitlines())
    version_1 = next((path for names, path in own.items() if "memory" in names.split(",")), None)
    if version_1 is None:
        return _CGROUPS / own.get("", "").lstrip("/")
    return _CGROUPS / "memory" / version_1.lstrip("/")


@contextmanager
def memory_group(parent: Path, name: str, limit_bytes: int) -> Iterator[MemoryGroup]:
    """Creates a child of `parent` without swap, and removes it after its processes have exited. It changes
    no other cgroup. Raises NoLimitError."""
    group = MemoryGroup(
        parent / f"kvraft-bench-{os.getpid()}-{name}", (parent / "memory.limit_in_bytes").exists()
    )
    limit, swap = (
        ("memory.limit_in_bytes", "memory.swappiness")
        if group.is_version_1
        else ("memory.max", "memory.swap.max")
    )
    try:
        group.path.mkdir()
    except OSError as error:
        raise NoLimitError(f"cannot create a cgroup in {parent}: {error}") from error
    try:
        try:
            _write(group.path / limit, limit_bytes)
            if (group.path / swap).exists():
                _write(group.path / swap, 0)
        except OSError as error:
            raise NoLimitError(
                f"{parent} does not enable the memory controller for its children: {error}"
            ) from error
        yield group
    finally:
        group.path.rmdir()


def evict(directory: Path) -> None:
    """Drops the files of a directory from the page cache, so that their next reader is charged for them."""
    for file in directory.rglob("*"):
        if file.is_file():
            with file.open("rb") as opened:
                os.fsync(opened.fileno())
                os.posix_fadvise(opened.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def _write(file: Path, value: int) -> None:
    with file.open("r+") as opened:  # never creates it: the controller may be missing
        opened.write(str(value))

"""Makes directories and their entries durable."""

from __future__ import annotations

import contextlib
import os
import shutil
from collections.abc import Iterator
from pathlib import Path


def fsync_directory(path: Path) -> None:
    """Makes the names in a directory durable: files made, renamed and removed. Raises OSError."""
    with opened_directory(path) as descriptor:
        os.fsync(descriptor)


@contextlib.contextmanager
def opened_directory(path: Path) -> Iterator[int]:
    """Yields the descriptor of a directory, for fsync; for those who must not find that there is none left
    when it is too late. Raises OSError."""
    descriptor = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        yield descriptor
    finally:
        os.close(descriptor)


def create_directory(path: Path) -> None:
    """Makes a directory, and those above it, durable and private (0700), unless it exists. Raises
    OSError."""
    if path.is_dir():
        return
    create_directory(path.parent)
    path.mkdir(mode=0o700, exist_ok=True)
    fsync_directory(path)
    fsync_directory(path.parent)


def remove_tree(path: Path) -> None:
    """Deletes a directory durably, if it exists. Raises OSError if any of it stays."""
    if path.is_dir():
        shutil.rmtree(path, ignore_errors=True)  # another process may be deleting it too
        if path.exists():
            shutil.rmtree(path)
        fsync_directory(path.parent)


def share_disk(path: Path, other: Path) -> bool:
    """Returns whether two paths, which need not exist yet, are on one file system. Raises OSError."""
    existing = (next(filter(Path.exists, (each, *each.absolute().parents))) for each in (path, other))
    return len({each.stat().st_dev for each in existing}) == 1

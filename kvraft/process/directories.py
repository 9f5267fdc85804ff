"""Locates directories, and makes them and their entries durable."""

from __future__ import annotations

import contextlib
import errno
import os
import shutil
from collections.abc import Iterator
from pathlib import Path


def absolute(path: Path) -> Path:
    """Like `Path.absolute`, whose error names neither the path nor the cause. Raises OSError."""
    try:
        return path.absolute()
    except FileNotFoundError:
        raise FileNotFoundError(errno.ENOENT, "the working directory has been deleted", str(path)) from None


def fsync_directory(path: Path) -> None:
    """Makes the creation, renaming and removal of a directory's entries durable. Raises OSError."""
    with opened_directory(path) as descriptor:
        os.fsync(descriptor)


@contextlib.contextmanager
def opened_directory(path: Path) -> Iterator[int]:
    """Yields a directory's descriptor for fsync. Open it before an irreversible change, so that running out
    of descriptors cannot prevent the fsync afterwards. Raises OSError."""
    descriptor = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        yield descriptor
    finally:
        os.close(descriptor)


def create_directory(path: Path) -> None:
    """Creates a directory and its missing parents, durably and with mode 0700. Raises OSError."""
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
    existing = (next(filter(Path.exists, (start, *start.absolute().parents))) for start in (path, other))
    return len({ancestor.stat().st_dev for ancestor in existing}) == 1

"""The objects of a media store in a directory. Every call blocks, and raises OSError.

It uses plain file operations, because those release the GIL while a mount hangs.
"""

from __future__ import annotations

import contextlib
import os
import secrets
import shutil
from pathlib import Path

from kvraft.process.directories import fsync_directory
from kvraft.process.shared_files import create_folder, write_durably


def check_writable(directory: Path) -> None:
    """The first upload creates a missing directory, so its nearest existing parent decides."""
    existing = next(filter(_has_entry, (directory, *directory.parents)))
    if not existing.is_dir() or not os.access(existing, os.W_OK | os.X_OK):
        raise OSError(f"cannot store files in {directory}: {existing} is not a writable directory")
    os.statvfs(existing)  # a file server must answer this, whereas the calls above may be cached


def write(file: Path, data: bytes | memoryview) -> None:
    """Stores a file atomically and durably."""
    _create_folders(file.parent)
    write_durably(file, [data], unfinished=file.with_name(f"{file.name}#{secrets.randbits(32)}"))


def read(file: Path, span: tuple[int, int] | None) -> bytes | None:
    """Returns a file or what it has of a range, or None if there is no such file."""
    try:
        with file.open("rb") as opened:
            if span is None:
                return opened.read()
            opened.seek(span[0])
            return opened.read(span[1] - span[0])
    except FileNotFoundError:
        return None


def delete_folder(folder: Path) -> None:
    """Deletes a folder durably, if it exists."""
    while folder.exists():  # another node may be deleting it too
        with contextlib.suppress(FileNotFoundError):
            shutil.rmtree(folder)
    with contextlib.suppress(FileNotFoundError):
        fsync_directory(folder.parent)


def names_in(folder: Path) -> list[str]:
    """Returns no names for a folder that does not exist."""
    try:
        return os.listdir(folder)
    except FileNotFoundError:
        return []


def _create_folders(folder: Path) -> None:
    if not folder.is_dir():
        _create_folders(folder.parent)
        with contextlib.suppress(FileExistsError):  # another upload was first
            create_folder(folder)
        fsync_directory(folder)
        fsync_directory(folder.parent)


def _has_entry(path: Path) -> bool:
    """Unlike `os.path.lexists`, it does not take a dead mount for a missing directory."""
    try:
        path.lstat()
    except (FileNotFoundError, NotADirectoryError):
        return False
    return True

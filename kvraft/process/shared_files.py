"""Creates files that only their owner can access, unless their directory is shared.

Nodes that run as different users share a directory through its group. The operator says so with the usual
mode 2770; a directory that is merely readable by a group does not open its files to that group. Files get
their group only from the setgid bit, because the systemd unit kills a node that calls chown.

Every function raises OSError.
"""

from __future__ import annotations

import contextlib
import os
import stat
import subprocess
from collections.abc import Iterable
from pathlib import Path
from typing import IO

from kvraft.process.directories import fsync_directory

_SHARED = stat.S_ISGID | stat.S_IRWXG
_FILE_MODE, _FOLDER_MODE = 0o660, 0o2770


def create(path: Path) -> IO[bytes]:
    """Creates a file, which must not exist."""
    shares = is_shared(path.parent)
    file = open(path, "xb", opener=lambda name, flags: os.open(name, flags, 0o600))  # noqa: SIM115
    if shares:
        with contextlib.suppress(PermissionError):  # some network file systems fix the modes
            path.chmod(_FILE_MODE)  # the umask would remove the group's permissions
    return file


def write_durably(path: Path, chunks: Iterable[bytes | memoryview], *, unfinished: Path) -> None:
    """Replaces a file atomically and durably, by way of `unfinished`, which must not exist."""
    try:
        with create(unfinished) as file:
            file.writelines(chunks)
            file.flush()
            os.fsync(file.fileno())
        unfinished.rename(path)
    except BaseException:
        with contextlib.suppress(OSError):
            unfinished.unlink()
        raise
    fsync_directory(path.parent)


def create_folder(path: Path) -> None:
    """Like `create`, for a directory."""
    path.mkdir(mode=0o700)
    if not is_shared(path.parent) or is_shared(path):
        return
    try:
        path.chmod(_FOLDER_MODE)
    except PermissionError:
        # A unit with RestrictSUIDSGID refuses to set the bit, but a folder can inherit it.
        # That needs another umask, which all threads of a process share.
        path.rmdir()
        made = subprocess.run(["mkdir", path], umask=0o007, capture_output=True, check=False)  # noqa: S603, S607
        if not path.is_dir():
            raise OSError(made.stderr.decode(errors="replace").strip()) from None


def is_shared(directory: Path) -> bool:
    """Returns whether new files in a directory are opened to its group."""
    return directory.stat().st_mode & _SHARED == _SHARED


def share_tree(path: Path) -> None:
    """Repairs a private file or folder of this user in a shared directory, with all its contents."""
    if not path.lstat().st_mode & stat.S_IWGRP and is_shared(path.parent):
        _share_own(path, path.parent.stat().st_gid)


def _share_own(path: Path, group: int) -> None:
    """Shares a folder last, so that an interrupted repair is repeated."""
    with contextlib.suppress(FileNotFoundError):  # it was deleted meanwhile
        status = path.lstat()
        if (status.st_uid, status.st_gid) != (os.geteuid(), group):
            return
        if stat.S_ISREG(status.st_mode):
            path.chmod(_FILE_MODE)
        elif stat.S_ISDIR(status.st_mode):
            path.chmod(0o2700)  # where the setgid bit is refused, this fails before the long part
            for each in path.iterdir():
                _share_own(each, group)
            path.chmod(_FOLDER_MODE)

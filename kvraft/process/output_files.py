"""Destinations that a user names: a regular file is replaced atomically, and a stream is written directly."""

from __future__ import annotations

import os
import re
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import IO

from kvraft.process.directories import absolute

_STANDARD = {"/dev/stdin": 0, "/dev/stdout": 1, "/dev/stderr": 2}
"""These names work on every platform, also on Windows."""
_DESCRIPTOR = re.compile(r"/(?:dev|proc/(?P<pid>\d+)(?:/task/\d+)?)/fd/(?P<number>\d+)")
_LINKS_MAX = 40


def names_directory(name: str) -> bool:
    """Returns whether a name can only be a directory's, as with a final slash, which `Path` would drop."""
    return os.path.basename(name) in ("", os.curdir, os.pardir)


def own_descriptor(path: Path) -> int | None:
    """Returns the descriptor of this process that a path such as /dev/stdout or /dev/fd/3 names."""
    found = _descriptor(path)
    return found[1] if found and found[0] == os.getpid() else None


def _descriptor(path: Path) -> tuple[int, int] | None:
    """Returns the process ID and the descriptor that a path names. Links are followed one at a time, because
    the last one leads to the open file, which the user has not named."""
    for _ in range(_LINKS_MAX):
        if path.as_posix() in _STANDARD:
            return os.getpid(), _STANDARD[path.as_posix()]
        path = Path(os.path.realpath(absolute(path).parent), path.name)
        if match := _DESCRIPTOR.fullmatch(path.as_posix()):
            return int(match["pid"] or os.getpid()), int(match["number"])
        if not os.path.islink(path):
            break
        path = path.parent / path.readlink()
    return None


def is_stream(path: Path) -> bool:
    """Returns whether a path names a pipe, a device or an open descriptor. Raises OSError."""
    return _descriptor(path) is not None or (path.exists() and not path.is_file())


def open_stream(path: Path) -> IO[bytes]:
    """Opens a stream for writing. A file behind a descriptor keeps its contents. Raises OSError."""
    if (number := own_descriptor(path)) is not None:
        return open(os.dup(number), "wb")
    return path.open("ab" if path.is_file() else "wb")


@contextmanager
def replacing(path: Path, *, is_private: bool = False) -> Iterator[IO[bytes]]:
    """Yields a new file that replaces `path` if the block succeeds, which should end with `sync`. It gets the
    mode of the file that it replaces, unless `is_private` limits it to its owner. Raises OSError."""
    target = absolute(path).resolve()  # replace a link's target, not the link
    unfinished = target.with_name(f".kvraft-{os.urandom(8).hex()}.part")
    kept_mode = target.stat().st_mode & 0o777 if target.exists() and not is_private else None
    mode = 0o600 if is_private or kept_mode is not None else 0o666
    try:
        file = open(unfinished, "xb", opener=lambda name, flags: os.open(name, flags, mode))  # noqa: SIM115
    except OSError as error:
        error.filename = str(path)
        raise
    try:
        with file:  # Windows cannot rename an open file
            yield file
        if kept_mode is not None:
            unfinished.chmod(kept_mode)
        unfinished.replace(target)
    finally:
        unfinished.unlink(missing_ok=True)


def sync(file: IO[bytes]) -> None:
    """Makes the contents of a file that is open for writing durable. Raises OSError."""
    file.flush()
    os.fsync(file.fileno())

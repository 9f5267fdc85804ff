"""What LMDB's errors mean, as errors of a disk: damage, want of room, or a broken disk.

LMDB says little of a write that failed, so where it may have been want of room the disk is asked.
"""

from __future__ import annotations

import contextlib
import errno
import os
from collections.abc import Iterator
from pathlib import Path

import lmdb

from kvraft.storage.direct_file import reserve
from kvraft.storage.errors import (
    RESEED,
    CorruptionError,
    ExhaustedError,
    StorageError,
    is_exhaustion,
    storage_error,
)
from kvraft.storage.state.block_files import BLOCKS_DIRECTORY

AMPLE_BYTES = 256 << 20
"""With less, a disk may have been full a moment ago: a segment of the log that did not fit was given back."""
_PROBE_BYTES = 1 << 20

_DAMAGE = (
    lmdb.BadChecksumError,
    lmdb.CorruptedError,
    lmdb.InvalidError,
    lmdb.NotFoundError,
    lmdb.PageNotFoundError,
    lmdb.VersionMismatchError,
)
CHECK_DISK = "check the disk before restarting this node"
_MAKE_ROOM = "the write is retried until space is available: free disk space, or delete keys"
_OUT_OF = (lmdb.DiskError, lmdb.MapFullError, lmdb.TxnFullError, lmdb.ReadersFullError, lmdb.MemoryError)


def translated(error: lmdb.Error, file: Path, advice: str = CHECK_DISK) -> StorageError:
    """Returns what an error of LMDB amounts to."""
    if isinstance(error, _DAMAGE):
        return CorruptionError(f"{file} is damaged: {error}; {RESEED}")
    if isinstance(error, _OUT_OF) or is_exhaustion(OSError(error.code, error.reason)):
        return ExhaustedError(f"{file}: {error}; {_MAKE_ROOM}")
    if error.code == errno.EIO and not _has_ample_room(file):
        # Of a write that was cut short since the disk became full, LMDB says no more than that.
        return ExhaustedError(f"{file}: {error}, and the disk is full; {_MAKE_ROOM}")
    return StorageError(f"{file}: {error}; {advice}")


def _has_ample_room(file: Path) -> bool:
    """Returns whether want of room cannot have been why a write to a file failed just now: its disk has much
    of it, also if some was given back meanwhile, and neither a quota nor a limit forbids it to become
    larger."""
    try:
        statistics = os.statvfs(file)
    except OSError:
        return True
    return statistics.f_bavail * statistics.f_frsize >= AMPLE_BYTES and _can_grow(file)


def _can_grow(file: Path) -> bool:
    """Returns whether a file may become a little larger, which a quota or a limit may forbid."""
    try:
        descriptor = os.open(file, os.O_RDWR | os.O_CLOEXEC)
        try:
            size_bytes = os.fstat(descriptor).st_size
            try:
                reserve(descriptor, size_bytes, _PROBE_BYTES)
            finally:
                os.ftruncate(descriptor, size_bytes)
        finally:
            os.close(descriptor)
    except OSError as error:
        return not is_exhaustion(error)
    return True


@contextlib.contextmanager
def errors_of(file: Path, advice: str = CHECK_DISK) -> Iterator[None]:
    """Makes what LMDB and the files beside it raise into a StorageError that says what to do."""
    try:
        yield
    except lmdb.Error as error:
        raise translated(error, file, advice) from error
    except OSError as error:  # of the files with the blocks
        raise storage_error(error, f"{file.parent / BLOCKS_DIRECTORY}: {error}; {advice}") from error

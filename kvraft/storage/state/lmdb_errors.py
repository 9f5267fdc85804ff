"""Classifies LMDB's errors as corruption, exhaustion or disk failure (`kvraft.storage.errors`)."""

from __future__ import annotations

import contextlib
import errno
import os
from collections.abc import Iterator
from pathlib import Path

import lmdb

from kvraft.storage.direct_file import reserve
from kvraft.storage.errors import (
    DamagedStateError,
    ExhaustedError,
    StorageError,
    is_exhaustion,
    storage_error,
)
from kvraft.storage.state.block_files import BLOCKS_DIRECTORY

AMPLE_BYTES = 256 << 20
"""With less free space, the disk may have been full a moment ago, before a partial log segment was
deleted."""
_PROBE_BYTES = 1 << 20

_CORRUPTION = (
    lmdb.BadChecksumError,
    lmdb.BadTxnError,  # an earlier call in the transaction has met a damaged page
    lmdb.CorruptedError,
    lmdb.CursorFullError,
    lmdb.IncompatibleError,
    lmdb.InvalidError,
    lmdb.NotFoundError,
    lmdb.PageNotFoundError,
    lmdb.VersionMismatchError,
)
CHECK_DISK = "check the disk before restarting this node"
_FREE_SPACE = "the write is retried until space is available: free disk space, or delete keys"
_EXHAUSTION = (lmdb.DiskError, lmdb.MapFullError, lmdb.TxnFullError, lmdb.ReadersFullError, lmdb.MemoryError)


def translated(error: lmdb.Error, file: Path, advice: str = CHECK_DISK) -> StorageError:
    """Returns the StorageError for an LMDB error, with the remedy."""
    if isinstance(error, _CORRUPTION):
        return DamagedStateError(file, str(error))
    if isinstance(error, _EXHAUSTION) or is_exhaustion(OSError(error.code, error.reason)):
        return ExhaustedError(f"{file}: {error}; {_FREE_SPACE}")
    if error.code == errno.EIO and not _has_ample_space(file):
        # LMDB reports a short write as EIO. A full disk must not stop the node as a failed one does.
        return ExhaustedError(f"{file}: {error}, and the disk is full; {_FREE_SPACE}")
    return StorageError(f"{file}: {error}; {advice}")


def _has_ample_space(file: Path) -> bool:
    """Returns whether lack of space can be ruled out as the cause of a failed write. If the file system
    cannot be queried, it returns True, so that the error counts as a disk failure."""
    try:
        statistics = os.statvfs(file)
    except OSError:
        return True
    return statistics.f_bavail * statistics.f_frsize >= AMPLE_BYTES and _can_grow(file)


def _can_grow(file: Path) -> bool:
    """Tests whether a file can be extended, and restores its size. `statvfs` shows neither user quotas nor
    file size limits."""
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
    """Converts errors of LMDB and of the block files to a StorageError with the remedy."""
    try:
        yield
    except lmdb.Error as error:
        raise translated(error, file, advice) from error
    except OSError as error:  # from the block files
        raise storage_error(error, f"{file.parent / BLOCKS_DIRECTORY}: {error}; {advice}") from error

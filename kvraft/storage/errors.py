"""The classification of disk errors.

*Fatal*: the disk's contents are unknown or corrupt, as after EIO, a failed fsync or a checksum mismatch. The
node logs the error and exits, and the other nodes continue. After `DamagedStateError`, it can be fenced
instead (`kvraft.node.health.fence`).

*Retriable* (`ExhaustedError`): a resource has run out, and nothing acknowledged depends on the failed call.
It is raised only where a retry repeats the whole write, never for an fsync alone. After a failed fsync, Linux
marks the unwritten pages clean, so a second fsync succeeds without writing them.
"""

from __future__ import annotations

import errno

from kvraft.api.copyable import Copyable
from kvraft.raft.types import Index

RESEED = "stop this node, move its data directory aside, run `kvctl member reseed`, and start it again"
"""The remedy for a corrupt state, for error messages."""
_EXHAUSTION = frozenset(
    {errno.ENOSPC, errno.EDQUOT, errno.EFBIG, errno.EMFILE, errno.ENFILE, errno.ENOMEM, errno.ENOBUFS}
)


class StorageError(Exception):
    """A read, write or fsync failed. It is fatal unless it is an `ExhaustedError`."""


class ExhaustedError(StorageError):
    """Disk space, quota, file descriptors or memory have run out. Committed data is unchanged, and the call
    may be retried."""


class CorruptionError(StorageError):
    """Stored bytes differ from those that were written. The message gives the location and the remedy."""


class DamagedStateError(CorruptionError):
    """The files of the state are corrupt. The log is not, so the node may keep voting."""

    def __init__(self, location: object, finding: str) -> None:
        super().__init__(location, finding)

    def __str__(self) -> str:
        return f"{self.args[0]} is damaged: {self.args[1]}; {RESEED}"


class DigestMismatchError(DamagedStateError, Copyable):
    """All pages and checksums are sound, but the rows do not have the digest that the writes have
    maintained."""

    def __init__(self, index: Index, offset: int) -> None:
        """`offset` is the digest of the rows minus the recorded one, modulo 2**64."""
        super().__init__(
            "the state",
            f"the digest of its rows differs by {offset:016x} from the one recorded at index {index}, so "
            "rows were lost, added or replaced",
        )
        self.index, self.offset = index, offset


class DataDirectoryError(Exception):
    """The data directory cannot be used, for example because it is locked, belongs to another node, or has a
    newer format."""


def is_exhaustion(error: OSError) -> bool:
    """Returns whether a resource has run out, so that a retry may succeed."""
    return error.errno in _EXHAUSTION


def storage_error(error: OSError, message: str) -> StorageError:
    """Classifies the error of an operation that a retry would repeat from its beginning."""
    return ExhaustedError(message) if is_exhaustion(error) else StorageError(message)

"""Disk errors, classified in one place.

*Fatal*: what is on the disk is unknown, or is not what was written (EIO, a failed fsync, a wrong checksum).
The node that meets it logs the message, stops serving and exits; the other nodes go on.

*Retriable* (`ExhaustedError`): space, quota or file descriptors have run out, and nothing acknowledged
depends on the failed call. The node keeps running and retries it. It is raised only where the whole failed
write is repeated, never for an fsync alone: after a failed fsync the kernel marks unwritten pages clean, so
the next one succeeds and means nothing.
"""

from __future__ import annotations

import errno

RESEED = "stop this node, move its data directory aside, run `kvctl member reseed`, and start it again"
"""What to do about a node whose state is damaged."""
_EXHAUSTION = frozenset(
    {errno.ENOSPC, errno.EDQUOT, errno.EFBIG, errno.EMFILE, errno.ENFILE, errno.ENOMEM, errno.ENOBUFS}
)


class StorageError(Exception):
    """A read, write or fsync failed. What reached the disk is unknown; never retried."""


class ExhaustedError(StorageError):
    """Room, quota, file descriptors or memory have run out. Nothing has changed that counts; the same call
    may work later."""


class CorruptionError(StorageError):
    """Stored bytes are not the bytes that were written.

    The message says in which file, at which offset or key, and how to reseed the node.
    """


class DataDirectoryError(Exception):
    """The data directory cannot be used: taken by another process, of another cluster or
    node, or of a newer format. Nothing was changed."""


def is_exhaustion(error: OSError) -> bool:
    """Returns whether something has run out, of which there may be more later."""
    return error.errno in _EXHAUSTION


def storage_error(error: OSError, message: str) -> StorageError:
    """Returns what a failed call amounts to whose whole work is done again if it is tried again."""
    return ExhaustedError(message) if is_exhaustion(error) else StorageError(message)

"""A segment: one preallocated log file, and the offsets of its records.

The offsets are kept in arrays, at 16 bytes per record, because a dictionary of entries would take many times
that memory.
"""

from __future__ import annotations

import os
import time
from array import array
from pathlib import Path

from kvraft.storage.direct_file import DirectFile, StartWrite

SUFFIX = ".log"
_FILL_BYTES = 1 << 18
_SLOW_SYNC_S = 0.05


class Segment:
    """One file, opened on demand. Reads and writes use separate descriptors, and may run in two threads.

    Writes use O_DSYNC instead of a separate fdatasync. Each system call releases the GIL, and in a busy
    process reacquiring it can take longer than the disk.

    Invariant: `first_indexes` and `offsets` have equal lengths, and both ascend.
    """

    __slots__ = ("_descriptor", "_writer", "first_indexes", "offsets", "path", "size_bytes")

    def __init__(self, path: Path, size_bytes: int) -> None:
        self.path = path
        self.size_bytes = size_bytes
        self.first_indexes = array("Q")
        """The first index of each record that has live entries."""
        self.offsets = array("Q")
        """The file offsets of those records."""
        self._descriptor: int | None = None
        """For reading."""
        self._writer: DirectFile | None = None

    def read(self, offset: int, length: int) -> bytes:
        """Reads up to `length` bytes. Raises OSError."""
        if self._descriptor is None:
            self._descriptor = os.open(self.path, os.O_RDONLY | os.O_CLOEXEC)
        return os.pread(self._descriptor, length, offset)

    def write(self, data: bytes, offset: int) -> None:
        """Writes durably, and zeros the rest of the last page. Raises OSError, after which only the same
        write may follow."""
        if self._writer is None:
            self._writer = DirectFile(self.path, synchronous=True)
        self._writer.write(offset, data)

    def begin_write(self, data: bytes, offset: int, start: StartWrite) -> bool:
        """See `DirectFile.begin_write`. It does not open the file, which could block."""
        return self._writer is not None and self._writer.begin_write(offset, data, start)

    def end_write(self, written_bytes: int) -> None:
        """See `DirectFile.end_write`."""
        assert self._writer is not None
        self._writer.end_write(written_bytes)

    def close(self) -> None:
        """Closes the descriptors. A later `read` or `write` reopens the file."""
        if self._descriptor is not None:
            os.close(self._descriptor)
            self._descriptor = None
        if self._writer is not None:
            self._writer.close()
            self._writer = None


def segment_path(directory: Path, sequence: int) -> Path:
    """Returns the file whose first record has this sequence number."""
    return directory / f"{sequence:016x}{SUFFIX}"


def segment_paths(directory: Path) -> list[tuple[int, Path]]:
    """Returns (sequence of the first record, path) of the segments in `directory`, ascending. Raises
    OSError."""
    found = []
    for path in directory.iterdir():
        try:
            sequence = int(path.stem, 16)
        except ValueError:
            continue
        if path == segment_path(directory, sequence):
            found.append((sequence, path))
    return sorted(found)


def fill_with_zeros(path: Path, size_bytes: int) -> None:
    """Creates or overwrites a file with durable zeros. The caller must sync the directory. Raises OSError.

    Allocation alone would leave unwritten extents, and each append would then also have to commit file system
    metadata.
    """
    zeros, due_s = bytes(min(_FILL_BYTES, size_bytes)), 0.0
    with DirectFile(path, create=True) as file:
        file.allocate(size_bytes)
        for offset in range(0, size_bytes, len(zeros)):
            file.write(offset, zeros[: size_bytes - offset])
            # After each piece, so that a concurrent append never waits for a large cache flush. Hundreds of
            # slow syncs would take minutes, so each is followed by as long without one.
            if (began_s := time.monotonic()) >= due_s or offset + len(zeros) >= size_bytes:
                file.sync()
                if (took_s := time.monotonic() - began_s) >= _SLOW_SYNC_S:
                    due_s = began_s + 2 * took_s

"""Append-only files for the blocks of the watch history, deleted one file at a time.

    history/00000001.blocks, 00000002.blocks, ...

A block is committed by the LMDB transaction that stores its `Location`. Uncommitted bytes may remain after a
crash, and are never read. Each block starts on a page boundary and each process starts a new file, so a torn
write cannot damage a committed block.
"""

from __future__ import annotations

import os
from dataclasses import dataclass
from pathlib import Path

from kvraft.process.directories import fsync_directory
from kvraft.storage.direct_file import PAGE_BYTES, DirectFile

BLOCKS_DIRECTORY = "history"
"""A subdirectory of the LMDB environment."""
FILE_BYTES = 32 << 20
"""A file takes no more blocks once it has reached this size."""
WRITE_BYTES = 1 << 20
"""Blocks are buffered up to this size, because each system call has to reacquire the GIL."""
_SUFFIX = ".blocks"


def disk_bytes(block: bytes) -> int:
    """Returns a block's size on disk, padded to whole pages."""
    return len(block) + -len(block) % PAGE_BYTES


@dataclass(frozen=True, slots=True)
class Location:
    """A block's file number, offset and unpadded size."""

    file: int
    offset: int
    size_bytes: int


class BlockFiles:
    """The block files of one generation. One thread writes and deletes, and another may `read`.

    Invariants: only the file `_last` is written, and all earlier ones are durable. While it is open,
    `_unwritten` holds its bytes from `_sizes[_last]` to `_end`.
    """

    __slots__ = (
        "_descriptors",
        "_directory",
        "_end",
        "_is_durable",
        "_last",
        "_orphans",
        "_sizes",
        "_unwritten",
        "_writer",
    )

    def __init__(self, directory: Path, first: int, last: int) -> None:
        """The committed blocks are in the files `first` to `last`. Other files are orphans. Raises
        OSError."""
        self._directory = directory
        self._writer: DirectFile | None = None
        self._end = 0
        """The offset of the next block."""
        self._unwritten: list[bytes] = []
        """The buffered blocks, each followed by its padding."""
        self._is_durable = True
        self._descriptors: dict[int, int] = {}
        """The read descriptors, by file number."""
        numbers = [int(path.stem) for path in directory.glob(f"*{_SUFFIX}") if path.stem.isdecimal()]
        self._sizes = {
            number: self._path(number).stat().st_size for number in sorted(numbers) if first <= number <= last
        }
        self._last = max(numbers, default=0)
        self._orphans = [number for number in numbers if number not in self._sizes]

    def drop_orphans(self) -> None:
        """Deletes the files that a previous process left without committed blocks. Raises OSError."""
        while self._orphans:
            self._path(self._orphans.pop()).unlink()

    @property
    def size_bytes(self) -> int:
        """The total size of the files."""
        # Sums a copy, because the flushing thread may change the dictionary.
        return sum(tuple(self._sizes.values()))

    def append(self, block: bytes) -> Location:
        """Adds a block, which is durable after `sync`. Raises OSError, which `roll_back` must follow."""
        if self._writer is None or self._end >= FILE_BYTES:
            self._begin_file()
        location = Location(self._last, self._end, len(block))
        self._unwritten += (block, bytes(-len(block) % PAGE_BYTES))
        self._end += disk_bytes(block)
        self._is_durable = False
        if self._end - self._sizes[self._last] >= WRITE_BYTES:
            self._write()
        return location

    def roll_back(self, end: Location | None) -> None:
        """Frees the blocks of a failed transaction: those after `end`, the last committed block, or all if it
        is None. The next append starts a new file. Raises OSError."""
        self._close_writer()
        self._unwritten, self._is_durable = [], True
        last = 0 if end is None else end.file
        for number in [number for number in self._sizes if number > last]:
            self._delete(number)
        if end is not None and end.file in self._sizes:
            size_bytes = end.offset + end.size_bytes + -end.size_bytes % PAGE_BYTES
            os.truncate(self._path(end.file), size_bytes)
            self._sizes[end.file] = size_bytes

    def sync(self) -> None:
        """Makes the appended blocks durable. Raises OSError, which `roll_back` must follow."""
        if not self._is_durable:
            assert self._writer is not None
            self._write()
            self._writer.sync()
            self._is_durable = True

    def read(self, location: Location) -> bytes:
        """Returns a block. A missing or truncated file gives fewer bytes, which the caller's checksum reports
        as corruption. Raises OSError."""
        descriptor = self._descriptors.get(location.file)
        if descriptor is None:
            try:
                descriptor = os.open(self._path(location.file), os.O_RDONLY | os.O_CLOEXEC)
            except FileNotFoundError:
                return b""
            self._descriptors[location.file] = descriptor
        return os.pread(descriptor, location.size_bytes, location.offset)

    def path(self, location: Location) -> Path:
        """Returns the file of a block, for messages."""
        return self._path(location.file)

    @property
    def next_file(self) -> int:
        """The number of the next file to be created."""
        return self._last + 1

    def drop_before(self, file: int) -> None:
        """Deletes the files with lower numbers. No reader may still need them. Raises OSError."""
        if self._last < file:
            self._close_writer()
        for number in [number for number in self._sizes if number < file]:
            self._delete(number)

    def close(self) -> None:
        for descriptor in self._descriptors.values():
            os.close(descriptor)
        self._descriptors.clear()
        self._close_writer()

    def _close_writer(self) -> None:
        if self._writer is not None:
            self._writer.close()
            self._writer = None

    def _delete(self, number: int) -> None:
        self._path(number).unlink(missing_ok=True)
        del self._sizes[number]
        descriptor = self._descriptors.pop(number, None)
        if descriptor is not None:
            os.close(descriptor)

    def _write(self) -> None:
        """Writes the buffered blocks, without syncing them."""
        assert self._writer is not None
        written, self._unwritten = self._unwritten, []
        self._writer.write(self._sizes[self._last], *written)
        self._sizes[self._last] = self._end

    def _begin_file(self) -> None:
        """Switches to a new file. It syncs the old file and the new name now, because a later `sync` covers
        only the new file's data."""
        self.sync()
        self._close_writer()
        self._last += 1
        self._end = self._sizes[self._last] = 0
        self._writer = DirectFile(self._path(self._last), create=True)
        fsync_directory(self._directory)

    def _path(self, number: int) -> Path:
        return self._directory / f"{number:08}{_SUFFIX}"

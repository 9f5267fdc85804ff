"""File writes that bypass the page cache (O_DIRECT).

The log and the watch history are seldom read and soon deleted, so caching them wastes CPU time. Direct I/O
raises the throughput of batched puts by about 20% (3 nodes on 2 cores, 100 puts per batch).

O_DIRECT requires aligned offsets, lengths and memory. A write therefore goes through an aligned buffer: it
rewrites the existing bytes of its first page, and pads its last page with zeros. Readers use the page cache,
which the kernel invalidates. A file system that rejects O_DIRECT gets buffered writes.
"""

from __future__ import annotations

import errno
import fcntl
import mmap
import os
from collections.abc import Callable
from pathlib import Path

PAGE_BYTES = 4096
"""An alignment that suits both 512-byte and 4 KiB sectors."""
BUFFER_BYTES = 1 << 20
"""The largest buffer that is kept for reuse."""
_DIRECT = getattr(os, "O_DIRECT", 0)
_FULL_SYNC: int | None = getattr(fcntl, "F_FULLFSYNC", None)
"""On macOS only this flushes the drive's cache; fsync and O_DSYNC do not."""

StartWrite = Callable[[int, memoryview, int], None]
"""Begins a call of `os.pwrite` with these arguments in another thread."""


def reserve(descriptor: int, offset: int, length: int) -> None:
    """Allocates disk space for a range of a file. Without posix_fallocate (macOS) the file is only extended,
    so a full disk shows at a later write. Raises OSError."""
    if hasattr(os, "posix_fallocate"):
        os.posix_fallocate(descriptor, offset, length)
    elif os.fstat(descriptor).st_size < offset + length:
        os.ftruncate(descriptor, offset + length)


class DirectFile:
    """A file that one thread writes.

    Invariant: `_last_page` equals the file's bytes from the last page boundary up to `_end`, so a sequential
    write needs no read.
    """

    def __init__(self, path: Path, *, create: bool = False, synchronous: bool = False) -> None:
        """With `synchronous`, each write is durable when it returns (O_DSYNC). Raises OSError."""
        flags = os.O_RDWR | os.O_CLOEXEC
        flags |= (os.O_CREAT if create else 0) | (os.O_DSYNC if synchronous else 0)
        try:
            self._descriptor = os.open(path, flags | _DIRECT, 0o600)
        except OSError as error:
            if error.errno != errno.EINVAL:
                raise
            self._descriptor = os.open(path, flags, 0o600)
        self._path = path
        self._syncs_writes = synchronous and _FULL_SYNC is not None
        self._buffer = _aligned_buffer(PAGE_BYTES)
        self._end = 0
        """The offset at which the last successful write ended."""
        self._last_page = b""
        """The partial page before `_end`."""
        self._staged_bytes, self._staged_end, self._staged_page = 0, 0, b""
        """The size of the write in progress, and `_end` and `_last_page` after it."""

    def __enter__(self) -> DirectFile:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def allocate(self, size_bytes: int) -> None:
        """Sets the file's size, and reserves its disk space. Raises OSError."""
        os.ftruncate(self._descriptor, size_bytes)
        reserve(self._descriptor, 0, size_bytes)

    def write(self, offset: int, *pieces: bytes) -> None:
        """Writes the pieces at an offset, and zeros the rest of the last page.

        Raises OSError. The contents of the range are then unknown, so only the same write may follow.
        """
        self._write_pages(self._stage(offset, pieces), offset - offset % PAGE_BYTES)
        if self._syncs_writes:
            self.sync()
        self._commit()

    def begin_write(self, offset: int, data: bytes, start: StartWrite) -> bool:
        """Like `write`, but `start` makes the system call, and `end_write` must follow. Returns False, and
        does nothing, if the write needs other system calls too."""
        if offset != self._end or self._syncs_writes:
            return False
        start(self._descriptor, self._stage(offset, (data,)), offset - offset % PAGE_BYTES)
        return True

    def end_write(self, written_bytes: int) -> None:
        """Completes `begin_write`. Raises OSError after a short write, which `write` can then repeat."""
        if written_bytes < self._staged_bytes:
            raise self._short_write(written_bytes, self._staged_bytes)
        self._commit()

    def _stage(self, offset: int, pieces: tuple[bytes, ...]) -> memoryview:
        """Returns the whole pages to write, in aligned memory."""
        before = offset % PAGE_BYTES
        end = before
        for piece in pieces:
            end += len(piece)
        size_bytes = end + -end % PAGE_BYTES
        buffer = self._buffer_for(size_bytes)
        if before:
            buffer[:before] = (
                self._last_page if offset == self._end else self._read_page(offset - before)[:before]
            )
        position = before
        for piece in pieces:
            buffer[position : position + len(piece)] = piece
            position += len(piece)
        buffer[end:size_bytes] = bytes(size_bytes - end)
        self._staged_bytes, self._staged_end = size_bytes, offset - before + end
        self._staged_page = buffer[end - end % PAGE_BYTES : end]
        return memoryview(buffer)[:size_bytes]

    def _commit(self) -> None:
        """Records that the staged pages are written."""
        self._end, self._last_page = self._staged_end, self._staged_page

    def sync(self) -> None:
        """Makes the data and the size durable, but not the directory entry. Raises OSError."""
        if _FULL_SYNC is not None:
            fcntl.fcntl(self._descriptor, _FULL_SYNC)
        else:
            getattr(os, "fdatasync", os.fsync)(self._descriptor)

    def close(self) -> None:
        os.close(self._descriptor)

    def _write_pages(self, pages: memoryview, begin: int) -> None:
        """Writes all pages. A short write resumes at a page boundary, where the next call reports its cause.
        A write of less than a page counts as ENOSPC, because a size limit inside a page would repeat it
        forever."""
        while pages:
            written = os.pwrite(self._descriptor, pages, begin)
            whole = written - written % PAGE_BYTES
            if not whole:
                raise self._short_write(written, len(pages))
            pages, begin = pages[whole:], begin + whole

    def _short_write(self, written: int, wanted: int) -> OSError:
        return OSError(errno.ENOSPC, f"only {written} of {wanted} bytes were written", str(self._path))

    def _read_page(self, begin: int) -> bytes:
        """Reads the page at an aligned offset, padded with zeros beyond the end of the file."""
        page = _aligned_buffer(PAGE_BYTES)
        length = os.preadv(self._descriptor, [page], begin)
        return page[:length].ljust(PAGE_BYTES, b"\0")

    def _buffer_for(self, size_bytes: int) -> mmap.mmap:
        """Returns an aligned buffer of at least this size. An oversized one is not kept, so that one large
        write does not hold memory permanently."""
        if size_bytes <= len(self._buffer):
            return self._buffer
        if size_bytes > BUFFER_BYTES:
            return _aligned_buffer(size_bytes)
        self._buffer = _aligned_buffer(min(BUFFER_BYTES, 2 * size_bytes))
        return self._buffer


def _aligned_buffer(size_bytes: int) -> mmap.mmap:
    """Returns page-aligned memory for O_DIRECT, which `bytearray` does not guarantee."""
    return mmap.mmap(-1, size_bytes, flags=mmap.MAP_PRIVATE | mmap.MAP_ANONYMOUS)

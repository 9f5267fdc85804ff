"""The caller's files: sources of uploads and destinations of downloads. File I/O runs in threads."""

from __future__ import annotations

import asyncio
import errno
import hashlib
import io
import tempfile
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import ExitStack, asynccontextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import IO, Protocol, cast, runtime_checkable

from kvraft.process import output_files
from kvraft.process.seeking import can_seek

_BLOCK_BYTES = 1 << 20
_UNCHECKED_BYTES = 8 << 20
"""This much of a source is read without a check of its size, which takes a call."""

Progress = Callable[[int, int], object]
"""Receives the number of bytes transferred and the total."""


@runtime_checkable
class Readable(Protocol):
    """A file object opened for reading in binary mode."""

    def read(self, size: int, /) -> bytes: ...


@runtime_checkable
class Writable(Protocol):
    """A buffered file object opened for writing in binary mode."""

    def write(self, data: bytes, /) -> object: ...


@dataclass(frozen=True, slots=True)
class Content:
    """The content of an upload, which can be read again for a retry."""

    file: IO[bytes]
    start: int
    size_bytes: int
    sha256: bytes

    async def chunks(self, chunk_bytes: int) -> AsyncIterator[bytes]:
        """Yields the content from its start. It ends early if the file has been truncated."""
        self.file.seek(self.start)
        left = self.size_bytes
        while left and (chunk := await asyncio.to_thread(self.file.read, min(left, chunk_bytes))):
            left -= len(chunk)
            yield chunk


@asynccontextmanager
async def content_of(
    source: bytes | str | Path | Readable, check_size: Callable[[int], Awaitable[None]]
) -> AsyncIterator[Content]:
    """Reads a source once for its size and SHA-256. A source that cannot seek, such as a pipe, is copied to a
    temporary file. `check_size` receives the size of a large file before it is read, and that of a stream as
    it grows. Raises what that raises, OSError or TypeError."""
    if isinstance(source, io.TextIOBase):
        raise TypeError("the file is open in text mode: open it with 'rb'")
    with ExitStack() as stack:
        if isinstance(source, bytes):
            source = io.BytesIO(source)
        elif isinstance(source, str | Path):
            source = stack.enter_context(await asyncio.to_thread(Path(source).open, "rb"))
        is_seekable = can_seek(source)
        file = cast(IO[bytes], source) if is_seekable else stack.enter_context(tempfile.TemporaryFile())
        start, digest = file.tell(), hashlib.sha256()

        def take(readable: Readable) -> int:
            block = readable.read(_BLOCK_BYTES)
            digest.update(block)
            if not is_seekable:
                file.write(block)
            return len(block)

        size_bytes, expected_bytes = 0, _remaining_bytes(file) if is_seekable else 0
        if expected_bytes > _UNCHECKED_BYTES:
            await check_size(expected_bytes)
        allowed_bytes = max(expected_bytes, _UNCHECKED_BYTES)
        while block_bytes := await asyncio.to_thread(take, source):
            size_bytes += block_bytes  # the position of a device does not advance
            if size_bytes > allowed_bytes:
                await check_size(size_bytes)
                allowed_bytes += _UNCHECKED_BYTES
        yield Content(file, start, size_bytes, digest.digest())


def _remaining_bytes(file: IO[bytes]) -> int:
    """Returns 0 if only reading would tell, as for a device or a decompressor."""
    start = end = file.tell()
    if isinstance(file, io.BufferedReader | io.BufferedRandom | io.FileIO | io.BytesIO):
        with suppress(OSError):
            end = file.seek(0, io.SEEK_END)
        file.seek(start)
    return end - start


@asynccontextmanager
async def output_to(destination: str | Path | Writable) -> AsyncIterator[Writable]:
    """Opens a destination. A regular file gets its name only if the block succeeds, and is then durable.
    Raises OSError or TypeError."""
    if isinstance(destination, io.TextIOBase):
        raise TypeError("the file is open in text mode: open it with 'wb'")
    if not isinstance(destination, str | Path):
        yield destination
        return
    if output_files.names_directory(str(destination)):
        raise IsADirectoryError(errno.EISDIR, "the destination must name a file", str(destination))
    path = Path(destination)
    if await asyncio.to_thread(output_files.is_stream, path):
        with await asyncio.to_thread(output_files.open_stream, path) as stream:
            yield stream
        return
    with output_files.replacing(path) as file:
        yield file
        await asyncio.to_thread(output_files.sync, file)

"""The caller's files: sources of uploads and destinations of downloads. File I/O runs in threads."""

from __future__ import annotations

import asyncio
import errno
import hashlib
import io
import tempfile
from collections.abc import AsyncIterator, Callable
from contextlib import ExitStack, asynccontextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import IO, Protocol, cast, runtime_checkable

from kvraft.process import output_files
from kvraft.process.seeking import can_seek

_BLOCK_BYTES = 1 << 20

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
async def content_of(source: bytes | str | Path | Readable) -> AsyncIterator[Content]:
    """Reads a source once for its size and SHA-256. A source that cannot seek, such as a pipe, is copied to a
    temporary file. Raises OSError or TypeError."""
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

        def take(readable: Readable) -> bool:
            block = readable.read(_BLOCK_BYTES)
            digest.update(block)
            if not is_seekable:
                file.write(block)
            return bool(block)

        while await asyncio.to_thread(take, source):
            pass
        yield Content(file, start, file.tell() - start, digest.digest())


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

"""Files that commands read and write. `input_output` turns every name of stdin and stdout into these."""

from __future__ import annotations

import gzip
import sys
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from pathlib import Path
from typing import IO, cast

from kvraft.api import text_files
from kvraft.process import output_files

STDIN = Path("/dev/stdin")
STDOUT = Path("/dev/stdout")


def open_input(file: Path) -> AbstractContextManager[IO[bytes]]:
    """Opens a file or stdin."""
    return nullcontext(sys.stdin.buffer) if file == STDIN else file.open("rb")


def name_of(file: Path) -> str:
    """Returns the name of an input in messages."""
    return "stdin" if file == STDIN else str(file)


def read_input(file: Path, bytes_max: int) -> bytes:
    """Returns the contents of a file, or the rest of stdin. Raises OSError."""
    with open_input(file) as opened:
        return text_files.read_bytes(name_of(file), bytes_max, opened)


def read_input_text(file: Path, bytes_max: int) -> str:
    """Like `read_input`, for text."""
    with open_input(file) as opened:
        return text_files.read_text(name_of(file), bytes_max, opened)


@contextmanager
def open_output(
    file: Path | None, *, is_private: bool = False, may_compress: bool = True
) -> Iterator[IO[bytes]]:
    """Opens stdout, another stream, or a file that gets its name only when it is complete and durable. A
    file's name that ends in `.gz` selects gzip, if `may_compress`."""
    if file is None or file == STDOUT:
        yield sys.stdout.buffer
        sys.stdout.buffer.flush()  # the caller may now delete the original
    elif output_files.is_stream(file):
        with output_files.open_stream(file) as stream:
            yield stream
    else:
        with output_files.replacing(file, is_private=is_private) as plain:
            if may_compress and (target := file.resolve()).suffix == ".gz":
                with gzip.GzipFile(target.name, "wb", fileobj=plain) as compressed:
                    yield cast(IO[bytes], compressed)
            else:
                yield plain
            output_files.sync(plain)

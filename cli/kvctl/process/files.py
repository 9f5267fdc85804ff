"""Files that commands read and write. `input_output` turns every name of stdin and stdout into these."""

from __future__ import annotations

import gzip
import sys
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from pathlib import Path
from typing import IO, cast

from kvraft.process import output_files

STDIN = Path("/dev/stdin")
STDOUT = Path("/dev/stdout")


def open_input(file: Path) -> AbstractContextManager[IO[bytes]]:
    """Opens a file or stdin."""
    return nullcontext(sys.stdin.buffer) if file == STDIN else file.open("rb")


def read_input(file: Path) -> bytes:
    """Returns the contents of a file, or the rest of stdin."""
    with open_input(file) as opened:
        return opened.read()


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

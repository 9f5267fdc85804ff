"""Files that commands write."""

from __future__ import annotations

import gzip
import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import IO, cast

from kvraft.process.directories import absolute


@contextmanager
def open_output(
    file: Path | None, *, is_private: bool = False, may_compress: bool = True
) -> Iterator[IO[bytes]]:
    """Opens stdout, or a file that gets its name only when it is complete and durable. A name that ends in
    `.gz` selects gzip, if `may_compress`. A pipe or a device is written directly."""
    if file is None:
        yield sys.stdout.buffer
        return
    if file.exists() and not file.is_file():
        with file.open("wb") as opened:
            yield opened
        return
    # Renaming onto a symbolic link would replace the link instead of its target.
    file = absolute(file).resolve()
    unfinished = file.with_name(f"{file.name}.part")
    unfinished.unlink(missing_ok=True)
    kept_mode = file.stat().st_mode & 0o777 if file.exists() and not is_private else None
    mode = 0o600 if is_private or kept_mode is not None else 0o666
    try:
        with (
            open(unfinished, "wb", opener=lambda path, flags: os.open(path, flags, mode)) as plain,
            gzip.open(plain, "wb") if may_compress and file.suffix == ".gz" else plain as output,
        ):
            yield cast(IO[bytes], output)
        with open(unfinished, "rb") as written:
            os.fsync(written.fileno())
        if kept_mode is not None:
            unfinished.chmod(kept_mode)
        unfinished.rename(file)
    finally:
        unfinished.unlink(missing_ok=True)

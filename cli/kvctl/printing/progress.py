"""Progress of long commands: a bar on stderr if that is a terminal, gone when the command has ended."""

from __future__ import annotations

import asyncio
import os
import sys
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager
from typing import IO

from kvraft.process.seeking import can_seek

POLL_S = 0.1

Tell = Callable[[float, str], None]
"""Takes how much is done, in whatever the total is counted, and the same in words."""


@contextmanager
def bar(title: str, total: Callable[[], float | None], *, is_hidden: bool = False) -> Iterator[Tell]:
    """Yields a function that updates the bar. `total` is called only if the bar is shown; None: unknown."""
    if is_hidden or not sys.stderr.isatty():
        yield lambda _done, _words: None
        return

    from rich.console import Console
    from rich.progress import BarColumn, Progress, TextColumn, TimeElapsedColumn

    columns = (TextColumn(title), BarColumn(), TimeElapsedColumn(), TextColumn("{task.fields[words]}"))
    # What is printed meanwhile appears above the bar on a terminal, and must not be drawn into it elsewhere.
    redirected = sys.stdout.isatty()
    console = Console(stderr=True)
    with Progress(*columns, console=console, transient=True, redirect_stdout=redirected) as progress:
        task = progress.add_task("", total=total(), words="")
        yield lambda done, words: progress.update(task, completed=done, words=words)


@contextmanager
def transfer_bar(title: str) -> Iterator[Callable[[int, int], None]]:
    """Yields the client library's progress callback, which takes the bytes transferred and the total."""
    with bar(title, lambda: 1.0) as update:
        yield lambda done, total: update(done / max(total, 1), f"{done / 1e6:,.1f} of {total / 1e6:,.1f} MB")


@asynccontextmanager
async def polled_bar(
    title: str, total: Callable[[], float | None], read_progress: Callable[[], tuple[float, str]]
) -> AsyncIterator[None]:
    """Shows a progress bar that polls `read_progress` while the block runs."""
    with bar(title, total) as update:

        async def follow() -> None:
            while True:
                update(*read_progress())
                await asyncio.sleep(POLL_S)

        following = asyncio.create_task(follow())
        try:
            yield
        finally:
            following.cancel()
            await asyncio.wait((following,))


def size_of(file: IO[bytes]) -> int | None:
    """Returns how many bytes a file has; `None` for a pipe or a terminal."""
    return os.fstat(file.fileno()).st_size if can_seek(file) else None


def position_in(file: IO[bytes]) -> int:
    """Returns how many bytes of a file were read; 0 for a pipe or a terminal, and when it is closed."""
    return 0 if file.closed or not can_seek(file) else file.tell()

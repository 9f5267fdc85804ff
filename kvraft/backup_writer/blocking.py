"""Calls and child processes that use the storage for backups.

That storage may hang forever. So none of this runs on the event loop or in its executor, which the node needs
for other work and waits for when it exits.
"""

from __future__ import annotations

import asyncio
import contextlib
import subprocess
import threading
from collections.abc import Callable, Sequence
from functools import partial
from typing import IO, Any, ParamSpec, TypeVar

from kvraft.media.threads import DaemonThreads

P = ParamSpec("P")
T = TypeVar("T")

CLEANUP_S = 5.0
"""How long a task that has failed or was cancelled waits for its cleanup."""

_threads = DaemonThreads(256, "backup")
"""A mount that was replaced while it hung may never release its threads."""


async def call(function: Callable[P, T], *arguments: P.args, **keywords: P.kwargs) -> T:
    """Like `asyncio.to_thread`."""
    return await _threads.run(partial(function, *arguments, **keywords))


async def clean_up(function: Callable[[], object]) -> None:
    """Runs a function, but leaves it behind if it hangs or fails."""
    with contextlib.suppress(OSError):
        async with asyncio.timeout(CLEANUP_S):
            await call(function)


def close_later(files: Sequence[IO[bytes]]) -> None:
    """Closes files without waiting, because even that may hang."""

    def close() -> None:
        for file in files:
            with contextlib.suppress(OSError):
                file.close()

    threading.Thread(target=close, name="backup", daemon=True).start()


async def run_child(command: Sequence[str], **options: Any) -> tuple[int, str]:
    """Returns a command's exit code, and its output if the `options` for `Popen` capture it. Cancellation
    kills the child. Raises OSError."""
    children, is_cancelled = list[subprocess.Popen[str]](), False

    def run() -> tuple[int, str]:
        with subprocess.Popen(command, text=True, **options) as child:  # noqa: S603
            children.append(child)
            if is_cancelled:
                child.kill()
            output = "" if child.stdout is None else child.stdout.read()
            return child.wait(), output

    running = asyncio.create_task(call(run))
    try:
        return await asyncio.shield(running)
    except asyncio.CancelledError:
        is_cancelled = True
        for child in children:
            child.kill()
        await asyncio.wait((running,), timeout=CLEANUP_S)  # it may be in a long fsync
        raise
    finally:
        running.cancel()

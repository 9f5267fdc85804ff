"""Runs a module of kvraft in a child process: a local node, or a check that may crash or hold the GIL."""

from __future__ import annotations

import os
import signal
import sys
import threading
from pathlib import Path


class IncompleteCheckError(OSError):
    """A check could not start or finish, so its data may be sound or damaged."""


def command(module: str) -> list[str]:
    """Returns a command that imports nothing from the working directory, unless kvraft itself is there."""
    try:
        is_here = Path(__file__).parents[2].samefile(".")
    except OSError:
        is_here = False
    return [sys.executable, *([] if is_here else ["-P"]), "-m", module]


def describe_exit(code: int) -> str:
    """Says how a child ended, given its `returncode`."""
    if code == -signal.SIGKILL:
        return "its process was killed by SIGKILL, perhaps for lack of memory"
    if code < 0:
        return f"its process was killed by signal {-code} ({signal.strsignal(-code)})"
    return f"its process exited with code {code}"


def exit_with_parent() -> None:
    """Makes this process exit when its standard input, a pipe from its parent, is closed."""

    def watch() -> None:
        os.read(0, 1)
        os._exit(1)

    threading.Thread(target=watch, daemon=True).start()

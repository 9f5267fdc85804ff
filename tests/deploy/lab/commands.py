"""Runs commands, and waits for conditions."""

from __future__ import annotations

import subprocess
import time
from collections.abc import Callable
from pathlib import Path
from typing import TypeVar

PATIENCE_S = 600.0

T = TypeVar("T")


def run(*command: str | Path, stdin: str = "", check: bool = True) -> str:
    """Returns a command's output. Raises AssertionError if it fails."""
    done = subprocess.run(
        command, input=stdin, capture_output=True, text=True, timeout=PATIENCE_S, check=False
    )
    if not check:
        return done.stdout + done.stderr
    assert done.returncode == 0, f"{' '.join(map(str, command))}:\n{done.stdout}{done.stderr}"
    return done.stdout


def eventually(function: Callable[[], T], patience_s: float = PATIENCE_S) -> T:
    """Calls a function until it returns a true value and raises no AssertionError."""
    deadline = time.monotonic() + patience_s
    while True:
        try:
            result = function()
            assert result, f"still {result!r} after {patience_s:.0f} s"
            return result
        except AssertionError:
            if time.monotonic() > deadline:
                raise
        time.sleep(1)

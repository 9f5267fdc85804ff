"""A process that deletes a directory when its stdin closes, however its parent has exited.

It kills the nodes that still lock data directories there, because a suspended one (SIGSTOP) would never exit.
It runs by path and imports only the standard library, so that it starts quickly.
"""

import fcntl
import os
import shutil
import signal
import sys
import time
from pathlib import Path

CLEAN_EXIT = b"."
"""Sent by a parent that exits cleanly, after its nodes have exited."""
_RETRY_PERIOD_S = 5.0
"""How long to wait for nodes that have just started, since they recreate their directory."""
_POLL_S = 0.1


def main(directory: Path) -> None:
    """Waits for stdin to close, and deletes the directory."""
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.SIG_IGN)
    received = b""
    while data := os.read(0, 64):
        received += data
    deadline_s = time.monotonic() + (0 if received == CLEAN_EXIT else _RETRY_PERIOD_S)
    while True:
        for lock in directory.glob("*/LOCK"):
            _kill_holder(lock)
        shutil.rmtree(directory, ignore_errors=True)
        if time.monotonic() >= deadline_s:
            return
        time.sleep(_POLL_S)


def _kill_holder(lock: Path) -> None:
    """Kills the node that locks a data directory. While the lock is held, its PID cannot have been reused."""
    try:
        with lock.open("rb") as file:
            try:
                fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                os.kill(int(file.read()), signal.SIGKILL)
    except (OSError, ValueError):
        return  # it has just exited, or has just started and will exit on its own


if __name__ == "__main__":
    main(Path(sys.argv[1]))

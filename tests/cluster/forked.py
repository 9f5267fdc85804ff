"""Nodes that are forked from a process which has imported all that a node needs, and are up in half the time.

Beside that each is what `kvraft serve` is: the same command line, in a process of its own.
"""

from __future__ import annotations

import multiprocessing
import os
import signal
import sys
import threading
from collections.abc import Sequence
from multiprocessing import connection
from pathlib import Path

from kvraft import __main__ as program

program.import_structlog()
for module in ("kvraft.commands.main", "kvraft.server.main", "uvloop"):
    __import__(module)

_FORKS = multiprocessing.get_context("forkserver")
_FORKS.set_forkserver_preload([__name__])


class ForkedNode:
    """Implements what tests use of `subprocess.Popen`."""

    def __init__(self, arguments: Sequence[str], log: Path) -> None:
        """`arguments` follow the word kvraft."""
        self._process = _FORKS.Process(target=run_node, args=(arguments, log), daemon=True)
        self._process.start()
        self._reading = threading.Lock()
        """The exit code can be read once, which `poll` and `wait` may do at the same time."""

    @property
    def pid(self) -> int:
        assert self._process.pid is not None
        return self._process.pid

    @property
    def returncode(self) -> int | None:
        return self.poll()

    def poll(self) -> int | None:
        with self._reading:
            return self._process.exitcode

    def wait(self) -> int:
        connection.wait([self._process.sentinel])
        code = self.poll()
        assert code is not None
        return code

    def send_signal(self, number: signal.Signals) -> None:
        if self.poll() is None:
            os.kill(self.pid, number)

    def kill(self) -> None:
        self.send_signal(signal.SIGKILL)

    def terminate(self) -> None:
        self.send_signal(signal.SIGTERM)


def run_node(arguments: Sequence[str], log: Path) -> None:
    descriptor = os.open(log, os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o644)
    for standard in (1, 2):
        os.dup2(descriptor, standard)
    os.close(descriptor)
    sys.argv = ["kvraft", *arguments]
    program.main()

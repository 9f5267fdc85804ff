"""A command and its descendants on Linux and macOS, below a `guardian`.

While the command runs, kvctl is next in line to adopt orphans, so it finds them if the guardian is killed.
"""

from __future__ import annotations

import errno
import math
import os
import signal
import subprocess
import sys
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress

from kvctl.process import guardian
from kvraft.process import inheritance


class PosixTree:
    """Implements `children.Tree`."""

    def __init__(
        self,
        command: Sequence[str],
        environment: Mapping[str, str],
        stdin: int | None,
        deadline_s: float | None,
    ) -> None:
        if not command[0]:
            raise OSError(errno.ENOENT, os.strerror(errno.ENOENT), command[0])
        self.returncode: int | None = None
        self.is_expired = False
        self._program = command[0]
        self._command_pid = 0
        self._has_guardian = True
        self._has_guardian_finished = False
        deadlines, self._deadlines = os.pipe()
        self._reports, reports = os.pipe()
        try:
            if deadline_s is not None:
                self.set_deadline(deadline_s)
            guardian.adopt_orphans(is_enabled=True)
            self._guardian = _start_guardian(command, environment, stdin, deadlines, reports)
        except OSError:
            guardian.adopt_orphans(is_enabled=False)
            self._close_pipes()
            raise
        finally:
            os.close(deadlines)
            os.close(reports)
        self.stdin = self._guardian.stdin
        self._descendants = guardian.Descendants(self._guardian.pid)
        self._start_ticks = guardian.start_ticks(self._guardian.pid)

    def is_empty(self) -> bool:
        return not self._has_guardian and not self._descendants.any_known()

    def wait(self, timeout_s: float) -> None:
        if not self._has_guardian:
            time.sleep(timeout_s)
            return
        if not guardian.readable([self._reports], timeout_s):
            return
        lines = os.read(self._reports, 1 << 16).decode().splitlines()
        for event, number in map(str.split, lines):
            self._note(event, int(number))
        if not lines:
            self._note_exit_of_guardian()

    def _note(self, event: str, number: int) -> None:
        match event:
            case "started":
                self._command_pid = number
            case "failed":
                raise OSError(number, os.strerror(number), self._program)
            case "exited":
                self.returncode = number
            case "expired":
                self.is_expired = True
            case "finished":
                self._has_guardian_finished = True

    def _note_exit_of_guardian(self) -> None:
        self._has_guardian = False
        if not self._command_pid:
            raise OSError(f"the process that was to start {self._program} has exited")
        if self.returncode is None or not self._has_guardian_finished:
            self._kill_the_unguarded()

    def _kill_the_unguarded(self) -> None:
        self._guardian.wait()  # its pipe closes before its children get a new parent
        if self._start_ticks is not None:
            self._descendants = guardian.Descendants(os.getpid(), self._start_ticks)
        if self.returncode is None:
            self._descendants.add(self._command_pid)
        self._descendants.kill()
        self._descendants.reap()
        self.returncode = -signal.SIGKILL

    def set_deadline(self, deadline_s: float) -> None:
        with suppress(BrokenPipeError):
            os.write(self._deadlines, f"{deadline_s}\n".encode())

    def send(self, signum: int) -> None:
        self._wait_for_start()
        self._descendants.send(signum, signal.SIGCONT)  # a stopped process would not act on the signal

    def kill(self) -> None:
        self._wait_for_start()
        self._descendants.kill()

    def _wait_for_start(self) -> None:
        while self._has_guardian and not self._command_pid:
            self.wait(math.inf)

    def release(self) -> None:
        guardian.adopt_orphans(is_enabled=False)
        self._guardian.kill()

    def close(self) -> None:
        guardian.adopt_orphans(is_enabled=False)
        self._close_pipes()
        self._guardian.wait()

    def _close_pipes(self) -> None:
        os.close(self._deadlines)
        os.close(self._reports)


def _start_guardian(
    command: Sequence[str], environment: Mapping[str, str], stdin: int | None, deadlines: int, reports: int
) -> subprocess.Popen[bytes]:
    with open(guardian.__file__, "rb") as source:
        # Not by its path, which `pkill -9 -f kvctl` would match.
        read = f"with open({source.fileno()}, 'rb') as guardian: source = guardian.read()"
        program = f"{guardian.MARK}\n{read}\nexec(source)"
        mask = signal.pthread_sigmask(signal.SIG_BLOCK, guardian.BLOCKED)
        signals_to_unblock = ",".join(each.name for each in guardian.BLOCKED if each not in mask)
        locale = f"LC_CTYPE={environment['LC_CTYPE']}" if "LC_CTYPE" in environment else ""
        arguments = [str(deadlines), str(reports), signals_to_unblock, locale, *command]
        try:
            return subprocess.Popen(  # noqa: S603 - the user's
                [sys.executable, "-S", "-P", "-c", program, *arguments],
                env=environment,
                stdin=stdin,
                pass_fds=(source.fileno(), deadlines, reports, *inheritance.descriptors()),
            )
        finally:
            signal.pthread_sigmask(signal.SIG_SETMASK, mask)

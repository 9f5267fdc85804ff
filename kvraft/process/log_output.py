"""Console and log output: a bounded queue and a writer thread.

A slow or broken pipe, terminal or disk never blocks or fails the caller. Lines that cannot be written in time
are dropped, and their count is reported before the next line that gets through.
"""

from __future__ import annotations

import io
import os
import select
import sys
import threading
from collections import deque
from collections.abc import Callable
from typing import NoReturn

from kvraft.process import journal

RECENT_LINES = 2_000
WAITING_BYTES_MAX = 1 << 20
"""The maximum size of the queue. Further lines are dropped."""
FINISH_TIMEOUT_S = 1.0
"""How long an exiting process waits for the queue to drain."""
_STDERR = 2


def _lost_line(count: int) -> str:
    return f"kvraft: {count} lines were lost: the output was blocked or could not be written\n"


class LogOutput(io.TextIOBase):
    """A text stream over a file descriptor whose `write` never blocks and never fails. Thread-safe."""

    def __init__(self, descriptor: int, *, waiting_bytes_max: int = WAITING_BYTES_MAX) -> None:
        """Starts the writer thread. The caller still owns the descriptor."""
        self._descriptor = descriptor
        self.is_journal = descriptor == _STDERR and journal.is_connected(descriptor)
        """Whether each line begins with its priority."""
        self._waiting_bytes_max = waiting_bytes_max
        self._waiting: deque[bytes] = deque()
        self._waiting_bytes = 0
        self._partial = ""
        """The text after the last newline, which is not queued yet."""
        self.recent: deque[str] = deque(maxlen=RECENT_LINES)
        """The most recent lines, including dropped ones."""
        self._changed = threading.Condition()
        self._is_finished = False
        self._is_torn = False
        """Whether a failed write left a partial line, so that the next must start with a newline."""
        self.lines_lost = 0
        """The number of dropped lines that have not been reported yet."""
        self.lost_line: Callable[[int], str] = _lost_line
        """Formats the line that reports how many were dropped."""
        self._thread = threading.Thread(target=self._run, name="kvraft-output", daemon=True)
        self._thread.start()

    @property
    def encoding(self) -> str:  # type: ignore[override]
        return "utf-8"

    @property
    def errors(self) -> str:  # type: ignore[override]
        return "backslashreplace"

    def writable(self) -> bool:
        return True

    def isatty(self) -> bool:
        return os.isatty(self._descriptor)

    def fileno(self) -> int:
        return self._descriptor

    def write(self, text: str) -> int:
        """Queues the complete lines, and buffers the rest until a newline or `flush`."""
        if not isinstance(text, str):
            raise TypeError(f"write() argument must be str, not {type(text).__name__}")
        with self._changed:
            self._partial += text
            end = self._partial.rfind("\n") + 1
            lines = self._partial[:end]
            self.recent.extend((journal.without_priority(lines) if self.is_journal else lines).splitlines())
            self._enqueue(end)
        return len(text)

    def flush(self) -> None:
        """Queues an incomplete line, without waiting for the write."""
        with self._changed:
            self._enqueue(len(self._partial))

    def finish(self, timeout_s: float = FINISH_TIMEOUT_S) -> None:
        """Waits up to `timeout_s` for the queue to drain. Later writes are dropped."""
        self.flush()
        with self._changed:
            self._is_finished = True
            self._changed.notify()
        self._thread.join(timeout_s)

    def _enqueue(self, length: int) -> None:
        text, self._partial = self._partial[:length], self._partial[length:]
        if self.is_journal:
            text = journal.with_default_priority(text)
        data = text.encode(self.encoding, self.errors)
        if not data:
            return
        if self._is_finished or self._waiting_bytes + len(data) > self._waiting_bytes_max:
            self.lines_lost += max(1, text.count("\n"))
            return
        self._waiting.append(data)
        self._waiting_bytes += len(data)
        self._changed.notify()

    def _run(self) -> None:
        while True:
            with self._changed:
                while not self._waiting:
                    if self._is_finished:
                        return
                    self._changed.wait()
                data, lost = self._waiting[0], self.lines_lost
            # The write may block, so it runs without the lock.
            written = self._write(data, lost)
            with self._changed:
                self._waiting.popleft()
                self._waiting_bytes -= len(data)
                self.lines_lost += -lost if written else max(1, data.count(b"\n"))

    def _write(self, data: bytes, lost: int) -> bool:
        """Writes the notice of dropped lines, then the line. Returns whether all of it was written."""
        if lost:
            data = self.lost_line(lost).encode() + data
        if self._is_torn:
            data = b"\n" + data
        left = memoryview(data)
        while left:
            try:
                left = left[os.write(self._descriptor, left) :]
            except BlockingIOError:  # another process has made the shared pipe non-blocking
                select.select((), (self._descriptor,), ())
            except OSError:
                self._is_torn |= len(left) < len(data)
                return False
        self._is_torn = False
        return True


def make_nonblocking(*names: str) -> None:
    """Replaces the named streams of `sys` ("stdout", "stderr") with a `LogOutput`."""
    for descriptor, name in ((1, "stdout"), (2, "stderr")):
        if name in names and not isinstance(getattr(sys, name), LogOutput):
            setattr(sys, name, LogOutput(descriptor))


def finish() -> None:
    """Drains the replaced streams, with a timeout."""
    for stream in (sys.stdout, sys.stderr):
        if isinstance(stream, LogOutput):
            stream.finish()


def exit_immediately(code: int) -> NoReturn:
    """Drains the output, and exits without any other cleanup."""
    finish()
    os._exit(code)


def open_standard_streams() -> None:
    """Opens /dev/null for each closed standard stream. Otherwise the next file opened, such as the Raft log,
    could become descriptor 2 and be corrupted by error output."""
    for descriptor in (0, 1, 2):
        try:
            os.fstat(descriptor)
        except OSError:
            os.open(os.devnull, os.O_RDWR)
    if isinstance(sys.stdout, io.TextIOWrapper):  # `config show` prints TOML, which is always UTF-8
        sys.stdout.reconfigure(encoding="utf-8", errors="surrogateescape")

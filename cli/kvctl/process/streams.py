"""stdin, stdout and stderr as kvctl needs them, whatever it was started with."""

from __future__ import annotations

import contextlib
import errno
import io
import os
import select
import signal
import stat
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import TextIO

_PAUSE_S_MIN, _PAUSE_S_MAX = 0.000_05, 0.02


class _ClosedStream(io.RawIOBase):
    """In the place of a stream that was closed before kvctl began."""

    def __init__(self, name: str) -> None:
        super().__init__()
        self._name = name

    def readable(self) -> bool:
        return self._name == "stdin"

    def writable(self) -> bool:
        return self._name != "stdin"

    def readinto(self, _buffer: object) -> int:
        raise OSError(errno.EBADF, f"{self._name} is closed")

    def write(self, _data: object) -> int:
        raise BrokenPipeError(errno.EPIPE, f"{self._name} is closed")


def prepare() -> None:
    """Before anything is read, printed or opened."""
    for number, name in enumerate(("stdin", "stdout", "stderr")):
        try:
            os.fstat(number)
        except OSError:
            # Otherwise the next file or connection would get this number.
            os.open(os.devnull, os.O_RDWR)
        if getattr(sys, name) is None:
            setattr(sys, name, _stand_in(name))
    for stream in (sys.stdout, sys.stderr):
        # The bytes are the same on every platform and in every locale. Windows would change LF to CRLF.
        if isinstance(stream, io.TextIOWrapper):
            stream.reconfigure(encoding="utf-8", errors="backslashreplace", newline="\n")


def _stand_in(name: str) -> TextIO:
    if name == "stderr":
        return _nowhere()
    raw = _ClosedStream(name)
    buffered = io.BufferedReader(raw) if name == "stdin" else io.BufferedWriter(raw)
    return io.TextIOWrapper(buffered, encoding="utf-8")


def is_broken_pipe(error: Exception) -> bool:
    """Returns whether a write has failed because its reader is gone."""
    if isinstance(error, BrokenPipeError):
        return True
    # Windows reports that as EINVAL, like an invalid file name.
    is_invalid = isinstance(error, OSError) and error.errno == errno.EINVAL and error.filename is None
    return is_invalid and not hasattr(signal, "SIGPIPE")


def pauses_until_read() -> Iterator[float]:
    """Yields the times to sleep until the reader of stdout's pipe has taken everything that was flushed. No
    system call waits for that. Raises BrokenPipeError if the reader leaves first."""
    pause_s = _PAUSE_S_MIN
    while _unread_bytes():
        events = select.poll()
        events.register(sys.stdout, select.POLLOUT)
        is_closed = any(event & (select.POLLERR | select.POLLHUP) for _, event in events.poll(0))
        if is_closed and _unread_bytes():  # it may have read them just before it left
            raise BrokenPipeError(errno.EPIPE, "the reader of stdout has exited")
        yield pause_s
        pause_s = min(2 * pause_s, _PAUSE_S_MAX)


def _unread_bytes() -> int:
    """Returns the bytes in the pipe of stdout. It is 0 for anything else, and on Windows."""
    try:
        import fcntl
        import termios

        status = os.fstat(sys.stdout.fileno())
    except (ImportError, io.UnsupportedOperation):
        return 0
    if not stat.S_ISFIFO(status.st_mode):
        return 0
    # At the writing end, macOS reports them as the size.
    return status.st_size or int.from_bytes(
        fcntl.ioctl(sys.stdout, termios.FIONREAD, bytes(4)), sys.byteorder
    )


def give_up_stdout() -> None:
    """Discards stdout, because buffered output would fail again when Python exits."""
    with contextlib.suppress(OSError):
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
        return
    with contextlib.suppress(OSError):  # from Python 3.13, its finalizer would print this error
        sys.stdout.close()
    sys.stdout = _nowhere()


def flush() -> None:
    """Flushes before the process exits. A closed pipe was already reported."""
    for stream in (sys.stdout, sys.stderr):
        with contextlib.suppress(OSError, ValueError):
            stream.flush()


def _nowhere() -> TextIO:
    return Path(os.devnull).open("w", encoding="utf-8")

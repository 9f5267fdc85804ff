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
    """Yields the times to sleep until the reader of stdout's pipe or socket has taken everything that was
    flushed. No system call waits for that. Raises BrokenPipeError if the reader leaves first."""
    try:
        import fcntl
        import termios

        mode = os.fstat(number := sys.stdout.fileno()).st_mode
    except (ImportError, io.UnsupportedOperation):  # Windows, or no file
        return
    is_socket = stat.S_ISSOCK(mode) and sys.platform == "linux"
    if not (is_socket or stat.S_ISFIFO(mode)):
        return

    def unread_bytes() -> int:
        request = termios.TIOCOUTQ if is_socket else termios.FIONREAD
        # At the writing end of a pipe, macOS reports them as the size.
        return os.fstat(number).st_size or int.from_bytes(
            fcntl.ioctl(number, request, bytes(4)), sys.byteorder
        )

    events, pause_s = select.poll(), _PAUSE_S_MIN
    events.register(number, select.POLLOUT)
    while unread_bytes() and not any(each & (select.POLLERR | select.POLLHUP) for _, each in events.poll(0)):
        yield pause_s
        pause_s = min(2 * pause_s, _PAUSE_S_MAX)
    # The reader may have read everything just before it left. Closing a socket discards the unread bytes, but
    # first sets an error at the other end.
    if unread_bytes() or (is_socket and any(each & select.POLLERR for _, each in events.poll(0))):
        raise BrokenPipeError(errno.EPIPE, "the reader of stdout has exited")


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

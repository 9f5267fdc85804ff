"""Simulates macOS or Windows (SIMULATED_PLATFORM) by removing what they lack from the standard library.

Python imports this module at start-up when its directory is on PYTHONPATH, so child processes inherit it.
`make windows-drill` runs a real Python for Windows. Add the differences that it finds here.
"""

import asyncio
import errno
import io
import os
import signal
import socket
import sys
import time
import types

LINUX_ONLY = {
    os: "O_DIRECT O_TMPFILE O_NOATIME fdatasync posix_fallocate posix_fadvise pipe2 sched_getaffinity "
    "memfd_create",
    socket: "TCP_KEEPIDLE TCP_USER_TIMEOUT SO_PEERCRED",
    time: "CLOCK_BOOTTIME",
}
POSIX_ONLY = {
    os: "O_CLOEXEC O_DIRECTORY O_DSYNC O_NOCTTY O_NOFOLLOW O_NONBLOCK fchmod fork register_at_fork geteuid "
    "getuid getpgrp killpg pread pwrite statvfs sysconf tcgetpgrp",
    signal: "SIGHUP SIGKILL SIGPIPE SIGSTOP SIGCONT SIGQUIT SIGALRM SIGUSR1 pthread_sigmask",
    time: "CLOCK_MONOTONIC clock_gettime",
}


def _remove(missing):
    for module, names in missing.items():
        for name in names.split():
            vars(module).pop(name, None)


def _hide_proc(event, arguments):
    if event in ("open", "os.listdir", "os.scandir") and str(arguments[0]).startswith("/proc/"):
        raise FileNotFoundError(arguments[0])


def _not_implemented(*_):
    raise NotImplementedError


class _Stdout(io.FileIO):
    def write(self, data):
        try:
            return super().write(data)
        except BrokenPipeError:
            raise OSError(errno.EINVAL, "Invalid argument") from None


def _imitate_windows_files():
    import fcntl

    fsync, rename = os.fsync, os.rename

    def fsync_only_if_writable(descriptor):
        if fcntl.fcntl(descriptor, fcntl.F_GETFL) & os.O_ACCMODE == os.O_RDONLY:
            raise OSError(errno.EBADF, "Bad file descriptor")
        fsync(descriptor)

    def rename_without_replacing(source, destination):
        if os.path.lexists(destination):
            raise FileExistsError(errno.EEXIST, "File exists", destination)
        rename(source, destination)

    os.fsync, os.rename = fsync_only_if_writable, rename_without_replacing
    sys.stdout = io.TextIOWrapper(io.BufferedWriter(_Stdout(1, "w", closefd=False)), "cp1252", newline="\r\n")


_remove(LINUX_ONLY)
os.process_cpu_count = os.cpu_count  # as Python 3.13 defines it without `sched_getaffinity`
sys.addaudithook(_hide_proc)
_exists, _isdir = os.path.exists, os.path.isdir
os.path.exists = lambda path: not str(path).startswith("/proc/") and _exists(path)
os.path.isdir = lambda path: not str(path).startswith("/proc/") and _isdir(path)
if os.environ["SIMULATED_PLATFORM"] == "windows":
    os.supports_dir_fd.clear()
    import click._termui_impl

    click.core.os = types.SimpleNamespace(**{**vars(os), "name": "nt"})  # it then expands arguments
    _imitate_windows_files()
    _remove(POSIX_ONLY)
    sys.modules.update(dict.fromkeys(("fcntl", "resource", "termios", "pwd", "grp", "uvloop")))
    asyncio.SelectorEventLoop.add_signal_handler = _not_implemented

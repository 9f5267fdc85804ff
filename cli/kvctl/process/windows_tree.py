"""A command and its descendants on Windows, in a job object. Windows kills them when kvctl's handle of the
job closes, however kvctl exits."""

from __future__ import annotations

import ctypes
import shutil
import subprocess
import sys
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Any

_CREATE_SUSPENDED = 0x4
_PROCESS_SET_QUOTA_TERMINATE_AND_RESUME = 0x100 | 0x1 | 0x800
_BREAKAWAY_OK, _KILL_ON_JOB_CLOSE = 0x800, 0x2000
_BASIC_ACCOUNTING_INFORMATION, _EXTENDED_LIMIT_INFORMATION = 1, 9
_KILL_INTERVAL_S = 0.005


class _Accounting(ctypes.Structure):
    """JOBOBJECT_BASIC_ACCOUNTING_INFORMATION"""

    _fields_ = (
        ("times", ctypes.c_int64 * 4),
        ("page_faults", ctypes.c_uint32),
        ("total_processes", ctypes.c_uint32),
        ("active_processes", ctypes.c_uint32),
        ("terminated_processes", ctypes.c_uint32),
    )


class _Limits(ctypes.Structure):
    """JOBOBJECT_EXTENDED_LIMIT_INFORMATION"""

    _fields_ = (
        ("time_limits", ctypes.c_int64 * 2),
        ("flags", ctypes.c_uint32),
        ("working_set_sizes", ctypes.c_size_t * 2),
        ("active_process_limit", ctypes.c_uint32),
        ("affinity", ctypes.c_size_t),
        ("classes", ctypes.c_uint32 * 2),
        ("io_counters", ctypes.c_uint64 * 6),
        ("memory_sizes", ctypes.c_size_t * 4),
    )


def _call(library: str, name: str, *arguments: Any, returns: Any = ctypes.c_int) -> int:
    """Calls a function of Windows. Raises OSError if one of kernel32 fails."""
    if sys.platform != "win32":
        raise OSError("job objects need Windows")
    function = getattr(ctypes.WinDLL(library, use_last_error=True), name)
    function.restype = returns
    result: int = function(*arguments)
    if library == "kernel32" and not result:
        raise ctypes.WinError(ctypes.get_last_error())
    return result


class _Job:
    """A job object. Its methods raise OSError."""

    def __init__(self) -> None:
        created = _call("kernel32", "CreateJobObjectW", None, None, returns=ctypes.c_void_p)
        self._handle = ctypes.c_void_p(created)
        self.set_limits(_BREAKAWAY_OK | _KILL_ON_JOB_CLOSE)

    def set_limits(self, flags: int) -> None:
        limits = _Limits(flags=flags)
        about = _EXTENDED_LIMIT_INFORMATION, ctypes.byref(limits), ctypes.sizeof(limits)
        _call("kernel32", "SetInformationJobObject", self._handle, *about)

    def add_and_resume(self, pid: int) -> None:
        access = _PROCESS_SET_QUOTA_TERMINATE_AND_RESUME
        process = ctypes.c_void_p(_call("kernel32", "OpenProcess", access, 0, pid, returns=ctypes.c_void_p))
        try:
            _call("kernel32", "AssignProcessToJobObject", self._handle, process)
            # `subprocess` has closed the handle that ResumeThread needs.
            if status := _call("ntdll", "NtResumeProcess", process):
                raise OSError(f"cannot resume process {pid}: status {status & 0xFFFFFFFF:#x}")
        finally:
            _call("kernel32", "CloseHandle", process)

    def is_empty(self) -> bool:
        counts = _Accounting()
        about = _BASIC_ACCOUNTING_INFORMATION, ctypes.byref(counts), ctypes.sizeof(counts)
        _call("kernel32", "QueryInformationJobObject", self._handle, *about, None)
        return not counts.active_processes

    def kill(self) -> None:
        _call("kernel32", "TerminateJobObject", self._handle, 1)
        while not self.is_empty():
            time.sleep(_KILL_INTERVAL_S)

    def close(self) -> None:
        _call("kernel32", "CloseHandle", self._handle)


def _program(name: str) -> str:
    """Finds a batch file such as `npm` by its name, as a shell does. Windows itself appends only `.exe`."""
    found = shutil.which(name)
    return found if found and found.lower().endswith((".bat", ".cmd")) else name


class WindowsTree:
    """Implements `children.Tree`. Without a job object, it controls only the command itself."""

    is_expired = False

    def __init__(self, command: Sequence[str], environment: Mapping[str, str], stdin: int | None) -> None:
        self._job: _Job | None = None
        with suppress(OSError):
            self._job = _Job()
        # Suspended, so that it starts no process before it is in the job.
        flags = _CREATE_SUSPENDED if self._job else 0
        words = [_program(command[0]), *command[1:]]
        try:
            self._process = subprocess.Popen(words, env=environment, stdin=stdin, creationflags=flags)  # noqa: S603
        except OSError as error:
            error.filename = command[0]
            raise
        self.stdin = self._process.stdin
        if self._job:
            try:
                self._job.add_and_resume(self._process.pid)
            except OSError:
                self.close()
                raise

    @property
    def returncode(self) -> int | None:
        return self._process.poll()

    def is_empty(self) -> bool:
        return self.returncode is not None and (self._job is None or self._job.is_empty())

    def wait(self, timeout_s: float) -> None:
        if self.returncode is not None:
            time.sleep(timeout_s)
        with suppress(subprocess.TimeoutExpired):
            self._process.wait(timeout_s)

    def set_deadline(self, deadline_s: float) -> None:
        """Does nothing: only kvctl itself watches the deadline."""

    def send(self, _signum: int) -> None:
        """Kills them, as Python does for any signal on Windows."""
        self.kill()

    def kill(self) -> None:
        if self._job:
            self._job.kill()
        self._process.terminate()

    def release(self) -> None:
        if self._job:
            self._job.set_limits(_BREAKAWAY_OK)

    def close(self) -> None:
        if self._job:
            self._job.close()
        self._process.terminate()
        self._process.wait()

"""Injects faults into chosen system calls of a running process, with strace.

strace attaches to the process's threads and traces only calls on given files. It counts per thread and per
system call, so "the second `fdatasync` of this file" is reproducible regardless of other threads. A call that
fails is not executed, and SIGKILL arrives before the call. strace writes one line per call to a file, which
this module parses.
"""

from __future__ import annotations

import asyncio
import os
import re
import shutil
import signal
import subprocess
from collections import deque
from collections.abc import Iterable
from dataclasses import dataclass
from enum import Enum
from pathlib import Path

from tests.cluster.support.harness import eventually

DISK_CALLS = (
    *("pwrite64", "pwritev", "pwritev2", "write", "writev", "msync", "sync_file_range"),
    *("fdatasync", "fsync", "ftruncate", "truncate", "fallocate"),
    *("rename", "renameat", "renameat2", "unlink", "unlinkat", "mkdir", "mkdirat", "rmdir"),
)
"""The system calls that change a disk. Not every CPU architecture has all of them."""
WRITES = {"pwrite64", "pwritev", "pwritev2", "write", "writev"}
SYNCS = {"fdatasync", "fsync", "msync", "sync_file_range"}
DELETIONS = {"unlink", "unlinkat", "rmdir"}
ENOSPC_CALLS = 2
"""The number of consecutive calls of a thread that fail with ENOSPC."""
_QUIET_POLLS = 5
"""The trace is complete when its size is the same in this many polls, 50 ms apart."""

_LINE = re.compile(r"(?:(\d+)\s+)?([<+\w].*)")
_CALL = re.compile(r"(\w+)\((.*)")
_RESUMED = re.compile(r"<\.\.\. \w+ resumed>(.*)")
_PATH = re.compile(r'(?<=[<"])/[^">]*(?=[">])')


class Fault(Enum):
    """The values are in strace's injection syntax."""

    KILL = "signal=KILL"
    EIO = "error=EIO"
    ENOSPC = "error=ENOSPC"


@dataclass(slots=True)
class Call:
    """One system call of one thread."""

    thread_id: int
    """0 if only one thread is traced."""
    name: str
    text: str
    """Arguments and result as strace shows them."""

    @property
    def path(self) -> Path | None:
        """The path by which strace selects the call: its open file, or its first path argument."""
        found = _PATH.search(self.text)
        return None if found is None else Path(found[0])

    @property
    def is_injected(self) -> bool:
        return self.text.endswith("(INJECTED)")


@dataclass(frozen=True, slots=True, order=True)
class Point:
    """The `number`th time (from 1) that a thread makes this system call on one of these files."""

    file: str
    """The label of the files in the report."""
    call: str
    number: int
    in_loop: bool
    """Whether the caller is the event loop's thread, where errors are handled differently."""

    def __str__(self) -> str:
        return f"{self.call} {self.number} of {self.file}{' in the loop' if self.in_loop else ''}"


def why_not() -> str | None:
    """Why no fault can be injected on this machine; None if it can."""
    if shutil.which("strace") is None:
        return "strace is not installed"
    with subprocess.Popen(["sleep", "0.5"]) as process:
        tracer = subprocess.run(
            ["strace", "-o", os.devnull, "-e", "inject=fdatasync:error=EIO:when=1", "-p", str(process.pid)],
            capture_output=True,
            text=True,
            check=False,
        )
    if tracer.returncode == 0:
        return None
    return f"strace cannot be attached to a running process: {tracer.stderr.strip()}"


def parse(lines: Iterable[str]) -> list[Call]:
    """Returns the calls in the order in which they started."""
    calls: list[Call] = []
    unfinished: dict[int, Call] = {}
    for line in lines:
        match = _LINE.fullmatch(line.rstrip("\n"))
        if match is None:
            continue  # the last line, while it is being written
        thread_id, text = int(match[1] or 0), match[2]
        if text == "+++ killed by SIGKILL +++":
            continue
        if (resumed := _RESUMED.match(text)) is not None:
            unfinished.pop(thread_id).text += resumed[1]
        elif (started := _CALL.match(text)) is not None:
            call = Call(thread_id, started[1], started[2].removesuffix(" <unfinished ...>"))
            calls.append(call)
            if started[2].endswith("<unfinished ...>"):
                unfinished[thread_id] = call
    return calls


class Strace:
    """A context that traces a process's calls on some files, and optionally injects a fault into one."""

    def __init__(
        self,
        process_id: int,
        files: Iterable[Path],
        output: Path,
        *,
        inject: tuple[Point, Fault] | None = None,
        stalls: str = "",
    ) -> None:
        """With `inject`, `files` are those of its point. The event loop runs in the main thread, whose ID is
        the process ID. For a point in the loop, strace attaches only to that thread. The system call
        that `stalls` names does not begin until the context ends.
        """
        self._output = output
        self._messages = output.with_suffix(".err")
        self._command = ["strace", "-y", "-s", "0", "-p", str(process_id), "-o", str(output)]
        for file in files:
            self._command += ["-P", str(file)]
        self._command += ["-e", "trace=" + ",".join(f"?{name}" for name in DISK_CALLS)]
        if inject is None or not inject[0].in_loop:
            self._command.append("-f")
        if stalls:
            self._command += ["-e", f"inject={stalls}:delay_enter=3600s"]
        if inject is not None:
            point, fault = inject
            last = point.number + ENOSPC_CALLS - 1 if fault is Fault.ENOSPC else point.number
            self._command += ["-e", f"inject={point.call}:{fault.value}:when={point.number}..{last}"]

    async def __aenter__(self) -> Strace:
        self._process = self._start()

        async def attached() -> bool:
            has_exited = self._process.poll() is not None
            stderr = self._messages.read_text()
            assert " attached" in stderr or not has_exited, stderr
            return " attached" in stderr

        await eventually(attached, "strace is attached")
        return self

    def _start(self) -> subprocess.Popen[bytes]:
        with self._messages.open("wb") as messages:
            return subprocess.Popen(self._command, stderr=messages)

    async def __aexit__(self, *_: object) -> None:
        if self._process.poll() is None:
            self._process.send_signal(signal.SIGTERM)
        await asyncio.to_thread(self._process.wait)

    async def settled(self) -> list[Call]:
        """Returns the traced calls once no more arrive or the process has exited."""
        sizes: deque[int] = deque(maxlen=_QUIET_POLLS)

        async def is_quiet() -> bool:
            sizes.append(self._output.stat().st_size)
            return self._process.poll() is not None or sizes.count(sizes[0]) == _QUIET_POLLS

        await eventually(is_quiet, "no more calls")
        with self._output.open(errors="replace") as lines:
            return parse(lines)

"""Limits each of several child processes to a share of one core, as if each had its own slower machine."""

from __future__ import annotations

import os
import signal
import threading
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path

PERIOD_US = 20_000
_CGROUPS = Path("/sys/fs/cgroup")
_TICK_S = 0.005


def cpu_time_s(pid: int) -> float:
    """Returns the CPU time of all threads of a process, with nanosecond resolution."""
    return time.clock_gettime(~pid << 3 | 2)  # the clock ID that clock_getcpuclockid(3) returns


@contextmanager
def limited(pids: Sequence[int], share: float) -> Iterator[None]:
    """Applies the limit during the block, with cgroup CPU quotas if permitted, or else with SIGSTOP."""
    with ExitStack() as stack:
        try:
            for pid in pids:
                stack.enter_context(_cgroup(pid, share))
        except OSError:
            stack.close()
            stack.enter_context(_signals(pids, share))
        yield


@contextmanager
def _cgroup(pid: int, share: float) -> Iterator[None]:
    """Puts a process in a new child of this process's cgroup. Raises OSError if that is not permitted."""
    own = dict(line.split(":", 2)[1:] for line in Path("/proc/self/cgroup").read_text().splitlines())
    version_1 = next((path for names, path in own.items() if "cpu" in names.split(",")), None)
    quota_us = round(share * PERIOD_US)
    if version_1 is None:
        parent, limits = _CGROUPS / own.get("", "").lstrip("/"), {"cpu.max": f"{quota_us} {PERIOD_US}"}
    else:
        parent = _CGROUPS / "cpu" / version_1.lstrip("/")
        limits = {"cpu.cfs_period_us": str(PERIOD_US), "cpu.cfs_quota_us": str(quota_us)}
    group = parent / f"kvraft-bench-{pid}"
    group.mkdir()
    try:
        for name, value in {**limits, "cgroup.procs": str(pid)}.items():
            with (group / name).open("r+") as file:  # never creates it: the controller may be missing
                file.write(value)
        yield
    finally:
        members = group / "cgroup.procs"
        for member in members.read_text().split() if members.exists() else ():
            (parent / "cgroup.procs").write_text(member)
        group.rmdir()


@contextmanager
def _signals(pids: Sequence[int], share: float) -> Iterator[None]:
    ended = threading.Event()
    thread = threading.Thread(target=_throttle, args=(pids, share, ended))
    thread.start()
    try:
        yield
    finally:
        ended.set()
        thread.join()


def _throttle(pids: Sequence[int], share: float, ended: threading.Event) -> None:
    """Stops each process while its CPU time is ahead of its allowance."""
    allowed_s = {pid: cpu_time_s(pid) for pid in pids}
    stopped: set[int] = set()
    last_s = time.monotonic()
    try:
        while not ended.wait(_TICK_S):
            now_s = time.monotonic()
            for pid in pids:
                used_s = cpu_time_s(pid)
                allowed_s[pid] = min(
                    allowed_s[pid] + share * (now_s - last_s), used_s + share * PERIOD_US / 1e6
                )
                if (used_s > allowed_s[pid]) != (pid in stopped):
                    stopped ^= {pid}
                    os.kill(pid, signal.SIGSTOP if pid in stopped else signal.SIGCONT)
            last_s = now_s
    finally:
        for pid in stopped:
            os.kill(pid, signal.SIGCONT)

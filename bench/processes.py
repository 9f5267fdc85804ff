"""Child processes of a benchmark: started, awaited on their ports, always stopped."""

from __future__ import annotations

import contextlib
import os
import resource
import signal
import socket
import subprocess
import time
from collections.abc import Iterator, Sequence
from pathlib import Path

from bench.cpu_share import cpu_time_s

START_S = 60.0
"""What it may take until a process listens."""


@contextlib.contextmanager
def running(
    commands: Sequence[Sequence[str]], ports: Sequence[int], log_directory: Path
) -> Iterator[list[int]]:
    """Runs the commands until all `ports` accept connections, yields the process ids, stops them after."""
    processes: list[subprocess.Popen[bytes]] = []
    with contextlib.ExitStack() as stack:
        try:
            for number, command in enumerate(commands):
                log = stack.enter_context((log_directory / f"{number}.log").open("wb"))
                processes.append(
                    subprocess.Popen(
                        command, stdout=log, stderr=log, env=os.environ | {"PYTHONUNBUFFERED": "1"}
                    )
                )
            for port in ports:
                _await_port(port, processes, log_directory)
            yield [process.pid for process in processes]
        finally:
            for process in processes:
                process.send_signal(signal.SIGTERM)
            for process in processes:
                try:
                    process.wait(20)
                except subprocess.TimeoutExpired:
                    process.kill()
                    process.wait()


def _await_port(port: int, processes: Sequence[subprocess.Popen[bytes]], log_directory: Path) -> None:
    deadline = time.monotonic() + START_S
    while True:
        try:
            socket.create_connection(("127.0.0.1", port), timeout=1).close()
        except OSError:
            for number, process in enumerate(processes):
                if process.poll() is not None:
                    log = (log_directory / f"{number}.log").read_text(errors="replace")
                    raise RuntimeError(
                        f"{process.args!r} ended with {process.returncode}:\n{log[-2000:]}"
                    ) from None
            if time.monotonic() > deadline:
                raise RuntimeError(f"nothing listens on port {port}") from None
            time.sleep(0.02)
        else:
            return


def family(pid: int) -> list[int]:
    """Returns a process and its descendants."""
    children: list[int] = []
    for file in Path(f"/proc/{pid}").glob("task/*/children"):
        with contextlib.suppress(OSError):  # the thread has exited
            children += map(int, file.read_text().split())
    return [pid, *(each for child in children for each in family(child))]


def kill(pid: int) -> None:
    """Sends SIGKILL to a child process and its descendants, and waits until the child has exited."""
    for each in family(pid):
        with contextlib.suppress(ProcessLookupError):
            os.kill(each, signal.SIGKILL)
    os.waitid(os.P_PID, pid, os.WEXITED | os.WNOWAIT)


def cpu_seconds(pid: int) -> float:
    """Returns the user and system time of a process and its descendants, including those that have exited."""
    total_s = _cpu_seconds(pid)
    for descendant in family(pid)[1:]:
        with contextlib.suppress(OSError):
            total_s += _cpu_seconds(descendant)
    return total_s


def _cpu_seconds(pid: int) -> float:
    fields = Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()
    reaped_s = (int(fields[13]) + int(fields[14])) / os.sysconf("SC_CLK_TCK")
    return cpu_time_s(pid) + reaped_s


def children_cpu_s() -> float:
    """Returns the CPU time of this process's children that have exited."""
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def resident_bytes(pid: int) -> int:
    """Resident memory of a process."""
    return int(Path(f"/proc/{pid}/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE")
